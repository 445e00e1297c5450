//! Follows legs through a split, and checks its copy and the rules of `engine::region::fill::handover`.
//!
//! # Invariants
//!
//! * The sibling at C has exactly the rows that its parent had for it at S.
//! * A leg that had begun passes S only after its region has logged that all destinations have S.
//! * The sibling's leg sends nothing before that.
//! * A destination knows the sibling before it takes the parent's changes after S.
//!
//! The oracle `views` finds a moved row that is sent again.

use engine::meta::MetaState;
use engine::protocol::region::Absorb;
use engine::types::{FeederLeg, LegId, RegionId, Sequence, TableId};

use super::text::At;
use super::{FillOracle, Filled, Leg, NAME};
use crate::facts::Model;
use crate::facts::rows::split::{Shed, Step};
use crate::oracle::checks::{Checked, HELD};
use crate::oracle::evidence::{pairs, rows_diff};
use crate::oracle::{Violation, excuse, fail};

/// The leg that copies the rows of `table`, until its split is committed or aborted.
pub(crate) fn copy_of(meta: &MetaState, table: TableId) -> Option<LegId> {
    meta.running_split(table).map(|(procedure, _)| LegId::of_copy(table, procedure.id))
}

/// The first split of `region` that a leg at `done` has not reached.
pub(super) fn next_split(at: &At<'_>, done: Option<Sequence>) -> Option<Shed> {
    let steps = at.model.region(at.region)?.splits.steps.range(..at.log_id.index);
    let mut sheds = steps.filter_map(|(_, step)| if let Step::End { shed, .. } = step { *shed } else { None });
    sheds.find(|shed| done.is_some_and(|done| done < shed.after))
}

impl FillOracle {
    /// Whether each sibling of the split had the right rows. None: no sibling was compared.
    pub(crate) fn was_copy_right(&self, copy: LegId) -> Option<bool> {
        self.copies.get(&copy).copied()
    }

    /// Whether `sibling` has inherited the leg, and the leg's view has all rows that moved to it.
    pub(crate) fn is_handed_over(&self, model: &Model, leg: LegId, sibling: RegionId) -> bool {
        let Some((birth, shed)) = model.birth(sibling).zip(model.shed_to(sibling)) else { return false };
        model.is_heir(leg, sibling)
            && self.done(leg, birth.parent) >= Some(shed.after)
            && !self.awaits_parent(model, leg, birth.parent)
    }

    /// Whether the leg of `feeder` may not send yet.
    pub(crate) fn awaits_parent(&self, model: &Model, leg: LegId, feeder: RegionId) -> bool {
        model.is_heir(leg, feeder) && !self.is_handed_over(model, leg, feeder)
    }

    /// Converts the sequence up to which a view has read `feeder` to the one whose rows count for that region. At the
    /// handover, the moved rows stop counting for the parent, and count for the sibling.
    pub(super) fn counted(
        &self,
        model: &Model,
        leg: LegId,
        feeder: RegionId,
        read: Option<Sequence>,
    ) -> Option<Sequence> {
        let Some(region) = model.region(feeder) else { return read };
        if self.awaits_parent(model, leg, feeder) {
            return None;
        }
        let read = read.max(region.copied_until().filter(|_| model.is_heir(leg, feeder)))?;
        let has_moved = |shed: &Shed| shed.after == read && self.is_handed_over(model, leg, shed.sibling);
        Some(Sequence(read.0 + u64::from(region.splits.sheds.iter().any(has_moved))))
    }

    /// Applies the step of a split that the entry has taken, if any.
    pub(super) fn follow_split(&mut self, at: &At<'_>) -> Result<(), Violation> {
        let Some(rows) = at.model.region(at.region) else { return Ok(()) };
        let region = self.regions.entry(at.region).or_default();
        match rows.splits.steps.get(&at.log_id.index) {
            None => {}
            Some(Step::Adopt(copy)) => region.filled = Some(Filled { copy: Some(copy.leg), ..Filled::default() }),
            Some(Step::Copy(copy)) => _ = region.legs.entry(*copy).or_default(),
            Some(Step::End { opens, shed }) => {
                region.legs.retain(|leg, _| leg.view != at.region.table());
                if let Some(birth) = rows.splits.birth.as_ref().filter(|_| *opens) {
                    region.filled = None;
                    for (leg, has_begun) in birth.legs.iter().filter(|(leg, _)| !region.ended.contains(&leg.view)) {
                        let done = birth.opened.filter(|_| *has_begun);
                        region.legs.insert(*leg, Leg { done, ..Leg::default() });
                        region.done.extend(done.map(|done| (*leg, done)));
                    }
                }
                if let Some(shed) = shed {
                    let checked = self.check_copy(at, *shed);
                    return self.checks.conclude(NAME, checked);
                }
            }
        }
        Ok(())
    }

    fn check_copy(&mut self, at: &At<'_>, shed: Shed) -> Checked {
        if let Some(skip) = excuse::rewound_split(&self.rewound, at.region.table()) {
            return Ok(Some(skip));
        }
        let sibling = at.model.region(shed.sibling).zip(at.model.birth(shed.sibling));
        let Some((parent, (sibling, birth))) = at.model.region(at.region).zip(sibling) else {
            return fail(NAME, "a region sheds rows that no sibling has", [at.to_string()]);
        };

        let (expected, upto) = (parent.moved_rows(shed), sibling.copied_until().unwrap_or_default());
        let found = Vec::from_iter(sibling.visible(upto).map(|(key, _, row)| (key.clone(), row)));
        *self.copies.entry(birth.copy).or_insert(true) &= expected == found;
        if expected == found {
            return HELD;
        }
        let what = format!("{at}: it had these rows at {}, and {} has them at {upto}", shed.after, shed.sibling);
        let diff = rows_diff(parent.newest(), pairs(&expected), pairs(&found));
        fail(NAME, "a sibling has other rows than its parent sheds", [vec![what], diff].concat())
    }

    /// Checks a batch that the region of a view has stored.
    pub(super) fn check_handover(&self, at: &At<'_>, batch: &Absorb) -> Checked {
        let FeederLeg { leg: number, feeder } = batch.source;
        let leg = LegId { view: at.region.table(), leg: number };
        let wrong = |signature: &str, what: String| fail(NAME, signature, [at.batch(batch), vec![what]].concat());
        if self.awaits_parent(at.model, leg, feeder) {
            let what = format!("the parent of {feeder} has not logged that the view has reached the split");
            return wrong("a sibling sends changes before its view has the rows that it took over", what);
        }

        let since = batch.from.done.max(self.done(leg, feeder));
        let sheds = at.model.region(feeder).into_iter().flat_map(|rows| &rows.splits.sheds);
        let passes =
            |shed: &&Shed| since.is_some_and(|since| since <= shed.after) && batch.to.upto() > Some(shed.after);
        for Shed { after, sibling, .. } in sheds.filter(passes) {
            if self.done(leg, feeder) < Some(*after) {
                return wrong(PASSES_A_SPLIT, format!("{feeder} was split after {after}"));
            }
            let filled = self.regions.get(&at.region).and_then(|region| region.filled.as_ref());
            if filled.is_some_and(|filled| !filled.sources.contains_key(&FeederLeg { leg: number, feeder: *sibling })) {
                return wrong(
                    "a view passes a split without knowing the sibling",
                    format!("nothing has fenced it for {sibling}"),
                );
            }
        }
        HELD
    }
}

pub(super) const PASSES_A_SPLIT: &str = "a leg passes a split before its region has logged that it has reached it";
