//! Reads the replicas of a suspended node, as a debugger would.
//!
//! An inspection asks no leader, waits for nothing that the node does, and emits no event. It sees what each replica
//! has applied, which may be less than what is committed.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;

use super::node::Shared;
use super::region_server::{RegionServer, State};
use crate::catalog::TableDef;
use crate::disk::Disk;
use crate::error::{Error, Invalid, Result};
use crate::protocol::source::Ends;
use crate::protocol::{RegionRequest, Request, Response};
use crate::region::Region;
use crate::types::RegionId;

/// The open replicas of a node. See [`Node::inspector`](super::Node::inspector).
pub struct Inspector {
    pub(super) store: Arc<RegionServer>,
    pub(super) disk: Arc<dyn Disk>,
    pub(super) node: Arc<Shared>,
}

impl Inspector {
    /// Each open region, with its table as of its last applied entry.
    pub fn tables(&self) -> Vec<(RegionId, Arc<TableDef>)> {
        self.store.table_regions().iter().map(|region| (region.region(), region.applied_table())).collect()
    }

    /// Answers a request that only reads. A scan also reads a view that is filling or has failed, and uses no index.
    pub fn answer(&self, request: Request) -> BoxFuture<'_, Result<Response>> {
        // Without the box, the caller's crate would compile the scan again.
        Box::pin(self.read(request))
    }

    async fn read(&self, request: Request) -> Result<Response> {
        let message = format!("a suspended node cannot answer this {} request", request.name());
        let unsupported = Error::invalid(Invalid::Unsupported, message);
        Ok(match request {
            Request::Region { region, request } => match request {
                RegionRequest::Scan { scan } => {
                    Response::Scan(self.region(region)?.inspect(scan, self.disk.as_ref()).await?)
                }
                RegionRequest::Moment => Response::Moment(self.region(region)?.moment()),
                RegionRequest::Legs { .. } => Response::Legs(self.region(region)?.leg_status()),
                RegionRequest::Positions => Response::Positions(self.region(region)?.fill_status()),
                RegionRequest::Indexes => Response::Indexes(self.region(region)?.index_status()),
                RegionRequest::Pins => Response::Pins(self.region(region)?.pins()),
                RegionRequest::Progress { .. } => {
                    let region = self.region(region)?;
                    let (status, tracks) = self.node.sources().progress(&region, Ends::None, Duration::ZERO).await;
                    Response::Progress(status, tracks)
                }
                _ => return Err(unsupported),
            },
            Request::Status { region } => Response::Status(self.store.status(region)?),
            Request::Metrics => Response::Metrics(self.node.samples(true)),
            Request::Files => Response::Files(self.store.files()),
            Request::Meta(request) => match &self.store.of_region(RegionId::META)?.state {
                State::Meta(meta) => Response::Meta(meta.inspect(&request).ok_or(unsupported)?),
                State::Region(_) => return Err(unsupported),
            },
            _ => return Err(unsupported),
        })
    }

    fn region(&self, id: RegionId) -> Result<Arc<Region>> {
        match &self.store.of_region(id)?.state {
            State::Region(region) => Ok(region.clone()),
            State::Meta(_) => Err(Error::RegionNotFound { region: id }),
        }
    }
}
