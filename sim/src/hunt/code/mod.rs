//! Translates between the blocks of this build and names that outlive it.
//!
//! A block stands for each [line](source) that it has code of. It also stands for one *edge*, `LINE+N`: the nth block
//! that starts in that line. Edges tell the branches within a line apart. Another compiler may number them differently.

mod dwarf;
pub(crate) mod source;

use std::collections::HashMap;
use std::path::Path;

use self::source::{ENGINE, OPENRAFT, SourceFile};
use crate::bits::Bits;

/// The lines and edges of each block.
#[derive(Debug, Default)]
pub(crate) struct CodeMap {
    /// The name of each line.
    lines: Vec<String>,
    /// The blocks that have code of each line. A block that starts in the line also has a number, which names its edge.
    /// The numbers count the blocks of one function that start in that line.
    blocks: Vec<Vec<(usize, Option<u32>)>>,
    /// The lines of each block.
    of_block: Vec<Vec<usize>>,
}

impl CodeMap {
    /// Reads the map of a `program` that was built from the sources in `checkout`.
    pub(crate) fn read(program: &Path, checkout: &Path) -> Result<CodeMap, String> {
        let tables = dwarf::read(program).map_err(|err| format!("{}: {err}", program.display()))?;
        let mut map = CodeMap { of_block: vec![Vec::new(); tables.blocks.len()], ..CodeMap::default() };

        let mut line_at: Vec<Vec<Option<usize>>> = vec![Vec::new(); tables.files.len()];
        for (path, (file, built_from)) in &tables.files {
            let read = |source: &Path| std::fs::read_to_string(checkout.join(source));
            let text = match path.strip_prefix(OPENRAFT) {
                // `.ci/pack` has copied them, or they are in Cargo's registry.
                Some(below) => read(&Path::new(OPENRAFT).join("src").join(below)).or_else(|_| read(built_from)),
                None => read(&Path::new(ENGINE).join(path)),
            };
            let text = text.unwrap_or_default();
            for name in SourceFile::new(path, &text).names() {
                line_at[*file].push(name.is_some().then_some(map.lines.len()));
                map.lines.extend(name);
            }
        }

        // A block extends to the next one. The compiler gives a block that it has removed the address 1.
        let mut starts: Vec<(u64, usize)> = tables.blocks.iter().map(|block| block.address).zip(0..).collect();
        starts.retain(|(address, _)| *address > 1);
        starts.sort();
        let mut first_lines: Vec<Option<usize>> = vec![None; tables.blocks.len()];
        for span in tables.spans.iter().filter(|span| !span.addresses.is_empty()) {
            let Some(&Some(line)) = line_at[span.file].get(span.line - 1) else { continue };
            let from = starts.partition_point(|(address, _)| *address <= span.addresses.start).saturating_sub(1);
            for &(address, block) in starts[from..].iter().take_while(|(address, _)| *address < span.addresses.end) {
                if !map.of_block[block].contains(&line) {
                    map.of_block[block].push(line);
                }
                if address >= span.addresses.start || first_lines[block].is_none() {
                    first_lines[block] = Some(line);
                }
            }
        }

        // Edges are numbered within a compiled function, so the instances of a generic function share their names.
        map.blocks = vec![Vec::new(); map.lines.len()];
        let mut edges: HashMap<usize, u32> = HashMap::new();
        for (block, first) in first_lines.into_iter().enumerate() {
            if tables.blocks[block].starts_function {
                edges.clear();
            }
            let edge = first.map(|line| *edges.entry(line).and_modify(|count| *count += 1).or_default());
            for line in &map.of_block[block] {
                map.blocks[*line].push((block, edge.filter(|_| first == Some(*line))));
            }
        }
        Ok(map)
    }

    /// The names of a block's lines, and of its edge.
    pub(crate) fn names(&self, block: usize) -> Vec<String> {
        let mut names = Vec::new();
        for &line in self.of_block.get(block).into_iter().flatten() {
            let blocks = &self.blocks[line];
            let (_, edge) = blocks[blocks.partition_point(|(other, _)| *other < block)];
            names.extend(edge.filter(|_| blocks.len() > 1).map(|edge| format!("{}+{edge}", self.lines[line])));
            names.push(self.lines[line].clone());
        }
        names
    }

    /// The blocks of a line or an edge. None: this build has no code of that name.
    pub(crate) fn blocks(&self, name: &str) -> Option<Bits> {
        let (line, edge) = split_edge(name);
        let line = self.lines.iter().position(|known| known == line)?;
        let mut found: Option<Bits> = None;
        for (block, _) in self.blocks[line].iter().filter(|(_, own)| edge.is_none() || *own == edge) {
            found.get_or_insert_default().insert(*block);
        }
        found
    }
}

/// The line of a name, and the number if it is an edge.
pub(crate) fn split_edge(name: &str) -> (&str, Option<u32>) {
    name.rsplit_once('+').map_or((name, None), |(line, edge)| (line, edge.parse().ok()))
}
