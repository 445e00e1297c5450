//! `seedbed backup`
//!
//! 1. It reads the catalog, and pins every region of every table. It then takes a cut, which the pins keep readable.
//! 2. It asks each region for its offsets and ingested files at the cut.
//! 3. It reads each region at the cut, page by page, into a file.
//! 4. It releases the pins, also after an error or a signal.
//! 5. It writes the manifest.
//!
//! So a backup is one moment, with every write that was acknowledged before it began. If a table is altered or dropped
//! before it is read, the backup starts again. So it does if a region no longer knows the answer of step 2.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use arrow::datatypes::Schema as ArrowSchema;
use engine::catalog::{RegionDef, TableDef, columns};
use engine::error::{Error, Invalid, Result};
use engine::frontend::Frontend;
use engine::protocol::intake::{BACKUP_PIN, Intake};
use engine::protocol::meta::{MetaAnswer, MetaRequest};
use engine::protocol::region::ScanRequest;
use engine::protocol::{RegionRequest, Request, Response};
use engine::sql::quote_name;
use engine::types::{RegionId, Sequence, decode_batch};
use futures::future::join_all;
use futures::{StreamExt, TryStreamExt, stream};

use super::intake::{Ingested, Topic};
use super::manifest::{FORMAT, Manifest, RowsFile, Table};
use super::rows::Writer;
use super::{catalog, definitions};
use crate::client::{Client, unexpected_answer};
use crate::console::{self, count};
use crate::signals::Stop;
use crate::{certs, files};

const ATTEMPTS: usize = 3;

/// Regions that are pinned at the same time.
const PINNING: usize = 64;

pub async fn save(client: &Client, folder: &Path, within: Duration) -> Result<()> {
    client.check_reachable().await?;
    let (frontend, stop) = (client.frontend(), Stop::at_signal()?);
    let users = definitions::users(&*frontend.users(within).await?);
    files::make_private_folder(folder)?;
    if let Some(name) = files::names(folder)?.first() {
        let message = format!("{} holds {name:?}; a backup needs an empty folder", folder.display());
        return Err(Error::invalid(Invalid::Option, message));
    }
    let mut attempt = 1;
    let mut manifest = loop {
        let (started, catalog) = (certs::now(), catalog(&frontend, within).await?);
        let pin = format!("{BACKUP_PIN}{}_{}", started.as_millis(), std::process::id());
        let copy = Backup { client, frontend: &frontend, catalog, folder, pin, within };
        let copied = tokio::select! {
            biased;
            () = stop.requested() => Err(Error::invalid(Invalid::Request, "the backup was interrupted")),
            copied = copy.run(started) => copied,
        };
        copy.unpin().await;
        if copied.is_err() {
            copy.remove_files();
        }
        match copied {
            Err(Error::SchemaChanged { .. } | Error::RegionNotFound { .. }) if attempt < ATTEMPTS => {
                console::note("a table was altered or dropped; the backup starts again");
                attempt += 1;
            }
            Err(Error::TooOld { .. }) if attempt < ATTEMPTS => {
                console::note("a table was truncated, or a replica has restarted; the backup starts again");
                attempt += 1;
            }
            Err(Error::SchemaChanged { .. } | Error::RegionNotFound { .. }) => {
                return Err(Error::Busy { what: format!("tables were altered or dropped during {ATTEMPTS} attempts") });
            }
            copied => break copied?,
        }
    };
    manifest.users = users;
    manifest.write(folder)?;
    console::print(format!("saved {} in {}\n", manifest.summary(), folder.display()))
}

/// One attempt.
struct Backup<'a> {
    client: &'a Client,
    frontend: &'a Frontend,
    catalog: Vec<TableDef>,
    folder: &'a Path,
    pin: String,
    within: Duration,
}

impl Backup<'_> {
    async fn run(&self, started: Duration) -> Result<Manifest> {
        let regions = self.tables().flat_map(|table| table.regions.iter().map(move |region| self.pin(table, region)));
        stream::iter(regions).buffer_unordered(PINNING).try_collect::<()>().await?;
        let moment = self.frontend.moment_of(&Vec::from_iter(self.tables()), self.within).await?;
        let regions =
            self.tables().flat_map(|table| &table.regions).map(|region| self.intake(region, moment[&region.id]));
        let mut intakes: BTreeMap<RegionId, Intake> =
            stream::iter(regions).buffer_unordered(PINNING).try_collect().await?;

        let MetaAnswer::Cluster(status) = self.frontend.ask_meta(MetaRequest::Cluster, self.within).await? else {
            return Err(unexpected_answer());
        };
        let cluster = definitions::Cluster { nodes: self.client.node_count(), following: status.following };
        let mut tables = Vec::new();
        for table in self.tables() {
            let source = table.schema.source();
            let mut files = Vec::new();
            for region in &table.regions {
                let mut file = self.copy(table, region, moment[&region.id]).await?;
                let intake = intakes.remove(&region.id).expect("each region was asked");
                match source {
                    Some(_) => file.topic = Some(Topic::of(&intake)),
                    None => file.ingested = intake.files.into_iter().map(Ingested::of).collect(),
                }
                files.push(file);
            }
            let rows: u64 = files.iter().map(|file| file.rows).sum();
            console::print(format!("{}: {}\n", table.name, count(rows, "row")))?;
            let is_paused = source.is_some_and(|source| source.is_paused);
            tables.push(Table { definition: definitions::relation(table, &cluster), files, is_paused });
        }

        let started_at = chrono::DateTime::from_timestamp(started.as_secs().try_into().unwrap_or(0), 0);
        Ok(Manifest {
            format: FORMAT,
            cluster: self.client.cluster().to_owned(),
            started_at: format!("{:?}", started_at.unwrap_or_default()),
            tables,
            views: definitions::views(&self.catalog, &cluster)?,
            sinks: definitions::sinks(&self.catalog, &cluster),
            indexes: self.catalog.iter().flat_map(definitions::indexes).collect(),
            users: Vec::new(),
        })
    }

    fn tables(&self) -> impl Iterator<Item = &TableDef> {
        self.catalog.iter().filter(|table| table.view.is_none())
    }

    async fn ask(&self, region: &RegionDef, request: Request) -> Result<Response> {
        self.frontend.ask_leader(region, &request, self.within).await
    }

    async fn pin(&self, table: &TableDef, region: &RegionDef) -> Result<()> {
        self.ask(region, RegionRequest::Pin { name: self.pin.clone() }.to(region.id)).await?;
        if table.regions.first() != Some(region) {
            return Ok(());
        }
        let Response::Pins(pins) = self.ask(region, RegionRequest::Pins.to(region.id)).await? else {
            return Err(unexpected_answer());
        };
        for other in pins.iter().filter(|pin| pin.name.starts_with(BACKUP_PIN) && pin.name != self.pin) {
            console::warn(format!(
                "another backup runs, or was killed. If it was killed, run {}",
                unpin(table, &other.name)
            ));
        }
        Ok(())
    }

    async fn intake(&self, region: &RegionDef, upto: Sequence) -> Result<(RegionId, Intake)> {
        match self.ask(region, RegionRequest::Intake { upto: Some(upto) }.to(region.id)).await? {
            Response::Intake(intake) => Ok((region.id, *intake)),
            _ => Err(unexpected_answer()),
        }
    }

    async fn copy(&self, table: &TableDef, region: &RegionDef, upto: Sequence) -> Result<RowsFile> {
        let all = table.schema.to_arrow();
        let fields: Vec<_> = all.fields().iter().filter(|field| !columns::is_hidden(field.name())).cloned().collect();
        let schema = Arc::new(ArrowSchema::new(fields));
        let mut file = Writer::create(self.folder, file_name(table, region), schema.clone())?;
        let mut scan = ScanRequest {
            schema_version: table.schema.version,
            columns: definitions::visible(&table.schema).map(String::from).collect(),
            upto: Some(upto),
            ..ScanRequest::default()
        };
        loop {
            let Response::Scan(page) =
                self.ask(region, RegionRequest::Scan { scan: scan.clone() }.to(region.id)).await?
            else {
                return Err(unexpected_answer());
            };
            for bytes in &page.batches {
                let batch = decode_batch(bytes, &schema);
                file.write(
                    &batch.map_err(|err| Error::invalid(Invalid::Mismatch, format!("table {}: {err}", table.name)))?,
                )?;
            }
            if page.next.is_none() {
                return file.finish();
            }
            (scan.after, scan.order) = (page.next, page.order);
        }
    }

    async fn unpin(&self) {
        let of_table = async |table: &TableDef| {
            let request = |region: &RegionDef| RegionRequest::Unpin { name: self.pin.clone() }.to(region.id);
            let answers = join_all(table.regions.iter().map(|region| self.ask(region, request(region)))).await;
            let mut errors = answers.into_iter().filter_map(Result::err);
            if let Some(err) = errors.find(|err| !matches!(err, Error::RegionNotFound { .. })) {
                console::warn(format!("a pin may be left ({err}); run {}", unpin(table, &self.pin)));
            }
        };
        join_all(self.tables().map(of_table)).await;
    }

    /// Leaves the folder empty for the next attempt.
    fn remove_files(&self) {
        for table in self.tables() {
            for region in &table.regions {
                let _ = files::remove(&self.folder.join(file_name(table, region)));
            }
        }
    }
}

/// The table's id makes the name unique, and its name makes it readable.
fn file_name(table: &TableDef, region: &RegionDef) -> String {
    let plain: String = table.name.chars().take(40).map(|c| if c.is_ascii_alphanumeric() { c } else { '_' }).collect();
    format!("{plain}-{}-{}.parquet", table.id.0, region.id.number())
}

fn unpin(table: &TableDef, pin: &str) -> String {
    format!("ADMIN UNPIN TABLE {} AS {}", quote_name(&table.name), quote_name(pin))
}
