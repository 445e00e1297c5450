//! Checks that replicas that applied the same entry are in the same state.
//!
//! # Invariants
//!
//! * An entry has the same command, outcome, sequence and state digest on every replica.
//! * A write gives its rows the next sequences, one each. A request changes rows at most once.
//! * At calm, all replicas of a region report the same checksum.
//!
//! Does not check: that the digest covers the rows (`replicas_scan`), or that an outcome is right (`clients`).

use std::collections::BTreeMap;

use bytes::Bytes;
use engine::event::Event;
use engine::meta::MetaState;
use engine::protocol::region::{ReplicaStatus, ViewChange};
use engine::protocol::split::SplitChange;
use engine::region::command::{Command, decode_outcome};
use engine::types::{LogId, RegionId, ReplicaId, RequestId, Sequence};

use super::checks::Checks;
use super::evidence::list;
use super::{Context, Notice, Oracle, Violation, fail};
use crate::facts::Model;
use crate::text::counted;

pub(super) const NAME: &str = "replicas";

/// See the module.
#[derive(Default)]
pub(crate) struct ReplicaOracle {
    regions: BTreeMap<RegionId, Region>,
    pub(crate) checks: Checks,
}

#[derive(Default)]
struct Region {
    applied: BTreeMap<u64, Applied>,
    /// The sequence at each entry where a replica was opened. A run from stored data never saw that entry applied.
    opened: BTreeMap<u64, Sequence>,
    /// The entry that each request changed rows with.
    requests: BTreeMap<RequestId, LogId>,
    /// The earlier entries are not known.
    is_forgotten: bool,
}

/// The result of an entry on the first replica that applied it.
#[derive(Clone, PartialEq, Eq)]
struct Applied {
    log_id: LogId,
    command: u32,
    outcome: Bytes,
    sequence: Sequence,
    digest: u64,
    by: ReplicaId,
}

pub(super) const OTHER_SIDE: &str = "replicas of a region have other side states at the same entry";

/// The signature for a replica that returns no checksum.
pub(crate) const SILENT: &str = "replicas of a region cannot say what they have";

/// Checks the rows of `ADMIN CHECKSUM TABLE`: all replicas agree, and answer unless their node `may_fail`.
pub(crate) fn judge_checksums(
    table: &str,
    rows: &[Vec<String>],
    may_fail: impl Fn(&str) -> bool,
) -> Result<(), Violation> {
    // Region, replica, node, applied, sequence, rows, checksum, error.
    let mut regions: BTreeMap<&str, Vec<&[String]>> = BTreeMap::new();
    for row in rows {
        regions.entry(&row[0]).or_default().push(row);
    }
    for (region, all) in regions {
        let (replicas, failed): (Vec<&[String]>, Vec<&[String]>) = all.into_iter().partition(|row| row[7] == "NULL");
        if failed.iter().any(|row| !may_fail(&row[2])) {
            let line = |row: &&[String]| format!("replica {} on n{}: {}", row[1], row[2], row[7]);
            let evidence = [format!("{table}, region {region}")].into_iter().chain(failed.iter().map(line)).collect();
            return Err(Violation { oracle: NAME, signature: SILENT.to_string(), evidence, item: None });
        }
        if replicas.windows(2).any(|pair| pair[0][3..] != pair[1][3..]) {
            let line =
                |row: &&[String]| format!("replica {} on n{} has {} rows, checksum {}", row[1], row[2], row[5], row[6]);
            let at =
                format!("{table}, region {}, entry {}, sequence {}", replicas[0][0], replicas[0][3], replicas[0][4]);
            let evidence = [at].into_iter().chain(replicas.iter().map(line)).collect();
            let signature = "replicas of a region have other rows at the same entry".to_string();
            return Err(Violation { oracle: NAME, signature, evidence, item: None });
        }
    }
    Ok(())
}

impl ReplicaOracle {
    /// The region goes on with another history.
    pub(crate) fn forget(&mut self, region: RegionId) {
        self.regions.insert(region, Region { is_forgotten: true, ..Region::default() });
    }

    /// The violation for two replicas with different replicated metadata at the same entry. A run from stored data gets
    /// only this one. Any other run has failed earlier, in `stored`, which names the fields.
    pub(crate) fn other_side(region: RegionId, one: &ReplicaStatus, other: &ReplicaStatus) -> Violation {
        let a = format!("{} on {}", one.replica, one.node);
        let b = format!("{} on {}", other.replica, other.node);
        let differs = format!("the replicas {a} and {b} have different checksums of their metadata");
        let at =
            format!("region {region}, entry {}", one.applied.map_or("none".to_string(), |entry| entry.to_string()));
        let signature = OTHER_SIDE.to_string();
        Violation { oracle: NAME, signature, evidence: vec![at, differs], item: None }
    }
}

impl Oracle for ReplicaOracle {
    fn name(&self) -> &'static str {
        NAME
    }

    fn on_event(&mut self, _: &Context<'_>, event: &Event) -> Result<(), Violation> {
        if let Event::ReplicaOpened { region, flushed: Some(flushed), flushed_sequence, .. } = event {
            self.regions.entry(*region).or_default().opened.insert(flushed.index, *flushed_sequence);
        }
        let Event::Applied { region: id, replica, log_id, command, outcome, sequence, digest, .. } = event else {
            return Ok(());
        };
        let region = self.regions.entry(*id).or_default();
        let now = Applied {
            log_id: *log_id,
            command: crc32fast::hash(command),
            outcome: outcome.clone(),
            sequence: *sequence,
            digest: *digest,
            by: *replica,
        };
        if let Some(first) = region.applied.get(&log_id.index) {
            return self.checks.report(NAME, same(*id, first, &now, command));
        }

        // This replica is the first to apply the entry.
        let opened = region.opened.range(..log_id.index).next_back().map(|(index, at)| (index, *at));
        let heard = region.applied.range(..log_id.index).next_back().map(|(index, at)| (index, at.sequence));
        // At the same index, the applied entry wins.
        let before = opened.into_iter().chain(heard).max_by_key(|(index, _)| *index);
        let first = if region.is_forgotten { *sequence } else { Sequence(0) };
        let before = before.map_or(first, |(_, sequence)| sequence);
        region.applied.insert(log_id.index, now);
        if *id == RegionId::META {
            return self.checks.report(NAME, Ok(()));
        }
        let checked = follows(*id, *log_id, before, *sequence, command, outcome)
            .and_then(|()| once(*id, region, *log_id, command, outcome, before < *sequence));
        self.checks.report(NAME, checked)
    }

    fn on_notice(&mut self, _: &Context<'_>, notice: Notice<'_>) -> Result<(), Violation> {
        if let Notice::Reborn(region) = notice {
            self.regions.remove(&region);
        }
        if let Notice::EntriesLost(rewind) = notice
            && let Some(region) = self.regions.get_mut(&rewind.region)
        {
            region.applied.split_off(&rewind.first);
            region.opened.split_off(&rewind.first);
            region.requests.retain(|_, entry| entry.index < rewind.first);
        }
        Ok(())
    }

    fn evaluations(&self) -> u64 {
        self.checks.ran(NAME)
    }

    fn checks(&self, _: &MetaState, _: &Model) -> Checks {
        self.checks.clone()
    }
}

fn same(id: RegionId, first: &Applied, now: &Applied, command: &Bytes) -> Result<(), Violation> {
    let equal = Applied { by: first.by, ..now.clone() } == *first;
    if equal {
        return Ok(());
    }
    let is_write = id != RegionId::META && matches!(Command::decode(command), Ok(Command::Write { .. }));
    let line = |applied: &Applied| {
        let answer = match decode_outcome(&applied.outcome).ok().filter(|_| is_write) {
            Some(answer) => format!(", answered {}", counted(answer.rows, "row")),
            None => String::new(),
        };
        format!("replica {} applied entry {}{answer} and is at {}", applied.by, applied.log_id, applied.sequence)
    };
    let parts = [
        ("the entry's term", first.log_id != now.log_id),
        ("the command", first.command != now.command),
        ("the answer", first.outcome != now.outcome),
        ("the sequence", first.sequence != now.sequence),
        ("the digest of the state", first.digest != now.digest),
    ];
    let differing = list(parts.into_iter().filter(|(_, differs)| *differs).map(|(part, _)| part));
    let again = if first.by == now.by { ", before and after a restart" } else { "" };
    let evidence = vec![format!("region {id}{again}"), line(first), line(now), format!("they differ in: {differing}")];
    fail(NAME, "replicas differ at the same entry", evidence)
}

/// Checks that the entry leaves the sequence at `before`, or raises it by the number of rows that it wrote.
fn follows(
    id: RegionId,
    log_id: LogId,
    before: Sequence,
    sequence: Sequence,
    command: &Bytes,
    outcome: &Bytes,
) -> Result<(), Violation> {
    let rows = match (Command::decode(command), decode_outcome(outcome)) {
        // A batch may write any number of rows to a view.
        (Ok(Command::Absorb(_) | Command::Settle { .. } | Command::View { change: ViewChange::Begin, .. }), _) => {
            return Ok(());
        }
        // These take one sequence, after the rows that they remove.
        (Ok(Command::Truncate { .. } | Command::Expire { .. }), Ok(_)) => 1,
        // So does the end of a split in its parent.
        (Ok(Command::Alter { schema, .. }), Ok(_)) => u64::from(schema.split_regions().is_some()),
        (Ok(Command::Split { change, .. }), Ok(_)) => u64::from(matches!(*change, SplitChange::Follow { .. })),
        // The rows of a sink's entry are its marks and claims.
        (Ok(Command::Write { .. } | Command::Feed(_) | Command::Output(_)) | Err(_), Ok(answer)) => answer.rows,
        _ => 0,
    };
    if sequence == before || sequence.0 == before.0 + rows {
        return Ok(());
    }
    let after = format!("region {id}: entry {log_id} wrote {rows} rows and left the region at {sequence}");
    let before = format!("the entry before it left the region at {before}");
    fail(NAME, "an entry gives its rows other sequences than the next ones", [after, before])
}

fn once(
    id: RegionId,
    region: &mut Region,
    log_id: LogId,
    command: &Bytes,
    outcome: &Bytes,
    changed: bool,
) -> Result<(), Violation> {
    let Ok(Command::Write { write, .. }) = Command::decode(command) else { return Ok(()) };
    let (Some(request), true, true) = (write.request, changed, decode_outcome(outcome).is_ok()) else { return Ok(()) };
    let Some(before) = region.requests.insert(request, log_id) else { return Ok(()) };
    let RequestId { session, statement, part } = request;
    let write = format!("region {id}: write {part} of statement {statement} of session {session}");
    let twice = format!("it changed rows in entry {before} and again in entry {log_id}");
    fail(NAME, "a request was applied twice", [write, twice])
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use engine::protocol::region::{WriteAnswer, WriteRequest};
    use engine::region::command::encode_outcome;
    use engine::types::{Incarnation, NodeId, SessionId, TableId};

    use super::*;

    fn applied(replica: u64, index: u64, statement: u64, sequence: u64, digest: u64) -> Event {
        let request = RequestId { session: SessionId(1), statement, part: 0 };
        let write = WriteRequest {
            schema_version: 1,
            rows: Bytes::new(),
            ops: Bytes::new(),
            expected: vec![],
            request: Some(request),
            acknowledged: 0,
            file: None,
        };
        let answer = WriteAnswer { rows: 1, sequence: Sequence(sequence) };
        Event::Applied {
            region: RegionId::new(TableId(1), 0),
            replica: ReplicaId(replica),
            incarnation: Incarnation(1),
            log_id: LogId { term: 1, index },
            command: Command::Write { write, sessions: 9, files: 9 }.encode(),
            outcome: encode_outcome(&Ok(answer)),
            sequence: Sequence(sequence),
            digest,
        }
    }

    fn hear(oracle: &mut ReplicaOracle, event: &Event) -> Result<(), String> {
        oracle
            .on_event(&Context::alone(Duration::ZERO, NodeId(1), &Model::default()), event)
            .map_err(|violation| violation.signature)
    }

    #[test]
    fn replicas_that_differ_are_seen() {
        let mut oracle = ReplicaOracle::default();
        hear(&mut oracle, &applied(1, 1, 1, 1, 5)).unwrap();
        hear(&mut oracle, &applied(2, 1, 1, 1, 5)).unwrap();
        assert_eq!(hear(&mut oracle, &applied(3, 1, 1, 1, 6)).unwrap_err(), "replicas differ at the same entry");
        assert_eq!(oracle.evaluations(), 3);
    }

    #[test]
    fn other_rows_at_the_same_entry_are_seen() {
        let row = |region: &str, replica: &str, checksum: &str, error: &str| {
            let node = if replica == "5" { "2" } else { "1" };
            [region, replica, node, "7", "9", "2", checksum, error].map(str::to_string).to_vec()
        };
        let same = [row("1/0", "4", "aa", "NULL"), row("1/0", "5", "aa", "NULL"), row("1/1", "6", "bb", "NULL")];
        let (none, one) = (|_: &str| false, |node: &str| node == "2");
        judge_checksums("t", &same, none).unwrap();
        let away =
            [row("1/0", "4", "aa", "NULL"), row("1/0", "5", "NULL", "it is away"), row("1/0", "6", "aa", "NULL")];
        assert_eq!(judge_checksums("t", &away, none).unwrap_err().signature, SILENT);
        judge_checksums("t", &away, one).unwrap();
        let other = [row("1/0", "4", "aa", "NULL"), row("1/0", "5", "ab", "NULL")];
        let violation = judge_checksums("t", &other, one).unwrap_err();
        assert_eq!(violation.signature, "replicas of a region have other rows at the same entry");
        assert_eq!(violation.evidence.len(), 3);
    }

    #[test]
    fn a_request_that_changes_rows_twice_is_seen() {
        let mut oracle = ReplicaOracle::default();
        hear(&mut oracle, &applied(1, 1, 1, 1, 5)).unwrap();
        hear(&mut oracle, &applied(1, 2, 1, 1, 6)).unwrap();
        assert_eq!(hear(&mut oracle, &applied(1, 3, 1, 2, 7)).unwrap_err(), "a request was applied twice");
    }

    #[test]
    fn a_sequence_that_goes_back_or_leaves_a_hole_is_seen() {
        for wrong in [0, 3] {
            let mut oracle = ReplicaOracle::default();
            hear(&mut oracle, &applied(1, 1, 1, 1, 5)).unwrap();
            let err = hear(&mut oracle, &applied(1, 2, 2, wrong, 6)).unwrap_err();
            assert_eq!(err, "an entry gives its rows other sequences than the next ones");
        }
    }
}
