//! The roles of nodes and regions in what the cluster does now. Reports use them; no oracle does.

use engine::meta::view::ViewState;
use engine::meta::{Procedure, ProcedureState};
use engine::types::{NodeId, RegionId};

use super::State;
use super::relations::Relations;
use crate::oracle::FillOracle;
use crate::outcome::victim::VictimState;

/// The kind of the procedure that backfills an index.
const BACKFILL: &str = "create_index";

impl State {
    /// The states of the node that follow from what it leads.
    pub(crate) fn roles(&self, node: NodeId) -> Vec<VictimState> {
        let mut led = self.model.led_by(node);
        // The last leader of a dropped region is still known.
        led.retain(|region| !self.replicas_of(*region).is_empty());
        let leads_meta = led.contains(&RegionId::META);
        let roles = [
            (VictimState::Follower, led.is_empty()),
            (VictimState::Leader, led.iter().any(|region| *region != RegionId::META)),
            (VictimState::MetaLeader, leads_meta),
            (VictimState::InProcedure, leads_meta && self.meta.procedures().next().is_some()),
            (
                VictimState::SourceLeader,
                led.iter().any(|region| self.relations().is_source(&self.oracles.fills, *region)),
            ),
            (VictimState::ViewLeader, led.iter().any(|region| self.oracles.fills.is_filled(*region))),
            (VictimState::OpenWrites, self.has_writes_pending(node)),
        ];
        roles.into_iter().filter(|(_, holds)| *holds).map(|(role, _)| role).collect()
    }

    /// Whether a view or an index is being created or filled.
    pub(crate) fn is_filling(&self) -> bool {
        let fills = |procedure: &Procedure| {
            let is_of_view = procedure.subject.table().is_some_and(|table| table.view.is_some());
            let kind = procedure.kind();
            kind == BACKFILL || kind == "fill_view" || (is_of_view && kind.starts_with("create"))
        };
        self.meta.procedures().any(fills) || self.meta.views().any(|(_, view)| view.state == ViewState::Filling)
    }

    /// The regions whose leadership can move at a point, by their names in a scenario.
    ///
    /// That is the point's `own` region if it has one. Otherwise it is those that take part in a fill, or all outside
    /// of fills.
    pub(crate) fn movable_regions(&self, own: Option<RegionId>) -> Vec<String> {
        let is_filling = self.is_filling();
        let is_meant = |region: RegionId| match own {
            Some(own) => region == own,
            None => {
                !is_filling
                    || region == RegionId::META
                    || self.relations().is_source(&self.oracles.fills, region)
                    || self.oracles.fills.is_filled(region)
            }
        };
        let name = |region| self.model.region_name(region);
        let regions = self.model.leaders.regions();
        regions.filter(|region| is_meant(*region) && self.replicas_of(*region).len() > 1).filter_map(name).collect()
    }
}

impl Relations<'_> {
    /// Whether the region may be backfilling an index. It begins before meta knows that all regions have the index.
    pub(in crate::run) fn gets_an_index(self, region: RegionId) -> bool {
        let mut procedures = self.meta.procedures().filter(|procedure| procedure.subject.id() == region.table());
        procedures.any(|procedure| match &procedure.state {
            ProcedureState::Altering { schema, .. } => !schema.indexes().is_empty(),
            _ => procedure.kind() == BACKFILL,
        })
    }

    fn is_source(self, fills: &FillOracle, region: RegionId) -> bool {
        let indexes = |procedure: &Procedure| procedure.kind() == BACKFILL && procedure.subject.id() == region.table();
        fills.is_read(region) || self.meta.procedures().any(indexes)
    }
}
