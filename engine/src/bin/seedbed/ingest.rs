//! `seedbed ingest`: loads the files that the command line names, and shows the progress.

mod files;
mod lakes;
mod names;

use std::collections::BTreeSet;
use std::io::Write;
use std::path::PathBuf;

use async_trait::async_trait;
use engine::error::{Error, Result};
use engine::frontend::ingest::{Destination, Loader, Step};
use engine::protocol::load::{LoadAnswer, LoadRequest};
use engine::protocol::{Request, Response};
use indicatif::{ProgressBar, ProgressStyle};

use self::files::Found;
use self::names::Names;
use crate::args::SameRows;

/// The part of a file's time that its check takes, roughly.
const CHECK_SHARE: f64 = 0.2;

/// Sends requests to a node.
struct Remote<S>(S);

#[async_trait]
impl<S, F> Destination for Remote<S>
where
    S: Fn(Request) -> F + Sync,
    F: Future<Output = Result<Response>> + Send,
{
    async fn send(&self, request: LoadRequest) -> Result<LoadAnswer> {
        match (self.0)(Request::Load(request)).await? {
            Response::Load(answer) => Ok(answer),
            _ => Err(Error::Unknown { message: "the node's answer does not match the request".into() }),
        }
    }
}

/// Ingests the files and folders at `paths` into `table`, in order. `send` reaches a node.
pub async fn run<F: Future<Output = Result<Response>> + Send>(
    send: impl Fn(Request) -> F + Sync,
    table: &str,
    paths: &[PathBuf],
    skip_unknown_columns: bool,
    same_rows: Option<SameRows>,
) -> Result<()> {
    let found =
        files::find(paths, &mut |path| warn(&format!("{} is skipped: it is not a Parquet file", path.display())))?;
    let remote = Remote(send);
    let loader = Loader::new(&remote, table, skip_unknown_columns).await?;
    loader.check_file_count(found.len())?;
    let mut names = Names::new(loader.known_files().await?, &found, same_rows);

    // It is hidden unless standard error is a terminal.
    let style = ProgressStyle::with_template("{bar:30} {percent:>3}% of {total_bytes}, {eta} left  {wide_msg}");
    let bar =
        ProgressBar::new(found.iter().map(|file| file.bytes).sum()).with_style(style.expect("the template is valid"));
    let mut progress = Progress { bar, before: 0, skipped: BTreeSet::new(), rows: 0 };
    let loaded = progress.load_all(&loader, &found, &mut names).await;
    progress.bar.finish_and_clear();
    loaded
}

/// How far the command is.
struct Progress {
    bar: ProgressBar,
    /// The bytes of the files that are done.
    before: u64,
    /// The skipped columns that were reported.
    skipped: BTreeSet<String>,
    /// The rows of the current file that are durable.
    rows: u64,
}

impl Progress {
    async fn load_all(&mut self, loader: &Loader<'_>, found: &[Found], names: &mut Names) -> Result<()> {
        for file in found {
            self.rows = 0;
            let mut rename = |checksum| names.choose(file, checksum).map(Some);
            let loaded = match file.open() {
                Ok(opened) => loader.load_as(&opened, &mut rename, &mut |step| self.show(file, step)).await,
                Err(err) => Err(err),
            };
            let name = file.path.display();
            let rows = loaded.inspect_err(|err| {
                self.bar.finish_and_clear();
                warn(&match self.rows > 0 || err.may_have_applied() {
                    true => {
                        format!("{name} is incomplete after {} rows; run the same command again to resume:", self.rows)
                    }
                    false => format!("{name} was not ingested, nor any file named after it:"),
                });
            })?;
            let printed = self.bar.suspend(|| writeln!(std::io::stdout().lock(), "{name}: {rows} rows"));
            printed.map_err(|err| Error::io(&err, "print"))?;
            self.before += file.bytes;
            self.bar.set_position(self.before);
        }
        Ok(())
    }

    fn show(&mut self, file: &Found, step: Step) {
        let name = file.path.display();
        let (verb, from, share, rows, total) = match step {
            Step::Skipping(columns) => {
                for column in columns.iter().filter(|column| self.skipped.insert(column.to_string())) {
                    self.bar.suspend(|| warn(&format!("column {column:?} is skipped: the table does not have it")));
                }
                return;
            }
            Step::Checked(rows, total) => ("checking", 0.0, CHECK_SHARE, rows, total),
            Step::Resumed(rows, total) | Step::Written(rows, total) => {
                self.rows = rows;
                ("loading", CHECK_SHARE, 1.0 - CHECK_SHARE, rows, total)
            }
        };
        let done = from + share * rows as f64 / total.max(1) as f64;
        self.bar.set_position(self.before + (done * file.bytes as f64) as u64);
        self.bar.set_message(format!("{verb} {name}: {rows} of {total} rows"));
        if let Step::Resumed(..) = step {
            self.bar.reset_eta();
            self.bar.suspend(|| match rows == total {
                true => warn(&format!("{name} was ingested before")),
                false => warn(&format!("{name} resumes after {rows} of {total} rows")),
            });
        }
    }
}

fn warn(line: &str) {
    let _ = writeln!(std::io::stderr(), "{line}");
}
