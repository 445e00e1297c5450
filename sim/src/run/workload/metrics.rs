//! Host metrics, modelled on the Time Series Benchmark Suite. Each host reports ten CPU figures every ten seconds.
//!
//! A client owns some hosts, and sends their readings of one moment in one statement. An eighth of the rows is up to a
//! minute late. Another eighth is sent again later. The table may lack columns.

use std::collections::BTreeSet;
use std::sync::Arc;

use arrow::array::{ArrayRef, Int64Array, RecordBatch, StringArray, TimestampMillisecondArray};

use super::{Client, unfit};
use crate::draw::{Draws, below};
use crate::run::clients::as_rows;
use crate::run::steps::Failed;

/// Hosts of a client.
const HOSTS: u64 = 4;
/// The most statements by which a row is delayed or repeated.
const LATE: u64 = 6;
/// 2013-01-01, in milliseconds.
const BEGINNING: i64 = 1_356_998_400_000;
/// Between two readings of a host, in milliseconds.
const STEP: i64 = 10_000;

const REGIONS: [&str; 3] = ["eu-central-1", "us-east-1", "us-west-2"];

/// The numbers of a reading, in percent.
const FIELDS: [&str; 10] = [
    "usage_user",
    "usage_system",
    "usage_idle",
    "usage_nice",
    "usage_iowait",
    "usage_irq",
    "usage_softirq",
    "usage_steal",
    "usage_guest",
    "usage_guest_nice",
];

pub(super) async fn run(client: Client, table: &str, ops: u64) -> Result<(), Failed> {
    let table = client.table(table).await?;
    let first = (client.number - 1) * HOSTS;
    for op in 1..=ops {
        client.turn().await;
        let sent = (first..first + HOSTS).flat_map(|host| sent(&client.draws, host, op, ops));
        let sent: Vec<(u64, u64)> = sent.collect();
        if sent.is_empty() {
            continue;
        }
        let rows = readings(&client.draws, &sent).and_then(|rows| as_rows(&table, &rows));
        let rows = rows.map_err(|err| unfit(format!("metrics: table {}: {err}", table.name)))?;
        client.insert(op, &table, rows).await?;
    }
    Ok(())
}

/// The readings in the statement `op`, as (host, number). The last statement has all that remain.
fn sent(draws: &Draws, host: u64, op: u64, ops: u64) -> BTreeSet<(u64, u64)> {
    let mut sent = BTreeSet::new();
    for reading in op.saturating_sub(2 * LATE).max(1)..=op {
        let mut rng = draws.rng(format_args!("host{host}/{reading}/sent"));
        let mut later = || if below(&mut rng, 8) == 0 { 1 + below(&mut rng, LATE) } else { 0 };
        let first = (reading + later()).min(ops);
        let again = (first + later()).min(ops);
        if op == first || op == again {
            sent.insert((host, reading));
        }
    }
    sent
}

fn readings(draws: &Draws, sent: &[(u64, u64)]) -> Result<RecordBatch, arrow::error::ArrowError> {
    let hosts = || sent.iter().map(|(host, _)| *host);
    let times = sent.iter().map(|(_, reading)| BEGINNING + (*reading as i64 - 1) * STEP);
    let mut columns: Vec<(&str, ArrayRef)> = vec![
        ("hostname", Arc::new(StringArray::from_iter_values(hosts().map(|host| format!("host_{host}"))))),
        ("region", Arc::new(StringArray::from_iter_values(hosts().map(|host| REGIONS[host as usize % REGIONS.len()])))),
        ("ts", Arc::new(TimestampMillisecondArray::from_iter_values(times))),
    ];
    let numbers = sent.iter().map(|(host, reading)| {
        let mut rng = draws.rng(format_args!("host{host}/{reading}"));
        FIELDS.map(|_| below(&mut rng, 101) as i64)
    });
    let numbers: Vec<[i64; 10]> = numbers.collect();
    for (at, field) in FIELDS.into_iter().enumerate() {
        columns.push((field, Arc::new(Int64Array::from_iter_values(numbers.iter().map(|numbers| numbers[at])))));
    }
    RecordBatch::try_from_iter(columns)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    #[test]
    fn every_reading_is_sent_and_some_are_late_and_some_come_again() {
        let draws = Draws::new(7);
        let ops = 400;
        let mut when: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
        for op in 1..=ops {
            sent(&draws, 3, op, ops).into_iter().for_each(|(_, reading)| when.entry(reading).or_default().push(op));
        }
        assert_eq!(when.len() as u64, ops);
        let late = when.iter().filter(|(reading, when)| when[0] > **reading).count();
        let again = when.values().filter(|when| when.len() > 1).count();
        assert!((20..90).contains(&late) && (20..90).contains(&again), "{late} late, {again} again");
        assert!(when.iter().all(|(reading, when)| when.len() <= 2 && when[when.len() - 1] <= reading + 2 * LATE));
    }
}
