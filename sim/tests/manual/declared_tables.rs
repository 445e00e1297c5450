//! Generates the table of the requests that travel under another kind.
//!
//! A test cannot build those requests, so it reads their declarations.

use std::collections::{BTreeMap, BTreeSet};

use engine::protocol::{Kind, Subkind};
use proc_macro2::{TokenStream, TokenTree};
use quote::ToTokens;
use syn::{Expr, ImplItem, Item, Lit, Stmt};

use crate::page::{read, table};

pub fn items(path: &str) -> Vec<Item> {
    syn::parse_file(&read(path)).unwrap().items
}

/// The arguments of each call of the macro `name`.
pub fn calls(items: &[Item], name: &str) -> Vec<TokenStream> {
    let arguments = |item: &Item| match item {
        Item::Macro(call) if call.mac.path.is_ident(name) => Some(call.mac.tokens.clone()),
        _ => None,
    };
    items.iter().filter_map(arguments).collect()
}

/// The variants of the enum `name` that `code` has outside brackets.
fn variants(name: &str, code: &impl ToTokens) -> Vec<String> {
    let mut tokens = Vec::from_iter(code.to_token_stream());
    // The formatter puts the body of a long arm in braces.
    if let [TokenTree::Group(block)] = &tokens[..] {
        tokens = Vec::from_iter(block.stream());
    }
    let tokens = Vec::from_iter(tokens.iter().map(TokenTree::to_string));
    tokens.windows(4).filter(|path| path[..3] == [name, ":", ":"]).map(|path| path[3].clone()).collect()
}

/// Each request with the name of its subkind, from a list like `Subkind = "name": [A, B], ..`.
fn subkinds_of_requests(list: TokenStream) -> Vec<(String, String)> {
    let tokens = Vec::from_iter(list);
    let mut found = Vec::new();
    for entry in tokens.windows(3) {
        if let [TokenTree::Literal(name), _, TokenTree::Group(requests)] = entry {
            let Lit::Str(name) = Lit::new(name.clone()) else { panic!("{name} is no name") };
            let requests = requests.stream().into_iter().filter(|token| matches!(token, TokenTree::Ident(_)));
            found.extend(requests.map(|request| (request.to_string(), name.value())));
        }
    }
    found
}

/// The arms of the `match` in `Request::kind`.
fn arms_of_kind(items: &[Item]) -> &[syn::Arm] {
    let members = items.iter().flat_map(|item| match item {
        Item::Impl(block) if block.self_ty.to_token_stream().to_string() == "Request" => &block.items[..],
        _ => &[],
    });
    for member in members {
        if let ImplItem::Fn(function) = member
            && function.sig.ident == "kind"
            && let [Stmt::Expr(Expr::Match(body), _)] = &function.block.stmts[..]
        {
            return &body.arms;
        }
    }
    panic!("`Request::kind` is not a single `match`")
}

/// The table of the requests that travel under another kind, for the scenario reference.
pub fn carried_requests() -> String {
    let items = items("engine/src/protocol/kind.rs");
    let subkinds = BTreeMap::from_iter(calls(&items, "subkinds").into_iter().flat_map(subkinds_of_requests));

    let mut carried: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for arm in arms_of_kind(&items) {
        for request in variants("Request", &arm.pat).iter().filter(|request| subkinds.contains_key(*request)) {
            let named = variants("Kind", &arm.body);
            let class = Kind::ALL.iter().find(|(kind, _)| named == [format!("{kind:?}")]);
            let (_, class) = class.unwrap_or_else(|| panic!("the arm of {request} is not a plain `Kind`"));
            carried.entry(*class).or_default().insert(subkinds[request].as_str());
        }
    }
    let found = BTreeSet::from_iter(carried.values().flatten().copied());
    // Scenario files of earlier releases name `cut`.
    let sent = Subkind::ALL.iter().filter(|kind| !matches!(kind, Subkind::LastEntry | Subkind::Cut));
    assert_eq!(found, BTreeSet::from_iter(sent.map(|kind| kind.name())));

    let row = |(class, kinds): (&str, BTreeSet<&str>)| {
        [format!("`{class}`"), format!("`{}`", Vec::from_iter(kinds).join("`, `"))]
    };
    table(["Kind", "Also hits"], carried.into_iter().map(row))
}
