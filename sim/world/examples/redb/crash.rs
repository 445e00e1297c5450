//! A crash test for any transactional key-value store. It knows nothing of the store's file format.
//!
//! A seed commits random transactions. During each one the power fails at drawn operations, on clones of the disk. The store must
//! then open, and hold the rows from before or after that transaction. The run continues on one of the recovered disks, so
//! crashes also hit files that were recovered before, and the recovery itself.

use std::collections::BTreeMap;
use std::error::Error;
use std::panic::{AssertUnwindSafe, catch_unwind};

use seedbed_world::draw::Draws;
use seedbed_world::image::{Image, Keep};

use crate::backend::{Backend, Moment, empty_image};

const TRANSACTIONS: u64 = 8;
const CRASHES_PER_TRANSACTION: u64 = 6;
const KEYS: u64 = 64;

pub type Rows = BTreeMap<u64, Vec<u8>>;

pub struct Transaction {
    /// `None` removes the key.
    pub changes: Vec<(u64, Option<Vec<u8>>)>,
    pub two_phase: bool,
}

pub trait Store: Sized {
    /// Opens the store, or creates it in an empty file.
    fn open(backend: Backend) -> Result<Self, Box<dyn Error>>;
    /// The transaction is durable when this returns.
    fn commit(&self, transaction: &Transaction) -> Result<(), Box<dyn Error>>;
    fn rows(&self) -> Result<Rows, Box<dyn Error>>;
}

/// An open store, and the rows that it must hold.
struct Open<S> {
    store: S,
    backend: Backend,
    rows: Rows,
}

/// Runs one seed, and returns the number of power losses that the store survived.
pub fn run<S: Store>(seed: u64) -> Result<u64, String> {
    let draws = Draws::new(seed);
    let sector_bytes = *draws.pick("sector", &[64, 512, 4096]).expect("there are sizes");
    let mut open = recover::<S>(empty_image(sector_bytes).map_err(|err| err.to_string())?, &[&Rows::new()])?;
    // Until the creation has finished there is no database that could be lost.
    open.backend.take_moments();
    let mut survived = 0;
    for number in 1..=TRANSACTIONS {
        let transaction = draw_transaction(&draws, number);
        let before = open.rows.clone();
        for (key, value) in &transaction.changes {
            match value {
                Some(value) => open.rows.insert(*key, value.clone()),
                None => open.rows.remove(key),
            };
        }
        guarded("the commit", || open.store.commit(&transaction))?;
        let moments = open.backend.take_moments();
        let mut recovered = None;
        for crash in 1..=CRASHES_PER_TRANSACTION {
            let name = format!("transaction {number}/crash {crash}");
            let Some(at) = draw_moment(&draws, &name, &moments) else { continue };
            let Moment { operation, image } = &moments[at];
            let mut image = image.clone();
            let loss = Draws::new(seed);
            image.power_loss(Keep::Drawn, &loss, &name);
            // After the last operation the commit has returned.
            let allowed = if at + 1 == moments.len() { vec![&open.rows] } else { vec![&before, &open.rows] };
            recovered = Some(recover::<S>(image, &allowed).map_err(|failure| {
                let kept: String = loss.decisions().iter().map(|kept| format!("\n  {}", kept.value)).collect();
                let place = format!("transaction {number}, after operation {} of {}", at + 1, moments.len());
                format!("{failure}\n  power loss in {place} ({operation}), sectors of {sector_bytes} bytes{kept}")
            })?);
            survived += 1;
        }
        if let Some(recovered) = recovered.filter(|_| draws.chance(format_args!("transaction {number}/switch"), 0.3)) {
            open = recovered;
        }
    }
    Ok(survived)
}

fn draw_transaction(draws: &Draws, number: u64) -> Transaction {
    let name = format!("transaction {number}");
    let longest = 1 << draws.range(format_args!("{name}/longest"), 3..17);
    let removals = *draws.pick(format_args!("{name}/removals"), &[0.0, 0.2, 0.9]).expect("there are shares");
    let change = |change| {
        let name = format!("{name}/change {change}");
        let len = draws.range(format_args!("{name}/len"), 0..longest) as usize;
        let is_insert = !draws.chance(format_args!("{name}/removal"), removals);
        (draws.range(format_args!("{name}/key"), 0..KEYS), is_insert.then(|| draws.bytes(&name, len)))
    };
    Transaction {
        changes: (0..draws.range(format_args!("{name}/changes"), 1..KEYS)).map(change).collect(),
        two_phase: draws.chance(format_args!("{name}/two phase"), 0.3),
    }
}

/// Half of the crashes come just before a sync, where most is unsynced.
fn draw_moment(draws: &Draws, name: &str, moments: &[Moment]) -> Option<usize> {
    let is_anywhere = draws.chance(format_args!("{name}/anywhere"), 0.5);
    let fits = |at: &usize| is_anywhere || moments.get(at + 1).is_some_and(|next| next.operation == "sync");
    draws.pick(format_args!("{name}/at"), &(0..moments.len()).filter(fits).collect::<Vec<_>>()).copied()
}

/// Opens the store on `image`. It must hold one of the `allowed` sets of rows.
fn recover<S: Store>(image: Image, allowed: &[&Rows]) -> Result<Open<S>, String> {
    let backend = Backend::on(image);
    let store = guarded("opening", || S::open(backend.clone()))?;
    let rows = guarded("reading", || store.rows())?;
    if !allowed.contains(&&rows) {
        return Err(format!("the {} recovered rows lack a finished commit, or hold a part of one", rows.len()));
    }
    Ok(Open { store, backend, rows })
}

/// Turns an error or a panic of the store into a failure.
fn guarded<T>(what: &str, call: impl FnOnce() -> Result<T, Box<dyn Error>>) -> Result<T, String> {
    match catch_unwind(AssertUnwindSafe(call)) {
        Ok(result) => result.map_err(|err| format!("{what} fails: {err}")),
        Err(panic) => {
            let text = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
            Err(format!("{what} panics: {}", text.unwrap_or("without a message")))
        }
    }
}
