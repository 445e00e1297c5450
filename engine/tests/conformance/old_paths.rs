//! Public items that moved or were renamed keep their former paths. A broken path fails to compile.

#[expect(unused_imports, reason = "the imports are the test")]
mod imports {
    use engine::meta::catalog::{
        CompareOp, CreateTable, IndexState, LegDef, PartitionExpr, PartitionRule, PlanVersion, RegionDef, TableDef,
        ViewDef, columns,
    };
    use engine::meta::request::{Control, MetaAnswer, MetaRequest, ProcedureStatus, ViewStatus};
    use engine::region::absorb::{Absorbed, FillState, Filled};
    use engine::region::leg::{Leg, LegPage, LegStep, Limit, next_epoch};
    use engine::region::request::{
        Absorb, Checksum, FileName, IndexCheck, IndexStatus, LegStatus, Lent, Moment, PinStatus, PositionStatus,
        ReplicaStatus, ScanAnswer, ScanRequest, SstStatus, Taken, ViewChange, WriteAnswer, WriteRequest,
    };
    use engine::region::side::{Ingested, Pin, Seen, Sessions, Side};
    use engine::region::{Mending, Want, Wanted};
    use engine::server::message::{Kind, ProcedureRef, RaftVerb, Replacement, Request, Response, SqlAnswer};
    use engine::server::router::{Remote, Router};
    use engine::server::rpc::{HEADER_BYTES, Handler, Lane, Peek, Peers, peek, serve};
    use engine::sql::{checked, checked_condition};
}

#[expect(dead_code, reason = "compiling it is the test")]
async fn former_methods(region: &engine::region::Region) {
    let _ = region.lend(None).await;
}

#[test]
fn former_paths_name_the_same_types() {
    use std::any::TypeId;

    use engine::{catalog, meta, protocol, region, rpc, server};

    assert_eq!(TypeId::of::<meta::catalog::TableDef>(), TypeId::of::<catalog::TableDef>());
    assert_eq!(TypeId::of::<server::message::Request>(), TypeId::of::<protocol::Request>());
    assert_eq!(TypeId::of::<server::router::Router>(), TypeId::of::<rpc::router::Router>());
    assert_eq!(TypeId::of::<region::leg::Leg>(), TypeId::of::<region::fill::progress::Leg>());
    assert_eq!(TypeId::of::<region::Mending>(), TypeId::of::<region::Repair>());
    assert_eq!(TypeId::of::<region::side::Sessions>(), TypeId::of::<region::sessions::Sessions>());
}
