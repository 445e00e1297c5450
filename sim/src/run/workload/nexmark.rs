//! The auction of Nexmark, the benchmark of queries over streams: persons open auctions, and bid on those of others.
//!
//! The three streams are the tables `person`, `auction` and `bid`. An epoch has 50 events: one person, three auctions and
//! 46 bids. Event time starts at a fixed moment, and advances by 100 ms for each event.
//!
//! Clients take the epochs in turn. A table may lack columns, and may use any type that holds the values.

use std::ops::Range;
use std::sync::Arc;

use arrow::array::{ArrayRef, Int64Array, RecordBatch, StringArray, TimestampMillisecondArray};
use rand_chacha::rand_core::Rng;

use super::{Client, unfit};
use crate::draw::{Draws, below};
use crate::run::clients::as_rows;
use crate::run::steps::Failed;

/// The tables, in the order in which an epoch is written.
const TABLES: [&str; 3] = ["person", "auction", "bid"];

/// Events of an epoch, by table.
const PERSONS: u64 = 1;
const AUCTIONS: u64 = 3;
const BIDS: u64 = 46;

/// Bids of a statement, at most.
const BATCH: u64 = 12;
/// Statements of an epoch.
const STATEMENTS: u64 = 2 + BIDS.div_ceil(BATCH);

/// 2013-01-01, in milliseconds.
const BEGINNING: i64 = 1_356_998_400_000;
/// Between two events, in milliseconds.
const STEP: i64 = 100;

/// The first ids. The tables have disjoint ids.
const FIRST_PERSON: u64 = 1_000;
const FIRST_AUCTION: u64 = 1_000_000;

const NAMES: [&str; 8] = ["Ada", "Barbara", "Edsger", "Grace", "Jim", "Leslie", "Michael", "Pat"];
const PLACES: [(&str, &str); 6] = [
    ("Boise", "ID"),
    ("Cheyenne", "WY"),
    ("Phoenix", "AZ"),
    ("Portland", "OR"),
    ("Redmond", "WA"),
    ("San Francisco", "CA"),
];
const CHANNELS: [&str; 4] = ["apple", "baidu", "facebook", "google"];

pub(super) async fn run(client: Client, ops: u64) -> Result<(), Failed> {
    let mut tables = Vec::new();
    for name in TABLES {
        tables.push(client.table(name).await?);
    }
    for op in 0..ops {
        client.turn().await;
        let epoch = op / STATEMENTS * client.of + client.number - 1;
        let (table, columns) = match op % STATEMENTS {
            0 => (&tables[0], persons(&client.draws, epoch)),
            1 => (&tables[1], auctions(&client.draws, epoch)),
            part => (&tables[2], bids(&client.draws, epoch, (part - 2) * BATCH..BIDS.min((part - 1) * BATCH))),
        };
        let rows = RecordBatch::try_from_iter(columns).and_then(|rows| as_rows(table, &rows));
        let rows = rows.map_err(|err| unfit(format!("nexmark: table {}: {err}", table.name)))?;
        client.insert(op + 1, table, rows).await?;
    }
    Ok(())
}

/// The columns of some events, by name.
type Columns = Vec<(&'static str, ArrayRef)>;

fn persons(draws: &Draws, epoch: u64) -> Columns {
    let ids = epoch * PERSONS..(epoch + 1) * PERSONS;
    let drawn = ids.clone().map(|id| {
        let mut rng = draws.rng(format_args!("person/{id}"));
        (pick(&mut rng, &NAMES), pick(&mut rng, &PLACES))
    });
    let drawn: Vec<_> = drawn.collect();
    vec![
        ("id", numbers(ids.clone().map(|id| FIRST_PERSON + id))),
        ("name", texts(drawn.iter().map(|(name, _)| (*name).to_string()))),
        (
            "email",
            texts(drawn.iter().zip(ids).map(|((name, _), id)| format!("{}{id}@example.org", name.to_lowercase()))),
        ),
        ("city", texts(drawn.iter().map(|(_, (city, _))| (*city).to_string()))),
        ("state", texts(drawn.iter().map(|(_, (_, state))| (*state).to_string()))),
        ("date_time", times(epoch, 0, PERSONS)),
    ]
}

fn auctions(draws: &Draws, epoch: u64) -> Columns {
    let ids = epoch * AUCTIONS..(epoch + 1) * AUCTIONS;
    let drawn = ids.clone().map(|id| {
        let mut rng = draws.rng(format_args!("auction/{id}"));
        let seller = recent(&mut rng, (epoch + 1) * PERSONS, 10);
        let (initial, above) = (price(&mut rng), price(&mut rng));
        let expires = BEGINNING + (epoch * EPOCH) as i64 * STEP + 10_000 + below(&mut rng, 100_000) as i64;
        (seller, 10 + below(&mut rng, 5), initial, initial + above, expires)
    });
    let drawn: Vec<_> = drawn.collect();
    vec![
        ("id", numbers(ids.clone().map(|id| FIRST_AUCTION + id))),
        ("item_name", texts(ids.map(|id| format!("item {id}")))),
        ("initial_bid", numbers(drawn.iter().map(|one| one.2))),
        ("reserve", numbers(drawn.iter().map(|one| one.3))),
        ("date_time", times(epoch, PERSONS, AUCTIONS)),
        ("expires", Arc::new(TimestampMillisecondArray::from_iter_values(drawn.iter().map(|one| one.4)))),
        ("seller", numbers(drawn.iter().map(|one| FIRST_PERSON + one.0))),
        ("category", numbers(drawn.iter().map(|one| one.1))),
    ]
}

/// The bids of an epoch that have these numbers.
fn bids(draws: &Draws, epoch: u64, of: Range<u64>) -> Columns {
    let ids = epoch * BIDS + of.start..epoch * BIDS + of.end;
    let drawn = ids.clone().map(|id| {
        let mut rng = draws.rng(format_args!("bid/{id}"));
        let there = (epoch + 1) * AUCTIONS;
        // Half of them are on the auction of the moment.
        let auction = if below(&mut rng, 2) == 0 { there - AUCTIONS } else { recent(&mut rng, there, 30) };
        (auction, recent(&mut rng, (epoch + 1) * PERSONS, 10), price(&mut rng), pick(&mut rng, &CHANNELS))
    });
    let drawn: Vec<_> = drawn.collect();
    vec![
        ("id", numbers(ids)),
        ("auction", numbers(drawn.iter().map(|one| FIRST_AUCTION + one.0))),
        ("bidder", numbers(drawn.iter().map(|one| FIRST_PERSON + one.1))),
        ("price", numbers(drawn.iter().map(|one| one.2))),
        ("channel", texts(drawn.iter().map(|one| one.3.to_string()))),
        ("url", texts(drawn.iter().map(|one| format!("https://auction.example/{}/item/{}", one.3, one.0)))),
        ("date_time", times(epoch, PERSONS + AUCTIONS + of.start, of.end - of.start)),
    ]
}

/// Events of an epoch.
const EPOCH: u64 = PERSONS + AUCTIONS + BIDS;

/// When the events of an epoch happened: `count` from the one numbered `first`.
fn times(epoch: u64, first: u64, count: u64) -> ArrayRef {
    let first = epoch * EPOCH + first;
    let times = (first..first + count).map(|event| BEGINNING + event as i64 * STEP);
    Arc::new(TimestampMillisecondArray::from_iter_values(times))
}

/// Draws one of the newest `active` ids. `there` ids exist.
fn recent(rng: &mut impl Rng, there: u64, active: u64) -> u64 {
    let active = active.min(there);
    there - active + below(rng, active)
}

/// In cents, from 1 to a million, the small ones more often.
fn price(rng: &mut impl Rng) -> u64 {
    let most = 10_u64.pow(1 + below(rng, 6) as u32);
    1 + below(rng, most)
}

fn pick<T: Copy>(rng: &mut impl Rng, of: &[T]) -> T {
    of[below(rng, of.len() as u64) as usize]
}

fn numbers(numbers: impl Iterator<Item = u64>) -> ArrayRef {
    Arc::new(Int64Array::from_iter_values(numbers.map(|number| number as i64)))
}

fn texts(texts: impl Iterator<Item = String>) -> ArrayRef {
    Arc::new(StringArray::from_iter_values(texts))
}

#[cfg(test)]
mod tests {
    use super::*;
    use engine::types::Value;

    fn column(columns: &Columns, name: &str) -> Vec<i64> {
        let (_, column) = columns.iter().find(|(known, _)| *known == name).unwrap();
        let number = |row| match Value::of_cell(column, row) {
            Value::Int(number) | Value::Timestamp(number) => number,
            other => panic!("{name} is {other}"),
        };
        (0..column.len()).map(number).collect()
    }

    #[test]
    fn bids_are_on_auctions_and_auctions_of_persons_that_there_are() {
        let draws = Draws::new(7);
        for epoch in 0..200 {
            let (persons, auctions, bids) =
                (persons(&draws, epoch), auctions(&draws, epoch), bids(&draws, epoch, 0..BIDS));
            let newest = |columns| column(columns, "id").into_iter().max().unwrap();
            let (person, auction) = (newest(&persons), newest(&auctions));
            let within = |ids: Vec<i64>, first: u64, last: i64| ids.iter().all(|id| (first as i64..=last).contains(id));
            assert!(within(column(&auctions, "seller"), FIRST_PERSON, person));
            assert!(within(column(&bids, "bidder"), FIRST_PERSON, person));
            assert!(within(column(&bids, "auction"), FIRST_AUCTION, auction));
        }
    }

    #[test]
    fn events_are_one_stream_in_the_proportions_of_the_benchmark() {
        let draws = Draws::new(7);
        let of_epoch = |epoch| [persons(&draws, epoch), auctions(&draws, epoch), bids(&draws, epoch, 0..BIDS)];
        let times = (0..3).flat_map(of_epoch).flat_map(|columns| column(&columns, "date_time"));
        let expected: Vec<i64> = (0..150).map(|event| BEGINNING + event * STEP).collect();
        assert_eq!(times.collect::<Vec<_>>(), expected);
        assert_eq!(of_epoch(1).map(|columns| columns[0].1.len()), [1, 3, 46]);
    }
}
