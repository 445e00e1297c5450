//! Finds the mutants of a crate: the operators of cargo-mutants, and deleted statements.
//!
//! Not mutated: tests, assertions, constants, macros, formatting, and the emission of events, which are the oracles' input.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::Path;

use anyhow::{Context, Result};
use proc_macro2::Span;
use quote::ToTokens;
use syn::spanned::Spanned;
use syn::visit::{self, Visit};
use syn::{Attribute, Block, Expr, GenericArgument, Item, Pat, PathArguments, ReturnType, Signature, Stmt, Type, UnOp};

use crate::files;
use crate::mutant::{Mutant, ON, hash};
use crate::subject::Subject;

/// All mutants of `subject` in the copy at `root`.
pub fn of_crate(root: &Path, subject: Subject) -> Result<Vec<Mutant>> {
    let mut modules = Vec::from_iter(subject.modules().iter().map(|module| format!("{}/src/{module}", subject.name())));
    let mut mutants = Vec::new();
    while let Some(module) = modules.pop() {
        let file = module.clone() + if root.join(&module).join("mod.rs").exists() { "/mod.rs" } else { ".rs" };
        // An earlier commit lacks the later features.
        if !root.join(&file).exists() && subject == Subject::Engine {
            eprintln!("note: this commit has no {file}");
            continue;
        }
        let source = files::read(&root.join(&file))?;
        let (found, submodules) = of_file(&file, &source).with_context(|| format!("{file} cannot be parsed"))?;
        mutants.extend(found);
        modules.extend(submodules.iter().map(|name| format!("{module}/{name}")));
    }
    Ok(mutants)
}

/// The mutants of one file, and the names of its submodules.
pub fn of_file(file: &str, source: &str) -> Result<(Vec<Mutant>, Vec<String>)> {
    let mut finder = Finder { file, source, ..Finder::default() };
    finder.visit_file(&syn::parse_file(source)?);
    Ok((finder.mutants, finder.submodules))
}

#[derive(Default)]
struct Finder<'a> {
    file: &'a str,
    source: &'a str,
    /// The name and lines of the function that is being visited.
    function: Option<(String, RangeInclusive<usize>)>,
    /// How often each change has occurred in each function.
    seen: BTreeMap<String, u32>,
    mutants: Vec<Mutant>,
    submodules: Vec<String>,
}

impl Visit<'_> for Finder<'_> {
    fn visit_item(&mut self, item: &Item) {
        match item {
            Item::Fn(item) => self.function("", &item.attrs, &item.sig, &item.block),
            Item::Impl(item) if !is_conditional(&item.attrs) && !is_assertion(item) => {
                let owner = format!("{}::", name_of(&item.self_ty).0);
                for member in &item.items {
                    if let syn::ImplItem::Fn(method) = member {
                        self.function(&owner, &method.attrs, &method.sig, &method.block);
                    }
                }
            }
            Item::Mod(item) if is_conditional(&item.attrs) || item.ident == "invariants" => {}
            Item::Mod(item) if item.content.is_none() => self.submodules.push(item.ident.to_string()),
            Item::Mod(item) => visit::visit_item_mod(self, item),
            _ => {}
        }
    }

    // The expressions in types and patterns are constants.
    fn visit_type(&mut self, _: &Type) {}

    fn visit_pat(&mut self, pattern: &Pat) {
        if let Pat::Guard(guarded) = pattern {
            self.visit_expr(&guarded.guard);
        }
    }

    fn visit_stmt(&mut self, statement: &Stmt) {
        if let Stmt::Expr(expression, Some(_)) = statement
            && !emits_event(expression)
        {
            let change = format!("delete `{}`", self.text(statement));
            self.enclose(statement.span(), change, format!("if !{ON} {{ "), " }");
        }
        visit::visit_stmt(self, statement);
    }

    fn visit_expr(&mut self, expression: &Expr) {
        match expression {
            _ if emits_event(expression) => return,
            Expr::Binary(binary) if !binds(expression) => {
                let operator = tokens(&binary.op);
                for other in replacements(&operator) {
                    let change = format!("{operator} to {other} in `{}`", self.text(binary));
                    let mutated = format!("({}) {other} ({})", tokens(&binary.left), tokens(&binary.right));
                    self.replace(expression, change, &mutated);
                }
            }
            Expr::Unary(unary) if !matches!(unary.op, UnOp::Deref(_)) => {
                let change = format!("delete {} in `{}`", tokens(&unary.op), self.text(unary));
                self.replace(expression, change, &tokens(&unary.expr));
            }
            Expr::Match(choice) => self.arms(&choice.arms),
            _ => {}
        }
        visit::visit_expr(self, expression);
    }
}

impl Finder<'_> {
    fn function(&mut self, owner: &str, attributes: &[Attribute], signature: &Signature, body: &Block) {
        if is_conditional(attributes) || signature.constness.is_some() || signature.ident == "fmt" {
            return;
        }
        let Some(first) = body.stmts.first() else { return };
        let lines = signature.ident.span().start().line..=body.brace_token.span.close().end().line;
        let outer = self.function.replace((format!("{owner}{}", signature.ident), lines));

        let results = match &signature.output {
            ReturnType::Default => vec!["()".to_string()],
            ReturnType::Type(_, result) => values(result),
        };
        for result in results {
            if result != self.text(first) {
                let switch = format!("if {ON} {{ return {result}; }} ");
                let mutant = self.enclose(first.span(), format!("return {result} at once"), switch, "");
                mutant.range.end = mutant.range.start;
                mutant.lines = *mutant.lines.start()..=*mutant.lines.start();
            }
        }
        self.visit_block(body);
        self.function = outer;
    }

    fn arms(&mut self, arms: &[syn::Arm]) {
        let is_default = |arm: &syn::Arm| matches!(arm.pat, Pat::Wild(_));
        for arm in arms.iter().filter(|arm| !is_default(arm)) {
            if let Pat::Guard(syn::PatGuard { guard, .. }) = &arm.pat {
                for value in ["true", "false"] {
                    self.replace(guard, format!("{value} for the guard `{}`", self.text(guard)), value);
                }
            } else if arms.iter().any(is_default) {
                let change = format!("delete the arm `{}`", self.text(&arm.pat));
                self.enclose(arm.fat_arrow_token.spans[0], change, format!(" if !{ON} "), "");
            }
        }
    }

    fn replace(&mut self, expression: &Expr, change: String, mutated: &str) {
        // The copy of a literal of several lines would move the lines after it.
        if !mutated.contains('\n') {
            self.enclose(expression.span(), change, format!("(if {ON} {{ {mutated} }} else {{ "), " })");
        }
    }

    fn enclose(&mut self, span: Span, change: String, before: String, after: &str) -> &mut Mutant {
        let (function, function_lines) = self.function.clone().expect("only functions are visited");
        let name: String = format!("{}:{function}:{change}", self.file).split_whitespace().collect();
        let occurrence = self.seen.entry(name.clone()).or_default();
        *occurrence += 1;
        self.mutants.push(Mutant {
            id: format!("{:010x}", hash(&format!("{name}:{occurrence}")) >> 24),
            file: self.file.to_string(),
            function,
            function_lines,
            change,
            lines: span.start().line..=span.end().line,
            range: span.byte_range(),
            before,
            after: after.to_string(),
        });
        self.mutants.last_mut().expect("it was just added")
    }

    /// The source of `node` in one line.
    fn text(&self, node: &dyn Spanned) -> String {
        self.source[node.span().byte_range()].split_whitespace().collect::<Vec<_>>().join(" ")
    }
}

/// The code of `node` without its comments and line breaks.
fn tokens(node: &dyn ToTokens) -> String {
    node.to_token_stream().to_string()
}

fn is_conditional(attributes: &[Attribute]) -> bool {
    attributes.iter().any(|attribute| attribute.path().is_ident("cfg"))
}

/// Whether it states invariants of openraft.
fn is_assertion(item: &syn::ItemImpl) -> bool {
    item.trait_.as_ref().is_some_and(|(path, _)| path.is_ident("Validate"))
}

fn emits_event(expression: &Expr) -> bool {
    matches!(expression, Expr::MethodCall(call)
        if (call.method == "emit" || call.method == "detail") && matches!(call.args.first(), Some(Expr::Closure(_))))
}

/// Whether it is a chain of conditions with a `let`.
fn binds(expression: &Expr) -> bool {
    match expression {
        Expr::Binary(binary) => binds(&binary.left) || binds(&binary.right),
        other => matches!(other, Expr::Let(_)),
    }
}

fn replacements(operator: &str) -> Vec<String> {
    let others: &[&str] = match operator {
        "==" => &["!="],
        "!=" => &["=="],
        "&&" => &["||"],
        "||" => &["&&"],
        "<" => &["==", ">", "<="],
        ">" => &["==", "<", ">="],
        "<=" => &[">"],
        ">=" => &["<"],
        "+" => &["-", "*"],
        "-" | "*" | "%" => &["+", "/"],
        "/" => &["%", "*"],
        "<<" => &[">>"],
        ">>" => &["<<"],
        "&" => &["|", "^"],
        "|" => &["&", "^"],
        "^" => &["&", "|"],
        assignment => {
            return assignment.strip_suffix('=').into_iter().flat_map(replacements).map(|other| other + "=").collect();
        }
    };
    others.iter().map(ToString::to_string).collect()
}

/// Values that a function with this result may return instead. The compiler rejects those that do not exist.
fn values(result: &Type) -> Vec<String> {
    let (name, argument) = name_of(result);
    let wrapped =
        |variant: &'static str| argument.into_iter().flat_map(values).map(move |one| format!("{variant}({one})"));
    let plain: &[&str] = match (result, name.as_str()) {
        (Type::ImplTrait(_) | Type::Never(_), _) => &[],
        (Type::Tuple(tuple), _) if tuple.elems.is_empty() => &["()"],
        (_, "Result") => return wrapped("Ok").collect(),
        (_, "Option") => return wrapped("Some").chain(["None".to_string()]).collect(),
        (_, "bool") => &["true", "false"],
        (_, "u8" | "u16" | "u32" | "u64" | "u128" | "usize") => &["0", "1"],
        (_, "i8" | "i16" | "i32" | "i64" | "i128" | "isize") => &["0", "1", "-1"],
        _ => &["Default::default()"],
    };
    plain.iter().map(ToString::to_string).collect()
}

/// The last name in a type's path, and its first argument.
fn name_of(of: &Type) -> (String, Option<&Type>) {
    let Type::Path(path) = of else { return (tokens(of), None) };
    let last = path.path.segments.last().expect("a path is not empty");
    if let PathArguments::AngleBracketed(arguments) = &last.arguments
        && let Some(GenericArgument::Type(argument)) = arguments.args.first()
    {
        return (last.ident.to_string(), Some(argument));
    }
    (last.ident.to_string(), None)
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;
    use crate::mutant::switched;

    const SOURCE: &str = "
fn score(mut n: u32) -> u32 {
    n += 2 // µ
        * 3;
    match n {
        10 => 7,
        _ if !n.is_power_of_two() => n,
        _ => 99,
    }
}
#[cfg(test)]
mod tests;
";

    #[test]
    fn each_switch_makes_its_own_change_and_notes_that_it_was_reached() {
        let (mutants, submodules) = of_file("a.rs", SOURCE).unwrap();
        assert!(submodules.is_empty());
        let text = switched("a.rs", SOURCE, &mutants);
        assert_eq!(text.lines().count(), SOURCE.lines().count());

        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name);
        let main = "mod switch; fn main() { print!(\"{}\", score(4)) }";
        files::write(&path("a.rs"), &(text + main)).unwrap();
        files::write(&path("switch.rs"), crate::build::SWITCH).unwrap();
        files::output(Command::new("rustc").args(["--edition=2024", "a.rs"]).current_dir(&folder)).unwrap();
        let run = |id: &str| {
            let mut command = Command::new(path("a"));
            let result = files::output(command.env("MUTANTS_ON", id).env("MUTANTS_REACHED", path(id)));
            let is_reached = files::read(&path(id)).unwrap().contains(id);
            result.unwrap_or("panic".to_string()) + if is_reached { "" } else { ", unreached" }
        };

        assert_eq!(run("none"), "7, unreached");
        let results: Vec<String> = mutants.iter().map(|one| format!("{}: {}", one.change, run(&one.id))).collect();
        let expected = [
            "return 0 at once: 0",
            "return 1 at once: 1",
            "delete `n += 2 // µ * 3;`: 99",
            "+= to -= in `n += 2 // µ * 3`: panic",
            "+= to *= in `n += 2 // µ * 3`: 24",
            "* to + in `2 // µ * 3`: 9",
            "* to / in `2 // µ * 3`: 99",
            "delete the arm `10`: 10",
            "true for the guard `!n.is_power_of_two()`: 7, unreached",
            "false for the guard `!n.is_power_of_two()`: 7, unreached",
            "delete ! in `!n.is_power_of_two()`: 7, unreached",
        ];
        assert_eq!(results, expected);
    }

    #[test]
    fn an_id_stays_when_its_code_moves_and_differs_from_that_of_a_twin() {
        let ids = |source| Vec::from_iter(of_file("a.rs", source).unwrap().0.into_iter().map(|mutant| mutant.id));
        let before = ids("fn f() { g(); g(); }");
        assert_eq!(ids("\nfn f() {\n let a = 1;\n g(\n);\n events.emit(|| a + 1);\n g(); }"), before);
        assert_ne!(before[1], before[2]);
    }

    #[test]
    fn the_engine_has_every_listed_module() {
        let engine = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../engine/src");
        for module in Subject::Engine.modules().iter().map(|module| engine.join(module)) {
            assert!(module.is_dir() || module.with_extension("rs").is_file(), "{}", module.display());
        }
    }
}
