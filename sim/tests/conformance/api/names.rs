//! Reads the modules of the workspace's crates, and resolves paths through their imports.

use std::collections::BTreeMap;
use std::path::Path;

use proc_macro2::{Delimiter, TokenStream, TokenTree};
use syn::{Item, ItemImpl, UseTree};

use crate::frozen::{is_for_tests, is_pub};

/// A path from a crate's name.
pub type Place = Vec<String>;

#[derive(Default)]
pub struct Crates {
    modules: BTreeMap<Place, Module>,
    /// The items, by the place of their definition. A type that a macro declares has the macro's call.
    pub items: BTreeMap<Place, Vec<Item>>,
    /// Each block with its module.
    pub impls: Vec<(Place, ItemImpl)>,
    /// The tokens of each `macro_rules!`, see [`opened`].
    pub macros: BTreeMap<String, Vec<TokenTree>>,
}

#[derive(Default)]
struct Module {
    names: Vec<(String, Binding)>,
    globs: Vec<Binding>,
}

struct Binding {
    is_public: bool,
    /// The path of an import, as written. Empty for a definition.
    path: Vec<String>,
}

impl Crates {
    pub fn read_crate(&mut self, name: &str, sources: &Path) {
        let mut calls = Vec::new();
        self.read(vec![name.to_string()], items_of(&sources.join("lib.rs")), sources, &mut calls);
        for (module, call) in calls {
            for name in self.types_declared_by(&call.mac) {
                self.define(&module, name, true, Item::Macro(call.clone()));
            }
        }
    }

    fn read(&mut self, module: Place, items: Vec<Item>, folder: &Path, calls: &mut Vec<(Place, syn::ItemMacro)>) {
        self.modules.entry(module.clone()).or_default();
        for mut item in items {
            let (attributes, visibility, name) = match &mut item {
                Item::Mod(one) if !is_for_tests(&one.attrs) => {
                    let folder = folder.join(one.ident.to_string());
                    let beside = folder.with_extension("rs");
                    let file = if beside.exists() { beside } else { folder.join("mod.rs") };
                    let items = one.content.take().map_or_else(|| items_of(&file), |(_, items)| items);
                    self.read(child(&module, &one.ident), items, &folder, calls);
                    (&one.attrs, &one.vis, &one.ident)
                }
                Item::Const(one) => (&one.attrs, &one.vis, &one.ident),
                Item::Enum(one) => (&one.attrs, &one.vis, &one.ident),
                Item::Fn(one) => (&one.attrs, &one.vis, &one.sig.ident),
                Item::Static(one) => (&one.attrs, &one.vis, &one.ident),
                Item::Struct(one) => (&one.attrs, &one.vis, &one.ident),
                Item::Trait(one) => (&one.attrs, &one.vis, &one.ident),
                Item::Type(one) => (&one.attrs, &one.vis, &one.ident),
                _ => {
                    self.read_unnamed(&module, item, calls);
                    continue;
                }
            };
            if !is_for_tests(attributes) {
                self.define(&module, name.to_string(), is_pub(visibility), item);
            }
        }
    }

    fn read_unnamed(&mut self, module: &Place, item: Item, calls: &mut Vec<(Place, syn::ItemMacro)>) {
        match item {
            Item::Use(one) if !is_for_tests(&one.attrs) => {
                self.modules.get_mut(module).unwrap().import(Vec::new(), &one.tree, is_pub(&one.vis));
            }
            Item::Impl(one) if !is_for_tests(&one.attrs) => self.impls.push((module.clone(), one)),
            Item::Macro(one) => match &one.ident {
                Some(name) => drop(self.macros.insert(name.to_string(), opened(one.mac.tokens))),
                None => calls.push((module.clone(), one)),
            },
            _ => {}
        }
    }

    fn define(&mut self, module: &Place, name: String, is_public: bool, item: Item) {
        self.items.entry(child(module, &name)).or_default().push(item);
        self.modules.get_mut(module).unwrap().names.push((name, Binding { is_public, path: Vec::new() }));
    }

    /// The names after `pub enum` and `pub struct` in the macro. A variable there stands for the names in the call.
    fn types_declared_by(&self, call: &syn::Macro) -> Vec<String> {
        let rules = self.macros.get(&call.path.segments.last().unwrap().ident.to_string());
        let words: Vec<String> = rules.into_iter().flatten().map(ToString::to_string).collect();
        let mut names = Vec::new();
        for words in words.windows(3).filter(|words| words[0] == "pub" && ["enum", "struct"].contains(&&*words[1])) {
            let given = call.tokens.clone().into_iter().filter(|token| matches!(token, TokenTree::Ident(_)));
            match words[2].as_str() {
                "$" => names.extend(given.map(|name| name.to_string())),
                name => names.push(name.to_string()),
            }
        }
        names
    }

    /// Where `path` is defined, as `module` sees it. A path out of the workspace is only stripped of its aliases.
    pub fn resolve(&self, module: &[String], path: &[String]) -> Place {
        let mut place = match path[0].as_str() {
            "crate" => module[..1].to_vec(),
            "self" => module.to_vec(),
            "super" => module[..module.len() - 1].to_vec(),
            name => self.look_up(module, name).unwrap_or_else(|| path[..1].to_vec()),
        };
        for name in &path[1..] {
            match name.as_str() {
                "super" => drop(place.pop()),
                _ => place = self.look_up(&place, name).unwrap_or_else(|| child(&place, name)),
            }
        }
        place
    }

    fn look_up(&self, module: &[String], name: &str) -> Option<Place> {
        let Module { names, globs } = self.modules.get(module)?;
        // A definition comes first: `mod check; pub use check::check;`.
        let bindings = names.iter().filter(|(own, _)| own == name).map(|(_, binding)| binding);
        match bindings.min_by_key(|binding| binding.path.len()) {
            Some(binding) if binding.path.is_empty() => Some(child(module, &name)),
            Some(binding) if binding.path[0] == name => Some(binding.path.clone()),
            Some(binding) => Some(self.resolve(module, &binding.path)),
            None if globs.iter().any(|glob| glob.path[0] == name) => None,
            None => globs.iter().find_map(|glob| self.look_up(&self.resolve(module, &glob.path), name)),
        }
    }

    /// Each public path, and the place of its definition.
    pub fn exports(&self) -> Vec<(Place, Place)> {
        let mut exports = Vec::new();
        for root in self.modules.keys().filter(|module| module.len() == 1) {
            self.export(root, root, &mut exports);
        }
        exports
    }

    fn export(&self, path: &Place, module: &Place, exports: &mut Vec<(Place, Place)>) {
        let Some(Module { names, globs }) = self.modules.get(module) else { return };
        for (name, binding) in names.iter().filter(|(_, binding)| binding.is_public) {
            let place = if binding.path.is_empty() { child(module, name) } else { self.resolve(module, &binding.path) };
            let mut items = self.items.get(&place).into_iter().flatten();
            if items.any(|item| matches!(item, Item::Mod(one) if is_pub(&one.vis))) {
                self.export(&child(path, name), &place, exports);
            }
            exports.push((child(path, name), place));
        }
        for glob in globs.iter().filter(|glob| glob.is_public) {
            self.export(path, &self.resolve(module, &glob.path), exports);
        }
    }
}

impl Module {
    fn import(&mut self, path: Vec<String>, tree: &UseTree, is_public: bool) {
        let (name, alias) = match tree {
            UseTree::Path(one) => return self.import(child(&path, &one.ident), &one.tree, is_public),
            UseTree::Group(all) => return all.items.iter().for_each(|one| self.import(path.clone(), one, is_public)),
            UseTree::Glob(_) => return self.globs.push(Binding { is_public, path }),
            UseTree::Name(one) => (&one.ident, None),
            UseTree::Rename(one) => (&one.ident, Some(one.rename.to_string())),
        };
        let path = if name == "self" { path } else { child(&path, name) };
        let name = alias.unwrap_or_else(|| path[path.len() - 1].clone());
        if name != "_" {
            self.names.push((name, Binding { is_public, path }));
        }
    }
}

fn child(place: &[String], name: &impl ToString) -> Place {
    [place, &[name.to_string()]].concat()
}

fn items_of(file: &Path) -> Vec<Item> {
    let text = std::fs::read_to_string(file).unwrap_or_else(|err| panic!("{}: {err}", file.display()));
    syn::parse_file(&text).unwrap().items
}

/// The tokens with the contents of each pair of braces and of each repetition, which follow a `;`.
fn opened(tokens: TokenStream) -> Vec<TokenTree> {
    let mut all: Vec<TokenTree> = Vec::new();
    for token in tokens {
        let is_repeated = all.last().is_some_and(|last| last.to_string() == "$");
        match token {
            TokenTree::Group(group) if is_repeated || group.delimiter() == Delimiter::Brace => {
                all.extend(quote::quote!(;).into_iter().chain(opened(group.stream())));
            }
            token => all.push(token),
        }
    }
    all
}
