//! Generates the tables of the reasons for a skip, and of the requests that travel under another kind.
//!
//! A test can neither name those reasons nor build those requests, so it reads their declarations.

use std::collections::{BTreeMap, BTreeSet};

use engine::protocol::{Kind, Subkind};
use proc_macro2::{TokenStream, TokenTree};
use quote::ToTokens;
use syn::{Expr, ImplItem, Item, Lit, Stmt};

use crate::page::{Page, cell, read, table};

fn items(path: &str) -> Vec<Item> {
    syn::parse_file(&read(path)).unwrap().items
}

/// The arguments of each call of the macro `name`.
fn calls(items: &[Item], name: &str) -> Vec<TokenStream> {
    let arguments = |item: &Item| match item {
        Item::Macro(call) if call.mac.path.is_ident(name) => Some(call.mac.tokens.clone()),
        _ => None,
    };
    items.iter().filter_map(arguments).collect()
}

/// Each name with its text, from a list like `#[attribute] A | B = "text", ..`.
fn worded(list: TokenStream) -> Vec<(String, String)> {
    let (mut entries, mut names) = (Vec::new(), Vec::new());
    for token in list {
        match token {
            TokenTree::Ident(name) => names.push(name.to_string()),
            TokenTree::Literal(text) => {
                let Lit::Str(text) = Lit::new(text) else { panic!("{names:?} has no text") };
                entries.extend(names.drain(..).map(|name| (name, text.value())));
            }
            TokenTree::Punct(_) | TokenTree::Group(_) => {}
        }
    }
    assert!(names.is_empty(), "{names:?} has no text");
    entries
}

/// The name that serde gives a variant.
fn snake_case(variant: &str) -> String {
    let parted = variant.chars().flat_map(|c| c.is_uppercase().then_some('_').into_iter().chain(c.to_lowercase()));
    parted.skip(1).collect()
}

/// The source has only the words and the name of each reason, so its rule is kept from the page.
#[test]
fn the_reasons_for_a_skip_are_current() {
    let of_skip = |call: TokenStream| match &Vec::from_iter(call)[..] {
        [.., TokenTree::Ident(name), TokenTree::Group(list)] if name == "Skip" => Some(list.stream()),
        _ => None,
    };
    let declared = calls(&items("sim/src/outcome/account.rs"), "worded").into_iter().find_map(of_skip);
    let reasons = worded(declared.expect("account.rs declares `Skip`"));

    let page = Page::read("sim/docs/account.md");
    let (_, old, _) = page.around_generated();
    let mut rows = Vec::new();
    for (variant, words) in &reasons {
        let name = format!("`{}`", snake_case(variant));
        let name_cell = format!(" | {name} |");
        let old_row = old.lines().find_map(|row| row.split_once(name_cell.as_str()));
        let rule = old_row.map_or("", |(_, rest)| rest.trim_end_matches('|').trim());
        rows.push([cell(words), name, rule.to_string()]);
    }

    // A reader has seen the words, and looks them up.
    rows.sort();
    page.assert_generated(&table(["Printed", "In JSON", "Rule"], rows));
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

#[test]
fn the_requests_that_travel_under_another_kind_are_current() {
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
    Page::read("sim/docs/faults.md").assert_generated(&table(["Kind", "Also hits"], carried.into_iter().map(row)));
}
