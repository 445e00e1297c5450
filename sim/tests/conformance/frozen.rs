//! A program may build a released struct by literal, and match a released enum without a wildcard. So a public type
//! cannot grow, unless it is `#[non_exhaustive]` or has a private field.
//!
//! `frozen.txt` lists the other public types. It has a line for each struct and variant, and no command rewrites it.

use std::collections::BTreeSet;
use std::path::Path;

use proc_macro2::{Delimiter, TokenStream, TokenTree};
use syn::{Attribute, Fields, Item, UseTree, Visibility};

const CRATES: [&str; 4] = ["engine", "engine/io", "sim", "sim/world"];

/// The modules that lie in a private one, and are exported whole at their released path.
const EXPORTED_MODULES: &[&str] = &["record/marks"];

/// The macros that declare a public enum.
const ENUM_MACROS: &[&str] = &["effects", "events", "marks", "words"];

#[derive(Default)]
struct Types {
    /// The lines of the types in public modules.
    public: Vec<String>,
    /// The name and a line of each `pub` type in a private module.
    hidden: Vec<(String, String)>,
    /// The names in all `pub use` items.
    exported: BTreeSet<String>,
}

impl Types {
    /// `folder` holds the files of the module's children.
    fn read_file(&mut self, file: &Path, folder: &Path, is_public: bool) {
        let text = std::fs::read_to_string(file).unwrap_or_else(|err| panic!("{}: {err}", file.display()));
        self.read(&syn::parse_file(&text).unwrap().items, folder, is_public);
    }

    fn read(&mut self, items: &[Item], folder: &Path, is_public: bool) {
        for item in items {
            match item {
                Item::Mod(module) if !is_for_tests(&module.attrs) => {
                    let folder = folder.join(module.ident.to_string());
                    let is_exported = EXPORTED_MODULES.iter().any(|path| folder.ends_with(path));
                    let is_public = is_public && is_pub(&module.vis) || is_exported;
                    let beside = folder.with_extension("rs");
                    match &module.content {
                        Some((_, items)) => self.read(items, &folder, is_public),
                        None if beside.exists() => self.read_file(&beside, &folder, is_public),
                        None => self.read_file(&folder.join("mod.rs"), &folder, is_public),
                    }
                }
                Item::Use(export) if is_pub(&export.vis) => self.export(&export.tree),
                Item::Struct(one)
                    if is_pub(&one.vis)
                        && !may_grow(&one.attrs)
                        && one.fields.iter().all(|field| is_pub(&field.vis)) =>
                {
                    self.add(is_public, &one.ident, format!("{}{}", one.ident, names(&one.fields)));
                }
                Item::Enum(one) if is_pub(&one.vis) => {
                    // An enum that may gain variants still freezes their fields.
                    for variant in &one.variants {
                        let fields = if may_grow(&variant.attrs) { String::new() } else { names(&variant.fields) };
                        if !may_grow(&one.attrs) || !fields.is_empty() {
                            self.add(is_public, &one.ident, format!("{}::{}{fields}", one.ident, variant.ident));
                        }
                    }
                }
                Item::Macro(call) => {
                    if let Some(name) = ENUM_MACROS.iter().find(|name| call.mac.path.is_ident(name)) {
                        self.public
                            .extend(declared(call.mac.tokens.clone()).iter().map(|one| format!("{name}! {one}")));
                    }
                }
                _ => {}
            }
        }
    }

    fn add(&mut self, is_public: bool, name: &syn::Ident, line: String) {
        if is_public { self.public.push(line) } else { self.hidden.push((name.to_string(), line)) }
    }

    fn export(&mut self, tree: &UseTree) {
        match tree {
            UseTree::Path(path) => self.export(&path.tree),
            UseTree::Group(group) => group.items.iter().for_each(|tree| self.export(tree)),
            UseTree::Name(one) => drop(self.exported.insert(one.ident.to_string())),
            UseTree::Rename(one) => drop(self.exported.insert(one.ident.to_string())),
            // These name public modules only.
            UseTree::Glob(_) => {}
        }
    }

    fn lines(self) -> Vec<String> {
        let exported = self.hidden.into_iter().filter(|(name, _)| self.exported.contains(name));
        exported.map(|(_, line)| line).chain(self.public).collect()
    }
}

pub(crate) fn is_pub(visibility: &Visibility) -> bool {
    matches!(visibility, Visibility::Public(_))
}

fn may_grow(attributes: &[Attribute]) -> bool {
    attributes.iter().any(|attribute| attribute.path().is_ident("non_exhaustive"))
}

pub(crate) fn is_for_tests(attributes: &[Attribute]) -> bool {
    attributes
        .iter()
        .any(|one| one.path().is_ident("cfg") && one.parse_args::<syn::Ident>().is_ok_and(|cfg| cfg == "test"))
}

/// Each field after a space. Those of a tuple are `_`.
fn names(fields: &Fields) -> String {
    fields.iter().map(|field| field.ident.as_ref().map_or(" _".to_string(), |name| format!(" {name}"))).collect()
}

/// The first name of each item in a macro's input, followed by those in its braces.
fn declared(tokens: TokenStream) -> Vec<String> {
    let mut items: Vec<String> = Vec::new();
    let mut is_first = true;
    for token in tokens {
        match token {
            TokenTree::Ident(name) if is_first => {
                items.push(name.to_string());
                is_first = false;
            }
            TokenTree::Punct(mark) if mark.as_char() == ',' => is_first = true,
            TokenTree::Group(attribute) if attribute.to_string() == "[non_exhaustive]" => return items,
            TokenTree::Group(body) if body.delimiter() == Delimiter::Brace => {
                let item = items.last_mut().expect("a name precedes the braces");
                item.extend(declared(body.stream()).iter().map(|inner| format!(" {inner}")));
                is_first = true;
            }
            _ => {}
        }
    }
    items
}

#[test]
fn no_frozen_type_gains_or_loses_a_field_or_a_variant() {
    let mut found = BTreeSet::new();
    for name in CRATES {
        let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(name).join("src");
        let mut types = Types::default();
        types.read_file(&sources.join("lib.rs"), &sources, true);
        found.extend(types.lines().iter().map(|line| format!("{name} {line}")));
    }

    let listed: BTreeSet<String> = include_str!("frozen.txt").lines().map(String::from).collect();
    let lost = listed.difference(&found).map(|line| format!("- {line}\n"));
    let changes: String = lost.chain(found.difference(&listed).map(|line| format!("+ {line}\n"))).collect();
    assert!(changes.is_empty(), "see \"Extending a released type\" in engine/docs/contributing.md:\n{changes}");
}
