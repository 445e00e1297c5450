//! Runs the user's own statements. The oracles check each of them, as they do a step's.

use std::collections::BTreeMap;
use std::time::Duration;

use engine::frontend::Output;

use super::encore::Allowed;
use super::{Client, unfit};
use crate::outcome::effect::Unit;
use crate::run::answers::changed;
use crate::run::refusal::Before;
use crate::run::script::literal;
use crate::run::steps::Failed;
use crate::scenario::period::Period;
use crate::scenario::script::{Parameter, Script};
use crate::statement::{Kind, kind};

/// How long a client waits for a column's first value.
const VALUES_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs the script `ops` times. With `forbid`, the queries of its last run then go on in the background.
pub(super) async fn run(client: Client, sql: &str, staleness: Option<Period>, ops: u64) -> Result<(), Failed> {
    let script =
        Script::parse(sql).map_err(|(_, message)| unfit(format!("the script of {}: {message}", client.name)))?;
    let mut columns = BTreeMap::new();
    for (_, parameter) in script.parameters.values() {
        if let Parameter::Column(query) = parameter {
            columns.insert(query, values_of(&client, query).await?);
        }
    }
    if let Some(staleness) = staleness {
        client.reads_within(staleness.duration()).await?;
    }

    let mut statements: Vec<String> = Vec::new();
    for op in 1..=ops {
        client.turn().await;
        // Draws go by name, so all statements of a run get the same value.
        let value_of = |name: &str| {
            let drawn = client.draws.u64(format_args!("op{op}/{name}"));
            let pick = |values: &[String]| values[(drawn % values.len() as u64) as usize].clone();
            match &script.parameters[name].1 {
                Parameter::Range(range) => {
                    let (least, most) = (i128::from(*range.start()), i128::from(*range.end()));
                    (least + i128::from(drawn) % (most - least + 1)).to_string()
                }
                Parameter::List(values) => pick(values),
                Parameter::Column(query) => pick(&columns[query]),
                Parameter::Client => (client.number - 1).to_string(),
                Parameter::Op => ((op - 1) * client.of + client.number).to_string(),
            }
        };
        statements = script.statements.iter().map(|statement| statement.with(value_of)).collect();
        for (number, sql) in (1..).zip(&statements) {
            let hub = client.clients.hub();
            let truncated = hub.state().relations().rows_to_truncate(sql);
            if let Some(rows) = execute(&client, op, sql).await?.and_then(|output| changed(&output, truncated)) {
                hub.state().account.entry(&client.demand).effects.add_write(Unit::DrawnWrites, Some(number), rows);
            }
        }
    }

    if !client.forbid.is_empty() {
        // Another write would change the result.
        statements.retain(|sql| kind(sql) == Some(Kind::Query));
        client.go_on(statements, Allowed::AnyRows, ops);
    }
    Ok(())
}

/// The values that the query returns, as SQL. Waits until there is one.
async fn values_of(client: &Client, query: &str) -> Result<Vec<String>, Failed> {
    for _ in 0..VALUES_TIMEOUT.as_secs() {
        if let Some(Output::Rows { batches, .. }) = execute(client, 0, query).await? {
            let cells = batches.iter().flat_map(|batch| (0..batch.num_rows()).map(|row| literal(batch.column(0), row)));
            let values: Vec<String> = cells.flatten().collect();
            if !values.is_empty() {
                return Ok(values);
            }
        }
        madsim::time::sleep(Duration::from_secs(1)).await;
    }
    Err(unfit(format!("client {}: value_of has nothing to draw from: {query} returns no row", client.name)))
}

/// Waits for the statement's tables and views, and runs it. None: the client gave it up.
async fn execute(client: &Client, op: u64, sql: &str) -> Result<Option<Output>, Failed> {
    loop {
        let before = Before::now(&client.clients);
        match client.clients.execute(&client.name, sql, client.within()).await {
            output if client.gives_up(&output) => return Ok(None),
            Ok(output) => return Ok(Some(output)),
            Err(err) if client.retries(op, sql, &err).await? => {}
            Err(err) => {
                let what = format!("client {}, statement {op}: {sql}: {err}", client.name);
                return Err(before.failure(&client.clients, sql, &err, what));
            }
        }
    }
}
