//! Reads the table of blocks and the engine's line tables from a program's file.

use std::collections::HashMap;
use std::error::Error;
use std::fs::File;
use std::ops::Range;
use std::path::{Path, PathBuf};

use gimli::{AttributeValue, Dwarf, EndianSlice, LineProgramHeader, NativeEndian, UnitRef};
use object::read::elf::ElfFile64;
use object::{Endianness, Object, ObjectSection, ReadCache};

use super::source::{ENGINE, name_of_file};

type Bytes<'a> = EndianSlice<'a, NativeEndian>;

#[derive(Default)]
pub(super) struct Tables {
    /// In the order of the counters.
    pub blocks: Vec<Block>,
    /// The number of each source file and its path in the build, by its [name](name_of_file).
    pub files: HashMap<String, (usize, PathBuf)>,
    /// The code of an inlined call belongs to several lines. The innermost is last.
    pub spans: Vec<Span>,
}

pub(super) struct Block {
    pub address: u64,
    pub starts_function: bool,
}

/// Machine code that stems from one line.
pub(super) struct Span {
    pub addresses: Range<u64>,
    pub file: usize,
    pub line: usize,
}

pub(super) fn read(program: &Path) -> Result<Tables, Box<dyn Error>> {
    let cache = ReadCache::new(File::open(program)?);
    let elf = ElfFile64::<Endianness, _>::parse(&cache)?;
    let section = |name: &str| elf.section_by_name(name).map_or(Ok(&[][..]), |section| section.data());

    let mut tables = Tables::default();
    for [address, flags] in section("__sancov_pcs")?.as_chunks::<8>().0.as_chunks::<2>().0 {
        let starts_function = u64::from_ne_bytes(*flags) & 1 == 1;
        tables.blocks.push(Block { address: u64::from_ne_bytes(*address), starts_function });
    }

    let dwarf = Dwarf::load(|id| section(id.name()).map(|bytes| Bytes::new(bytes, NativeEndian::default())))?;
    tables.add_units(&dwarf).map_err(|err| err.to_string())?;
    if tables.spans.is_empty() {
        return Err("it has no line tables".into());
    }
    Ok(tables)
}

impl Tables {
    fn add_units(&mut self, dwarf: &Dwarf<Bytes<'_>>) -> gimli::Result<()> {
        let mut headers = dwarf.units();
        while let Some(header) = headers.next()? {
            let unit = dwarf.unit(header)?;
            let is_engine = unit.name.is_some_and(|name| name.to_string_lossy().contains(ENGINE));
            let Some(program) = unit.line_program.clone().filter(|_| is_engine) else { continue };
            let files = self.add_files(unit.unit_ref(dwarf), program.header())?;
            self.add_inlined_calls(unit.unit_ref(dwarf), &files)?;

            let mut rows = program.rows();
            let mut open: Option<(u64, usize, usize)> = None;
            while let Some((_, row)) = rows.next_row()? {
                if let Some((start, file, line)) = open.take() {
                    self.spans.push(Span { addresses: start..row.address(), file, line });
                }
                if let (Some(Some(file)), Some(line)) = (files.get(row.file_index() as usize), row.line())
                    && !row.end_sequence()
                {
                    open = Some((row.address(), *file, line.get() as usize));
                }
            }
        }
        Ok(())
    }

    /// Returns the number of each of the unit's files, if it has a name.
    fn add_files<'a>(
        &mut self,
        unit: UnitRef<'_, Bytes<'a>>,
        header: &LineProgramHeader<Bytes<'a>>,
    ) -> gimli::Result<Vec<Option<usize>>> {
        let mut numbers = Vec::new();
        while let Some(file) = header.file(numbers.len() as u64) {
            let mut path = PathBuf::new();
            for part in file.directory(header).into_iter().chain([file.path_name()]) {
                path.push(&*unit.attr_string(part)?.to_string_lossy());
            }
            let next = self.files.len();
            let name = name_of_file(&path.to_string_lossy());
            numbers.push(name.map(|name| self.files.entry(name).or_insert((next, path)).0));
        }
        Ok(numbers)
    }

    fn add_inlined_calls(&mut self, unit: UnitRef<'_, Bytes<'_>>, files: &[Option<usize>]) -> gimli::Result<()> {
        let mut entries = unit.entries();
        while let Some(entry) = entries.next_dfs()? {
            if let Some(AttributeValue::FileIndex(file)) = entry.attr_value(gimli::DW_AT_call_file)
                && let Some(Some(file)) = files.get(file as usize)
                && let Some(AttributeValue::Udata(line @ 1..)) = entry.attr_value(gimli::DW_AT_call_line)
            {
                let mut ranges = unit.die_ranges(entry)?;
                while let Some(range) = ranges.next()? {
                    self.spans.push(Span { addresses: range.begin..range.end, file: *file, line: line as usize });
                }
            }
        }
        Ok(())
    }
}
