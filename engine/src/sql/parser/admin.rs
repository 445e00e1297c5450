//! `ADMIN ..`: what is asked of the regions of a table.

use datafusion::sql::sqlparser::parser::Parser;
use datafusion::sql::sqlparser::tokenizer::Token;

use super::{expected, fold, is_word, syntax, unsupported, view, word, words, written_table};
use crate::catalog::ClusterChange;
use crate::error::Result;
use crate::sql::{AdminVerb, Recovery, Statement};
use crate::types::NodeId;

/// Behind ADMIN: `FLUSH TABLE name`, `COMPACT TABLE name [STRICT WINDOW]`, `PIN TABLE name AS name`, `UNPIN TABLE name AS name`,
/// `TRANSFER LEADER OF TABLE name REGION n TO NODE n`, `MOVE REPLICA OF TABLE name REGION n FROM NODE n TO NODE n`,
/// `CLOSE REPLICA OF TABLE name [REGION n] ON NODE n [WITH FLUSH]`, `OPEN REPLICA OF TABLE name [REGION n] ON NODE n`,
/// `CHECK MATERIALIZED VIEW name`, `CHECK INDEX name ON name`, `CHECKSUM TABLE name`, `REMOVE NODE n`, `KEEP NODE n`,
/// `REBALANCE` or `RECOVER ..`.
pub(super) fn admin(parser: &mut Parser) -> Result<Statement> {
    let verb = parser.next_token();
    let written = verb.token.to_string().to_uppercase();
    match written.as_str() {
        "CHECK" => return view::check(parser),
        "RECOVER" => return recover(parser),
        "REBALANCE" => return Ok(Statement::ChangeCluster(ClusterChange::Rebalance)),
        "REMOVE" | "KEEP" => {
            word(parser, "NODE")?;
            let change = if written == "KEEP" { ClusterChange::KeepNode } else { ClusterChange::RemoveNode };
            return Ok(Statement::ChangeCluster(change(NodeId(parser.parse_literal_uint().map_err(syntax)?))));
        }
        "FLUSH" | "COMPACT" | "PIN" | "UNPIN" | "CHECKSUM" => {}
        "TRANSFER" => words(parser, &["LEADER", "OF"])?,
        "CLOSE" | "OPEN" => words(parser, &["REPLICA", "OF"])?,
        "MOVE" => {
            words(parser, &["REPLICA", "OF"])?;
            if parser.peek_token().token.to_string().eq_ignore_ascii_case("META") {
                return Err(unsupported(
                    "MOVE REPLICA OF META",
                    "meta moves its own replicas when a node is dead or has lost its store",
                ));
            }
        }
        _ => {
            return Err(expected(
                "FLUSH, COMPACT, PIN, UNPIN or CHECKSUM TABLE, CHECK, TRANSFER LEADER, REBALANCE, REMOVE or KEEP NODE, or MOVE, CLOSE or OPEN REPLICA after ADMIN",
                &verb,
            ));
        }
    }
    words(parser, &["TABLE"])?;
    let table = written_table(&parser.parse_object_name(false).map_err(syntax)?)?;
    let verb = match written.as_str() {
        "FLUSH" => AdminVerb::Flush,
        "COMPACT" => {
            let is_strict = matches!(parser.peek_token().token, Token::Word(_));
            if is_strict {
                words(parser, &["STRICT", "WINDOW"])?;
            }
            AdminVerb::Compact { is_strict }
        }
        "PIN" => AdminVerb::Pin { name: pin_name(parser)? },
        "UNPIN" => AdminVerb::Unpin { name: pin_name(parser)? },
        "CHECKSUM" => return Ok(Statement::Checksum { table }),
        "TRANSFER" => AdminVerb::Transfer { region: region(parser)?, to: node(parser, "TO")? },
        "CLOSE" | "OPEN" => {
            let is_one = is_word(&parser.peek_token(), "REGION");
            let region = is_one.then(|| region(parser)).transpose()?;
            let on = node(parser, "ON")?;
            if written == "OPEN" {
                AdminVerb::Open { region, on }
            } else {
                let flush = matches!(parser.peek_token().token, Token::Word(_));
                if flush {
                    words(parser, &["WITH", "FLUSH"])?;
                }
                AdminVerb::Close { region, on, flush }
            }
        }
        _ => {
            let (region, from, to) = (region(parser)?, node(parser, "FROM")?, node(parser, "TO")?);
            return Ok(Statement::MoveReplica { table, region, from, to });
        }
    };
    Ok(Statement::Admin { verb, table })
}

/// `AS name`
fn pin_name(parser: &mut Parser) -> Result<String> {
    word(parser, "AS")?;
    parser.parse_identifier().map(|name| fold(&name)).map_err(syntax)
}

/// `REGION n`
fn region(parser: &mut Parser) -> Result<u32> {
    words(parser, &["REGION"])?;
    let at = parser.peek_token();
    let region = parser.parse_literal_uint().map_err(syntax)?;
    u32::try_from(region).map_err(|_| expected("the number of a region", &at))
}

/// `FROM NODE n`, `TO NODE n` or `ON NODE n`
fn node(parser: &mut Parser, preposition: &str) -> Result<NodeId> {
    words(parser, &[preposition, "NODE"])?;
    parser.parse_literal_uint().map(NodeId).map_err(syntax)
}

/// After RECOVER: `WITHOUT NODES n, .. [WITH EMPTY REGIONS] [ACCEPT DATA LOSS]`.
fn recover(parser: &mut Parser) -> Result<Statement> {
    let is_next = |parser: &Parser, word: &str| parser.peek_token().token.to_string().eq_ignore_ascii_case(word);
    word(parser, "WITHOUT")?;
    word(parser, if is_next(parser, "NODE") { "NODE" } else { "NODES" })?;
    let nodes = parser.parse_comma_separated(Parser::parse_literal_uint).map_err(syntax)?;
    let starts_empty = is_next(parser, "WITH");
    if starts_empty {
        words(parser, &["WITH", "EMPTY", "REGIONS"])?;
    }
    let accepts_loss = is_next(parser, "ACCEPT");
    if accepts_loss {
        words(parser, &["ACCEPT", "DATA", "LOSS"])?;
    }
    let without = nodes.into_iter().map(NodeId).collect();
    Ok(Statement::Recover(Recovery { without, starts_empty, accepts_loss }))
}
