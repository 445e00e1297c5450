//! `seedbed restore`
//!
//! It changes nothing until it has verified every file and found every name free. Then it creates the users, so that
//! no row is ever open to a stranger. It loads the tables and the sources, and creates the views, the indexes and the
//! sinks. It never drops or replaces anything.

use std::path::Path;
use std::time::Duration;

use engine::catalog::PlanVersion;
use engine::error::{Error, Invalid, Result};
use engine::frontend::{Frontend, Output};
use engine::protocol::meta::{MetaAnswer, MetaRequest};
use engine::sql::{self, Planner, SinkStatement, SinkVerb, Statement, quote_name};
use seedbed_io::runtime::sleep;

use super::load::Load;
use super::manifest::{Definition, Manifest, Table};
use super::{catalog, rows};
use crate::client::{Client, unexpected_answer};
use crate::console::{self, count};
use crate::sql::{Session, cells};

/// The settings of a restore.
pub struct Restore {
    /// The timeout of each request.
    pub within: Duration,
    /// Whether it waits for the fills. Those of views then run without their rate limits.
    pub waits: bool,
    pub has_users: bool,
    pub has_sources: bool,
    /// Whether the sources start without their rows and offsets.
    pub rereads_sources: bool,
}

impl Restore {
    pub async fn run(&self, client: &Client, folder: &Path) -> Result<()> {
        let mut manifest = Manifest::read(folder)?;
        manifest.files().try_for_each(|file| rows::verify(folder, file))?;
        check_statements(&manifest)?;
        if !self.has_sources {
            leave_out_sources(&mut manifest);
        }
        if self.rereads_sources {
            manifest.tables.iter_mut().filter(|table| is_source(table)).for_each(|source| source.files.clear());
        }
        client.check_reachable().await?;
        let frontend = client.frontend();
        let existing = catalog(&frontend, self.within).await?;
        if let Some(taken) = manifest.relations().find(|own| existing.iter().any(|table| table.name == own.name)) {
            let message =
                format!("{} already exists, so nothing was restored; drop it or use a new cluster", taken.name);
            return Err(Error::invalid(Invalid::DuplicateTable, message));
        }
        let run = Run { settings: self, client, frontend, folder };
        manifest.users = if self.has_users { run.create_users(manifest.users).await? } else { Vec::new() };
        for table in manifest.tables.iter().filter(|table| !reads_again(table)) {
            run.load(table).await.inspect_err(|_| {
                let name = &table.definition.name;
                console::note(format!("table {name} is incomplete. Drop the backup's tables before you restore again"));
            })?;
        }
        if manifest.format < 3 && !manifest.views.is_empty() {
            console::note("the views get PostgreSQL's values, as after a REFILL. The changelog lists the differences");
        }
        run.fill(&manifest).await?;
        let rest = if self.waits { "" } else { "; SHOW JOBS lists the fills that still run" };
        console::print(format!("restored {}{rest}\n", manifest.summary()))
    }
}

/// A manifest is text that users may edit. Each of its statements must be of the kind that its place says.
fn check_statements(manifest: &Manifest) -> Result<()> {
    let check = |kind: &str, name: &str, statement: &str| {
        let why = match sql::parse(statement) {
            Ok(parsed) if parsed.class().name.replace("SOURCE", "TABLE") == kind => return Ok(()),
            Ok(parsed) => format!("it is {}", parsed.class().name),
            Err(err) => err.to_string(),
        };
        Err(Error::invalid(Invalid::Syntax, format!("the backup's statement for {name} is not a valid {kind}: {why}")))
    };
    let tables = manifest.tables.iter().map(|table| ("CREATE TABLE", &table.definition));
    let views = manifest.views.iter().map(|view| ("CREATE MATERIALIZED VIEW", view));
    let sinks = manifest.sinks.iter().map(|sink| ("CREATE SINK", sink));
    for (kind, definition) in
        tables.chain(views).chain(sinks).chain(manifest.users.iter().map(|user| ("CREATE USER", user)))
    {
        check(kind, &definition.name, &definition.statement)?;
        definition.placed.iter().try_for_each(|placed| check(kind, &definition.name, &placed.statement))?;
    }
    manifest.indexes.iter().try_for_each(|index| check("CREATE INDEX", &index.name, &index.statement))
}

fn is_source(table: &Table) -> bool {
    matches!(sql::parse(&table.definition.statement), Ok(Statement::CreateTable(table)) if table.source.is_some())
}

/// Whether it is a source without saved rows, which reads its topic from its option `start`.
fn reads_again(table: &Table) -> bool {
    is_source(table) && table.files.is_empty()
}

/// Removes the sources and all that reads them. A view follows its inputs in the manifest.
fn leave_out_sources(manifest: &mut Manifest) {
    let sources = manifest.tables.extract_if(.., |table| is_source(table));
    let mut left_out: Vec<String> = sources.map(|source| source.definition.name).collect();
    manifest.views.retain(|view| {
        let Ok(Statement::CreateView(parsed)) = sql::parse(&view.statement) else { return true };
        let is_fed = Planner::tables(&parsed.query).unwrap_or_default().iter().any(|input| left_out.contains(input));
        left_out.extend(is_fed.then(|| view.name.clone()));
        !is_fed
    });
    let is_fed = |sink: &mut Definition| match sql::parse(&sink.statement) {
        Ok(Statement::Sink(SinkStatement { verb: SinkVerb::Create(sink), .. })) => left_out.contains(&sink.feeder),
        _ => false,
    };
    let sinks: Vec<Definition> = manifest.sinks.extract_if(.., is_fed).collect();
    left_out.extend(sinks.into_iter().map(|sink| sink.name));
    manifest.indexes.retain(|index| !left_out.contains(&index.table));
    left_out.iter().for_each(|name| console::note(format!("{name} is left out")));
}

struct Run<'a> {
    settings: &'a Restore,
    client: &'a Client,
    frontend: Frontend,
    folder: &'a Path,
}

impl Run<'_> {
    async fn execute(&self, statement: &str) -> Result<()> {
        self.frontend.session().execute_within(statement, self.settings.within).await.map(drop)
    }

    /// Its statement with its number of replicas, if the cluster has that many nodes.
    fn statement<'d>(&self, definition: &'d Definition) -> &'d str {
        match &definition.placed {
            Some(placed) if placed.replicas <= self.client.node_count() => return &placed.statement,
            Some(placed) => console::warn(format!(
                "{} had {} replicas; this cluster has fewer nodes, so it gets the default",
                definition.name, placed.replicas
            )),
            None => {}
        }
        &definition.statement
    }

    async fn create(&self, definition: &Definition) -> Result<()> {
        self.execute(self.statement(definition)).await
    }

    /// Creates and loads a table or a source. A source reads nothing until it has its offsets.
    async fn load(&self, saved: &Table) -> Result<()> {
        let (name, within) = (&saved.definition.name, self.settings.within);
        if is_source(saved) {
            self.frontend.session().create_paused_source(self.statement(&saved.definition), within).await?;
        } else {
            self.create(&saved.definition).await?;
        }

        let MetaAnswer::Table(Some(table)) =
            self.frontend.ask_meta(MetaRequest::Table { name: name.clone() }, within).await?
        else {
            return Err(Error::invalid(Invalid::UnknownTable, format!("its statement has created no table {name}")));
        };
        let frame_bytes = self.client.options().rpc_frame_bytes;
        let load = Load { frontend: &self.frontend, table: &table, folder: self.folder, frame_bytes, within };
        let rows = load.run(&saved.files).await?;

        if saved.is_paused {
            console::note(format!("source {name} is paused, as it was at the backup"));
        } else if is_source(saved) {
            self.execute(&format!("RESUME SOURCE {}", quote_name(name))).await?;
        }
        console::print(format!(
            "{name}: {}
",
            count(rows, "row")
        ))
    }

    /// Returns the users that it created. An existing user keeps its password and role.
    async fn create_users(&self, users: Vec<Definition>) -> Result<Vec<Definition>> {
        let was_open = !self.frontend.users(self.settings.within).await?.ever_existed();
        let mut created = Vec::new();
        for user in users {
            match self.execute(&user.statement).await {
                Ok(()) => created.push(user),
                Err(Error::Invalid { code: Invalid::DuplicateUser, .. }) => {
                    console::note(format!("user {} already exists and is not changed", user.name));
                }
                Err(err) => return Err(err),
            }
        }

        // A node admits clients without a password until its cache has the first user.
        if was_open && !created.is_empty() {
            sleep(Duration::from_millis(self.client.options().user_cache_ms)).await;
        }
        Ok(created)
    }

    /// With `start = 'latest'`, CREATE times out without a broker. The source exists then, and keeps trying.
    async fn create_source(&self, source: &Definition) -> Result<()> {
        let Err(err) = self.create(source).await else { return console::print(format!("{}: 0 rows\n", source.name)) };
        let tables = catalog(&self.frontend, self.settings.within).await?;
        if matches!(err, Error::Invalid { .. }) || !tables.iter().any(|table| table.name == source.name) {
            return Err(err);
        }
        console::warn(err.to_string());
        Ok(())
    }

    /// Creates the sources without rows, and the views, indexes and sinks. One that fails does not stop the others.
    async fn fill(&self, manifest: &Manifest) -> Result<()> {
        let mut failures = Vec::new();
        for source in manifest.tables.iter().filter(|table| reads_again(table)) {
            if let Err(err) = self.create_source(&source.definition).await {
                console::note(format!("SOURCE {} was not restored: {err}", quote_name(&source.definition.name)));
                failures.push(err);
            }
        }

        let mut created = Vec::new();
        for view in &manifest.views {
            let had = view.plan_version.map(PlanVersion);
            let restored = self.frontend.session().restore_view(self.statement(view), had, self.settings.within).await;
            created.push((format!("MATERIALIZED VIEW {}", quote_name(&view.name)), restored));
        }
        if self.settings.waits
            && let Err(err) = self.lift_rate_limits(&manifest.views).await
        {
            console::warn(format!("a view may still be filled at its fill_rate_limit: {err}"));
        }
        for index in &manifest.indexes {
            let what = format!("INDEX {} ON {}", quote_name(&index.name), quote_name(&index.table));
            created.push((what, self.execute(&index.statement).await));
        }
        for sink in &manifest.sinks {
            let what = format!("SINK {}", quote_name(&sink.name));
            match self.create(sink).await {
                Ok(()) => {
                    console::note(format!("sink {} is paused; RESUME {what} lets it write to its topic", sink.name))
                }
                Err(err) => created.push((what, Err(err))),
            }
        }

        for (what, mut result) in created {
            if result.is_ok() && self.settings.waits {
                result = self.wait_for(&what).await;
            }
            if let Err(err) = result {
                console::note(format!("{what} was not restored: {err}"));
                failures.push(err);
            }
        }
        failures.into_iter().next().map_or(Ok(()), |first| {
            console::note("all tables were restored; the first failure was:");
            Err(first)
        })
    }

    /// A view's `fill_rate_limit` protects the clients of its tables, and restored tables have none yet. Only the job
    /// loses the limit. The definition keeps it for a later REFILL.
    async fn lift_rate_limits(&self, views: &[Definition]) -> Result<()> {
        let limited = "SELECT job_id, object FROM sys.fills \
                       WHERE kind = 'materialized view' AND state = 'filling' AND rate_limit IS NOT NULL";
        let answer = self.frontend.session().execute_within(limited, self.settings.within).await?;
        let Output::Rows { batches, .. } = answer else { return Err(unexpected_answer()) };

        for batch in &batches {
            for row in cells(batch)? {
                let [Some(job), Some(name)] = &row[..] else { return Err(unexpected_answer()) };
                // The cluster may have views of its own.
                if views.iter().any(|view| view.name == *name) {
                    self.execute(&format!("ALTER JOB {job} UNSET rate_limit")).await?;
                    console::note(format!(
                        "view {name} is filled without its fill_rate_limit; --no-wait keeps the limit"
                    ));
                }
            }
        }
        Ok(())
    }

    /// A fill may take any time. The wait ends early only if the cluster stops answering.
    async fn wait_for(&self, what: &str) -> Result<()> {
        let mut session = Session::new(self.client, self.settings.within);
        loop {
            match session.execute(&format!("WAIT FOR {what}")).await {
                Err(Error::Deadline { .. }) => drop(catalog(&self.frontend, self.settings.within).await?),
                // FLUSH succeeds if the view is ready, and only waits for its data to be corrected.
                Err(err) if err.code() == "view_failed" => {
                    session.execute(&format!("FLUSH {what}")).await?;
                    console::warn(err.to_string());
                    return Ok(());
                }
                ended => return ended.map(drop),
            }
        }
    }
}
