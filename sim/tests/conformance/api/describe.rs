//! Writes down what a program can rely on. The text does not depend on where an item is defined, on the names of its
//! parameters, or on how its file imports a type.

use std::collections::{BTreeMap, BTreeSet};

use proc_macro2::{Delimiter, Spacing, TokenStream, TokenTree};
use quote::{ToTokens, quote};
use syn::punctuated::Punctuated;
use syn::{Attribute, Fields, FnArg, ImplItem, Item, ItemImpl, Signature, Token, TraitItem, Type};

use super::Api;
use super::names::{Crates, Place};
use crate::frozen::{is_for_tests, is_pub};

/// Follows the name of a type that no public path reaches.
const PRIVATE: &str = "@private";

pub fn all(crates: &Crates) -> Api {
    let exports = crates.exports();
    let mut public: BTreeMap<&Place, &String> = BTreeMap::new();
    for (path, place) in &exports {
        if path.last() == place.last() || !public.contains_key(place) {
            public.insert(place, &path[path.len() - 1]);
        }
    }

    let mut members: BTreeMap<Place, BTreeSet<String>> = BTreeMap::new();
    for (module, block) in &crates.impls {
        let Type::Path(own) = &*block.self_ty else { continue };
        let path: Vec<String> = own.path.segments.iter().map(|segment| segment.ident.to_string()).collect();
        let place = crates.resolve(module, &path);
        if public.contains_key(&place) {
            let scope = Scope { crates, public: &public, module, own: Some(&block.self_ty) };
            members.entry(place).or_default().extend(scope.members(block));
        }
    }

    let mut api = Api::new();
    for (path, place) in &exports {
        let scope = Scope { crates, public: &public, module: &place[..place.len() - 1], own: None };
        let facts = api.entry(path.join("::")).or_default();
        match crates.items.get(place) {
            Some(items) => facts.extend(items.iter().flat_map(|item| scope.item(item))),
            None => drop(facts.insert("use".to_string())),
        }
        facts.extend(members.get(place).into_iter().flatten().cloned());
    }
    api
}

struct Scope<'a> {
    crates: &'a Crates,
    /// The public name of each definition that has one.
    public: &'a BTreeMap<&'a Place, &'a String>,
    module: &'a [String],
    /// What `Self` stands for.
    own: Option<&'a Type>,
}

impl Scope<'_> {
    fn item(&self, item: &Item) -> Vec<String> {
        match item {
            Item::Mod(one) if is_pub(&one.vis) => vec!["mod".to_string()],
            Item::Const(one) => vec![format!("const {}", self.text(&one.ty))],
            Item::Static(one) => vec![format!("static {}", self.text(&one.ty))],
            Item::Type(one) => vec![format!("type{} = {}", self.text(&one.generics), self.text(&one.ty))],
            Item::Fn(one) if is_pub(&one.vis) => vec![self.function("", &one.sig)],
            Item::Struct(one) => {
                let head = format!("struct{}", self.text(&one.generics));
                [vec![head], self.fields("", &one.fields), derives(&one.attrs)].concat()
            }
            Item::Enum(one) => {
                let mut facts = derives(&one.attrs);
                facts.push(format!("enum{}", self.text(&one.generics)));
                for variant in &one.variants {
                    let name = format!("::{}", variant.ident);
                    facts.extend(self.fields(&name, &variant.fields));
                    facts.push(name);
                }
                facts
            }
            Item::Trait(one) => self.contract(one),
            Item::Macro(call) => self.written_by(&call.mac),
            _ => Vec::new(),
        }
    }

    fn fields(&self, variant: &str, fields: &Fields) -> Vec<String> {
        let visible = fields.members().zip(fields).filter(|(_, field)| !variant.is_empty() || is_pub(&field.vis));
        visible.map(|(name, field)| format!("{variant}.{}: {}", name.to_token_stream(), self.text(&field.ty))).collect()
    }

    /// A trait's members. Those without a default are also one fact together, because another would break implementations.
    fn contract(&self, one: &syn::ItemTrait) -> Vec<String> {
        let mut facts = Vec::new();
        let mut required = BTreeSet::new();
        for item in &one.items {
            let (name, fact, has_default) = match item {
                TraitItem::Fn(one) => (&one.sig.ident, self.method(&one.sig), one.default.is_some()),
                TraitItem::Const(one) => (&one.ident, self.typed("const", &one.ident, &one.ty), one.default.is_some()),
                TraitItem::Type(one) => (&one.ident, self.typed("type", &one.ident, &one.bounds), false),
                _ => continue,
            };
            facts.push(fact);
            if !has_default {
                required.insert(name.to_string());
            }
        }
        let syn::ItemTrait { generics, colon_token, supertraits, .. } = one;
        let bounds = self.text(&quote!(#generics #colon_token #supertraits));
        facts.push(format!("trait{bounds} requires[{}]", Vec::from_iter(required).join(", ")));
        facts
    }

    fn members(&self, block: &ItemImpl) -> Vec<String> {
        if let Some((_, name, _)) = &block.trait_ {
            let fact = format!("impl {}", self.text(name)).replace("<'de>", "");
            return if fact.contains(PRIVATE) { Vec::new() } else { vec![fact] };
        }
        let member = |item: &ImplItem| match item {
            ImplItem::Fn(one) if is_pub(&one.vis) && !is_for_tests(&one.attrs) => Some(self.method(&one.sig)),
            ImplItem::Const(one) if is_pub(&one.vis) => Some(self.typed("const", &one.ident, &one.ty)),
            _ => None,
        };
        block.items.iter().filter_map(member).collect()
    }

    /// The public functions and constants in the rules of the macro that declares a type.
    fn written_by(&self, call: &syn::Macro) -> Vec<String> {
        let rules = &self.crates.macros[&call.path.segments.last().unwrap().ident.to_string()];
        let mut facts = vec!["declared by a macro".to_string()];
        for rest in rules.split(|token| token.to_string() == "pub").skip(1) {
            if ["fn", "const"].contains(&&*rest[0].to_string()) {
                let head = rest[2..].iter().take_while(|token| ![";", "="].contains(&&*token.to_string()));
                let unresolved = Scope { module: &self.module[..1], ..*self };
                facts.push(format!("{} {}{}", rest[0], rest[1], unresolved.text(&quote!(#(#head)*))));
            }
        }
        facts
    }

    fn typed(&self, keyword: &str, name: &syn::Ident, kind: &impl ToTokens) -> String {
        format!("{keyword} {name}: {}", self.text(kind))
    }

    fn method(&self, signature: &Signature) -> String {
        self.function(&format!(" {}", signature.ident), signature)
    }

    fn function(&self, name: &str, signature: &Signature) -> String {
        let Signature { constness, asyncness, unsafety, generics, inputs, output, .. } = signature;
        let inputs = inputs.iter().map(|input| match input {
            FnArg::Receiver(syn::Receiver { reference: Some(_), mutability, .. }) => quote!(&#mutability self),
            FnArg::Receiver(syn::Receiver { colon_token: None, .. }) => quote!(self),
            FnArg::Receiver(syn::Receiver { ty, .. }) => quote!(self: #ty),
            FnArg::Typed(input) => input.ty.to_token_stream(),
        });
        let bounds = &generics.where_clause;
        let rest = self.text(&quote!(#generics (#(#inputs),*) #output #bounds));
        format!("{}{name}{}", quote!(#constness #asyncness #unsafety fn), rest.trim_end_matches(','))
    }

    /// The tokens, with one name for each path.
    fn text(&self, tokens: &impl ToTokens) -> String {
        let tokens: Vec<TokenTree> = tokens.to_token_stream().into_iter().collect();
        let mut text = String::new();
        let mut path: Vec<String> = Vec::new();
        let mut rest = &tokens[..];
        while let [token, after @ ..] = rest {
            rest = after;
            match (token, after) {
                (TokenTree::Ident(name), [TokenTree::Punct(colon), _, TokenTree::Ident(_), ..])
                    if colon.as_char() == ':' && colon.spacing() == Spacing::Joint =>
                {
                    path.push(name.to_string());
                    rest = &after[2..];
                }
                (TokenTree::Ident(name), _) => {
                    path.push(name.to_string());
                    if text.ends_with(|last: char| last.is_alphanumeric() || ">)".contains(last)) {
                        text.push(' ');
                    }
                    text += &self.name(&std::mem::take(&mut path));
                }
                (TokenTree::Group(group), _) => text += &self.grouped(group.delimiter(), group.stream()),
                _ => match token.to_string().as_str() {
                    mark @ ("," | ":" | ";") => text += &format!("{mark} "),
                    mark @ ("+" | "=") => text += &format!(" {mark} "),
                    "-" => text += " -",
                    ">" if text.ends_with('-') => text += "> ",
                    other => text += other,
                },
            }
        }
        text.trim_end().replace(", >", ">")
    }

    fn grouped(&self, delimiter: Delimiter, tokens: TokenStream) -> String {
        let inner = self.text(&tokens);
        let inner = inner.trim_end_matches(',');
        if delimiter == Delimiter::Bracket { format!("[{inner}]") } else { format!("({inner})") }
    }

    fn name(&self, path: &[String]) -> String {
        match (path, self.own) {
            ([name], Some(own)) if name == "Self" => return self.text(own),
            // A keyword, a lifetime or a primitive type.
            ([name], _) if name.starts_with(char::is_lowercase) => return name.clone(),
            _ => {}
        }
        let place = self.crates.resolve(self.module, path);
        let own = &place[place.len() - 1];
        match self.public.get(&place) {
            Some(name) => (*name).clone(),
            None if self.crates.items.contains_key(&place) => format!("{own}{PRIVATE}"),
            None => own.clone(),
        }
    }
}

fn derives(attributes: &[Attribute]) -> Vec<String> {
    let lists = attributes.iter().filter(|attribute| attribute.path().is_ident("derive"));
    let paths =
        lists.flat_map(|list| list.parse_args_with(Punctuated::<syn::Path, Token![,]>::parse_terminated).unwrap());
    paths.map(|path| format!("impl {}", path.segments.last().unwrap().ident)).collect()
}
