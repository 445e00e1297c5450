//! The statements that change the number of replicas or of regions.

use datafusion::sql::sqlparser::keywords::Keyword;
use datafusion::sql::sqlparser::parser::Parser;
use datafusion::sql::sqlparser::tokenizer::Token;

use super::table::{Layout, alterations, layout};
use super::view::view_name;
use super::{syntax, unsupported, words, written_table};
use crate::catalog::ClusterChange;
use crate::error::{Error, Invalid, Result};
use crate::sql::{Statement, Written};

/// The statement for `changes`, if they set the number of replicas.
pub(super) fn set_replicas(name: &str, is_view: bool, changes: &[Written]) -> Result<Option<Statement>> {
    if !changes.iter().any(|change| matches!(change, Written::SetOption { option, .. } if option == "replicas")) {
        return Ok(None);
    }
    match changes {
        [Written::SetOption { value: Some(value), .. }] => {
            let count = count(name, "replicas", value)?;
            Ok(Some(Statement::ChangeCluster(ClusterChange::SetReplicas { name: name.to_string(), is_view, count })))
        }
        [_] => Err(unsupported("UNSET (replicas)", "write SET (replicas = 3)")),
        _ => Err(unsupported("SET (replicas = ..) together with other changes", "use a statement for it alone")),
    }
}

/// The statement for `changes`, if they set the number of a table's regions.
pub(super) fn set_regions(name: &str, changes: &[Written]) -> Result<Option<Statement>> {
    if !changes.iter().any(|change| matches!(change, Written::SetOption { option, .. } if option == "regions")) {
        return Ok(None);
    }
    let (mut regions, mut rate_limit) = (None, None);
    for change in changes {
        let Written::SetOption { option, value: Some(value) } = change else { return Err(not_a_split(changes)) };
        let given = match option.as_str() {
            "regions" => &mut regions,
            "fill_rate_limit" => &mut rate_limit,
            _ => return Err(not_a_split(changes)),
        };
        if given.replace(count(name, option, value)?).is_some() {
            return Err(Error::invalid(Invalid::Option, format!("table option {option} is given twice")));
        }
    }
    let (name, rate_limit) = (name.to_string(), rate_limit.map(u64::from));
    Ok(regions.map(|regions| Statement::SplitTable { name, regions, rate_limit }))
}

fn not_a_split(changes: &[Written]) -> Error {
    match changes {
        [_] => unsupported("UNSET (regions)", "regions never merge, so copy the table into a new one"),
        _ => unsupported("SET (regions = ..) together with other changes", "use a statement for it alone"),
    }
}

/// After ALTER: `MATERIALIZED VIEW name SET (replicas = n)`.
pub(super) fn alter_view(parser: &mut Parser) -> Result<Statement> {
    let name = view_name(parser)?;
    let instead = "it can only SET (replicas = n); REFILL .. WITH (regions = n) changes the regions";
    let changes = alterations(parser).unwrap_or_default();
    set_replicas(&name, true, &changes)?.ok_or_else(|| unsupported("this form of ALTER MATERIALIZED VIEW", instead))
}

/// After REFILL: `MATERIALIZED VIEW [CONCURRENTLY] name [WITH (regions = n)]`.
pub(super) fn refill(parser: &mut Parser) -> Result<Statement> {
    words(parser, &["MATERIALIZED", "VIEW"])?;
    // A view may be called `concurrently`.
    let has_name = matches!(parser.peek_tokens(), [_, Token::Word(_), next] if next != Token::LParen);
    let is_concurrent = has_name && parser.parse_keyword(Keyword::CONCURRENTLY);
    let name = written_table(&parser.parse_object_name(false).map_err(syntax)?)?;

    let Layout { partition, options } = layout(parser)?;
    let regions = match (partition, options.as_slice()) {
        (None, []) => None,
        (None, [(option, value)]) if option == "regions" => Some(count(&name, option, value)?),
        _ => {
            return Err(unsupported(
                "REFILL with a change other than regions",
                "write CREATE OR REPLACE MATERIALIZED VIEW",
            ));
        }
    };
    Ok(match regions {
        _ if is_concurrent => Statement::RefillConcurrently { name, regions },
        Some(regions) => Statement::RepartitionView { name, regions },
        None => Statement::RefillView { name },
    })
}

fn count(name: &str, option: &str, value: &str) -> Result<u32> {
    let refused =
        || Error::invalid(Invalid::Option, format!("{name} cannot have {option} = {value}: write a number from 1"));
    value.parse().ok().filter(|count| *count >= 1).ok_or_else(refused)
}
