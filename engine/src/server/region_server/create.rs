//! Creates and drops replicas. Both operations are idempotent, and both finish even if their caller stops waiting.

use std::sync::Arc;

use tokio::sync::MutexGuard as AsyncMutexGuard;

use super::lifecycle::Lifecycle;
use super::open::Opened;
use super::{REPLICAS, RegionServer, State, folder, to_its_end};
use crate::catalog::TableDef;
use crate::disk::remove_tree;
use crate::error::{Error, Invalid, Result};
use crate::event::Event;
use crate::protocol::trash::Label;
use crate::server::identity::store_dropped;
use crate::server::meta_replica::MetaReplica;
use crate::types::{RegionId, ReplicaId};

impl RegionServer {
    /// Creates a replica. Succeeds if it exists, and fails if it was dropped.
    pub(crate) async fn create_replica(
        self: &Arc<Self>,
        region: RegionId,
        replica: ReplicaId,
        table: &TableDef,
    ) -> Result<()> {
        let (store, table) = (self.clone(), table.clone());
        to_its_end(async move { store.make_replica(region, replica, &table).await }).await
    }

    async fn make_replica(self: &Arc<Self>, region: RegionId, replica: ReplicaId, table: &TableDef) -> Result<()> {
        let _changing = self.changing.lock().await;
        if *self.closing.borrow() {
            return Err(Error::Stopped);
        }
        let state = self.replicas().get(replica).cloned();
        if let Some(Lifecycle::Dropped) = state {
            let message =
                format!("replica {replica} of region {region} was dropped from this node and cannot be created again");
            return Err(Error::invalid(Invalid::Request, message));
        }
        if replica < self.identity.first {
            let what = format!(
                "replica {replica} of region {region} was lost with this node's previous store: meta will replace it"
            );
            return Err(Error::Busy { what });
        }
        if let Some(Lifecycle::Open(hosted)) = &state {
            let same = match &hosted.state {
                State::Region(here) => here.is_made_for(region, table),
                State::Meta(_) => region == RegionId::META,
            };
            return if same { Ok(()) } else { Err(other_definition(region, replica)) };
        }
        if let Some(Lifecycle::Recovering { .. }) = state {
            return Err(Error::Busy { what: format!("replica {replica} of region {region} is being reopened") });
        }
        if let Some(Lifecycle::Lost { .. }) = state {
            let what = format!("replica {replica} of region {region} is damaged beyond repair: meta will replace it");
            return Err(Error::Busy { what });
        }
        let opened = if region == RegionId::META {
            let made = MetaReplica::create(self.engine.clone(), self.spec(replica))
                .await
                .map_err(|err| self.mark_lost_if_damaged(replica, err))?;
            self.host(replica, region, State::Meta(made)).await?
        } else {
            // This finds the files of a closed replica, which must belong to this region.
            let made = self.engine.create(self.spec(replica), region, table).await;
            let made = made.map_err(|err| self.mark_lost_if_damaged(replica, err))?;
            if !made.is_made_for(region, table) {
                made.close().await;
                return Err(other_definition(region, replica));
            }
            self.host_region(replica, made).await?
        };
        if let Opened::NeedsRepair(need) = opened {
            self.give_to_supervisor(replica, &need.damage);
            return Err(need.damage);
        }
        self.context.events.emit(|| Event::ReplicaCreated { region, replica });
        Ok(())
    }

    /// Takes the lock `changing`. Fails if the replica was dropped.
    pub(in crate::server) async fn refuse_dropped(&self, id: ReplicaId) -> Result<AsyncMutexGuard<'_, ()>> {
        let changing = self.changing.lock().await;
        if self.replicas().is_dropped(id) { Err(Error::Stopped) } else { Ok(changing) }
    }

    /// Drops a replica: stores its tombstone, stops it, discards its log, and removes its files. Succeeds if it does
    /// not exist.
    pub(crate) async fn drop_replica(self: &Arc<Self>, region: RegionId, replica: ReplicaId) -> Result<()> {
        let store = self.clone();
        to_its_end(async move { store.unmake_replica(region, replica, None).await }).await
    }

    /// With a `label`, the replica goes to the trash.
    pub(super) async fn unmake_replica(
        &self,
        region: RegionId,
        replica: ReplicaId,
        label: Option<Label>,
    ) -> Result<()> {
        let _changing = self.changing.lock().await;
        let is_aside = label.is_some();
        match label {
            Some(label) => Box::pin(self.write_label(replica, label)).await?,
            // What an error leaves in the trash goes when its time is over.
            None => _ = self.trash.delete(replica).await,
        }
        let mut dropped = self.replicas().dropped();
        if dropped.insert(replica) {
            store_dropped(self.context.disk.as_ref(), &dropped).await?;
        }
        let hosted = self.replicas().mark_dropped(replica);
        if let Some(hosted) = hosted {
            hosted.close().await;
        } else if *self.closing.borrow() {
            // The closing store has taken the replica, which may still write. The next store completes the drop.
            return Err(Error::Stopped);
        }
        let is_kept = is_aside && self.is_going_aside(replica).await?;
        self.finish_drop(replica, Some(region), is_kept).await
    }

    pub(super) async fn finish_drop(&self, replica: ReplicaId, region: Option<RegionId>, is_kept: bool) -> Result<()> {
        let told = region.unwrap_or_default();
        if is_kept {
            Box::pin(self.save_entries(replica)).await?;
        }
        self.forget_log(replica, told).await?;
        if is_kept {
            Box::pin(self.move_files(replica)).await?;
        }

        let folder = folder(replica);
        let removed = remove_tree(self.context.disk.as_ref(), &folder).await;
        if is_kept {
            self.trash.take_stock().await;
        }
        if removed.map_err(|err| Error::io(&err, format!("remove {folder}")))? {
            self.context.disk.sync_dir(REPLICAS).await.map_err(|err| Error::io(&err, format!("sync {REPLICAS}")))?;
            self.context.events.emit(|| Event::ReplicaDropped { region: told, replica });
        }
        Ok(())
    }

    /// Marks the replica's records in the log as obsolete.
    pub(super) async fn forget_log(&self, replica: ReplicaId, region: RegionId) -> Result<()> {
        if self.log.replicas().contains(&replica) {
            self.context.events.emit(|| Event::ReplicaDropping { region, replica });
            self.log.replica(replica).forget().await?;
        }
        Ok(())
    }
}

fn other_definition(region: RegionId, replica: ReplicaId) -> Error {
    let message =
        format!("replica {replica} already exists, and its definition differs from the one for region {region}");
    Error::invalid(Invalid::Mismatch, message)
}
