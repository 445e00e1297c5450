//! The server and its command line.

mod args;
mod config;
mod text;

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clap::{CommandFactory, FromArgMatches};
use engine::clock::OsClock;
use engine::disk::OsDisk;
use engine::error::{Error, Invalid, Result};
use engine::event::Events;
use engine::net::OsNet;
use engine::protocol::{Request, Response};
use engine::rpc::Peers;
use engine::server::{Node, NodeConfig, Seams};
use engine::types::{NodeId, RegionId};
use futures::future::join_all;

use crate::args::{Args, Command};
use crate::config::Config;
use crate::text::bytes_of;
use tracing_subscriber::EnvFilter;

/// Columns come and go by the thousand: a tenth of the time went into the system's allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), " (", env!("SEEDBED_ORIGIN"), ")");

const BUILT_FOR_SIMULATION: &str = "this program was built for the simulation (--cfg madsim), so it has no real clock, \
    disk or network.\nIn a checkout, run `cargo real` with the same arguments. To install the server, run \
    `cargo install --locked --git URL engine` without RUSTFLAGS.";

fn main() -> ExitCode {
    // Nearly all of openraft's warnings are about elections and restarts, which are routine. `RUST_LOG` shows them.
    let filter = std::env::var_os("RUST_LOG")
        .and_then(|text| EnvFilter::builder().parse(engine::log_filter(text.to_str()?)).ok());
    let filter = filter.unwrap_or_else(|| "warn,openraft=error".into());
    // (A log that cannot be written must not stop the node that writes it.)
    let log = tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr);
    log.log_internal_errors(false).init();
    let args = Args::from_arg_matches(&Args::command().version(VERSION).get_matches()).unwrap_or_else(|err| err.exit());
    if cfg!(madsim) {
        let _ = writeln!(std::io::stderr(), "seedbed: {BUILT_FOR_SIMULATION}");
        return ExitCode::FAILURE;
    }
    match run(args) {
        Ok(()) => ExitCode::SUCCESS,
        Err(err) => {
            let _ = writeln!(std::io::stderr(), "seedbed: {err}");
            ExitCode::FAILURE
        }
    }
}

fn run(args: Args) -> Result<()> {
    // A query may keep a thread for seconds, and others are to go on.
    let threads = 2 * std::thread::available_parallelism().map_or(1, usize::from) + 2;
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    // The stack that the deepest statements are tested with. The simulation's builder lacks the method.
    #[cfg(not(madsim))]
    runtime.thread_stack_size(16 << 20);
    let runtime =
        runtime.worker_threads(threads).enable_all().build().map_err(|err| Error::io(&err, "start the runtime"))?;
    let done = runtime.block_on(async {
        match args.command {
            Command::Init { config } => {
                let (config, data) = load(&config)?;
                refuse_formed(&config).await?;
                make_folder(&data)?;
                let _lock = lock(&data)?;
                Node::init(&config, &OsDisk::new(data)).await
            }
            Command::Join { config } => {
                let (config, data) = load(&config)?;
                make_folder(&data)?;
                let _lock = lock(&data)?;
                Node::join(&config, &seams(&config, data), Duration::from_secs(30)).await
            }
            Command::Serve { config } => serve(&config).await,
            Command::Bootstrap { config } => {
                let (config, _) = load(&config)?;
                let members = Node::meta_members(&config);
                let request = Request::InitGroup { region: RegionId::META, members };
                call(&config, config.node, request, Duration::from_secs(10)).await.map(drop)
            }
            Command::Metrics { config } => {
                let (config, _) = load(&config)?;
                metrics(&config).await
            }
            Command::Sql { config, timeout, statements } => {
                let (config, _) = load(&config)?;
                sql(&config, timeout, statements).await
            }
            Command::Ingest { config, table, timeout, files } => {
                let (config, _) = load(&config)?;
                ingest(&config, &table, timeout, files).await
            }
        }
    });
    // What still runs asks for the addresses of other machines, and ends with the process.
    std::mem::forget(runtime);
    done
}

fn seams(config: &NodeConfig, data: PathBuf) -> Seams {
    Seams {
        disk: Arc::new(OsDisk::new(data)),
        net: Arc::new(OsNet),
        clock: Arc::new(OsClock),
        events: Events::of(config.node),
    }
}

/// A node that has lost its store and begins as if there was no cluster yet would vote against what it has promised.
async fn refuse_formed(config: &NodeConfig) -> Result<()> {
    let others = config.nodes.keys().filter(|node| **node != config.node);
    let asked = others.map(|node| async move {
        let request = Request::Status { region: Some(RegionId::META) };
        match call(config, *node, request, Duration::from_secs(2)).await {
            Ok(Response::Status(replicas)) if replicas.iter().any(|replica| !replica.members.is_empty()) => {
                let message = format!(
                    "{node} already belongs to a cluster; use `seedbed join` for a new node or for one that has lost its store"
                );
                Err(Error::invalid(Invalid::Mismatch, message))
            }
            // Who runs and cannot tell yet is opening its store. Who does not run may be new as well.
            Err(err @ Error::Busy { .. }) => {
                let runs = call(config, *node, Request::Metrics, Duration::from_secs(2)).await.is_ok();
                if runs { Err(err) } else { Ok(()) }
            }
            _ => Ok(()),
        }
    });
    join_all(asked).await.into_iter().collect()
}

async fn serve(path: &Path) -> Result<()> {
    let (config, data) = load(path)?;
    let _lock = lock(&data)?;
    raise_open_files();
    #[cfg(target_os = "linux")]
    refuse_huge_pages();
    let stop = stop_flag()?;
    let seams = seams(&config, data);
    let (started, handle) = tokio::sync::oneshot::channel();
    let running = Node::run(config, seams, |node| {
        let _ = started.send(node);
    });
    let interrupted = async {
        if let Ok(node) = handle.await {
            while !stop.load(Ordering::Relaxed) {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            node.stop();
        }
        std::future::pending::<()>().await;
    };
    tokio::select! {
        biased;
        ended = running => ended.map_err(|stop| stop.0),
        () = interrupted => unreachable!("it only asks the node to stop"),
    }
}

/// Becomes true at the first Ctrl-C or SIGTERM; the second ends the process.
fn stop_flag() -> Result<Arc<AtomicBool>> {
    let stop = Arc::new(AtomicBool::new(false));
    for signal in [signal_hook::consts::SIGINT, signal_hook::consts::SIGTERM] {
        signal_hook::flag::register_conditional_shutdown(signal, 128 + signal, stop.clone())
            .and_then(|_| signal_hook::flag::register(signal, stop.clone()))
            .map_err(|err| Error::io(&err, "register signal handlers"))?;
    }
    Ok(stop)
}

/// A node has a few files open for each replica, and the usual limit is 1,024: takes all that the process may have.
fn raise_open_files() {
    use nix::sys::resource::{Resource, getrlimit, setrlimit};
    let raised =
        getrlimit(Resource::RLIMIT_NOFILE).and_then(|(_, most)| setrlimit(Resource::RLIMIT_NOFILE, most, most));
    if let Err(err) = raised {
        tracing::warn!("cannot raise the limit of open files ({err}): a node with many replicas may run out of them");
    }
}

/// Raft allocates queues for thousands of entries for each replica, which hold a few. In huge pages all of that would be memory in use.
#[cfg(target_os = "linux")]
fn refuse_huge_pages() {
    if let Err(err) = nix::sys::prctl::set_thp_disable(true) {
        tracing::warn!("cannot disable transparent huge pages ({err}): each replica may use more memory");
    }
}

async fn metrics(config: &NodeConfig) -> Result<()> {
    let answer = call(config, config.node, Request::Metrics, Duration::from_secs(10)).await?;
    let Response::Metrics(samples) = answer else {
        return Err(Error::Unknown { message: "the node's answer does not match the request".into() });
    };
    let text = engine::metrics::prometheus(config.node, &samples);
    std::io::stdout().lock().write_all(text.as_bytes()).map_err(|err| Error::io(&err, "print"))
}

async fn sql(config: &NodeConfig, within: Duration, statements: Vec<String>) -> Result<()> {
    let mut session = 0;
    for sql in statements {
        // Whether it is a statement the node says.
        let within = engine::sql::parse(&sql).map_or(within, |statement| statement.patience(within));
        let Response::Sql(answer) = call(config, config.node, Request::Sql { session, sql }, within).await? else {
            return Err(Error::Unknown { message: "the node's answer does not match the request".into() });
        };
        session = answer.session;
        let mut out = std::io::stdout().lock();
        let written = match (&answer.rows, answer.affected) {
            (Some(rows), _) => writeln!(out, "{}", engine::server::print_rows(rows)?),
            (None, Some(affected)) => writeln!(out, "{affected} rows"),
            (None, None) => writeln!(out, "done"),
        };
        written.map_err(|err| Error::io(&err, "print"))?;
    }
    Ok(())
}

async fn ingest(config: &NodeConfig, table: &str, within: Duration, files: Vec<PathBuf>) -> Result<()> {
    for path in files {
        let file = path.display().to_string();
        let content = bytes_of(&path)?.into();
        let request = Request::Ingest { table: table.to_string(), file: file.clone(), content };
        let answer = call(config, config.node, request, within).await;
        let answer = answer.inspect_err(|_| {
            let _ = writeln!(std::io::stderr(), "{file} was not ingested, nor any file named after it:");
        });
        let Response::Ingest(rows) = answer? else {
            return Err(Error::Unknown { message: "the node's answer does not match the request".into() });
        };
        writeln!(std::io::stdout().lock(), "{file}: {rows} rows").map_err(|err| Error::io(&err, "print"))?;
    }
    Ok(())
}

async fn call(config: &NodeConfig, node: NodeId, request: Request, within: Duration) -> Result<Response> {
    let options = Arc::new(config.options.clone());
    let (client, net, events) = (NodeId(0), Arc::new(OsNet), Events::of(NodeId(0)));
    let peers = Peers::new(&config.cluster, client, net, config.nodes.clone(), options, events);
    peers.call(node, request, within).await
}

fn load(path: &Path) -> Result<(NodeConfig, PathBuf)> {
    Config::load(path)?.member()
}

fn make_folder(path: &Path) -> Result<()> {
    engine::disk::create_folder_durably(path).map_err(|err| Error::io(&err, path.display()))
}

/// Two processes in one store would write over each other. The lock ends with the process, however that ends.
#[expect(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "the lock is of the folder, not of a file in the store"
)]
fn lock(folder: &Path) -> Result<std::fs::File> {
    let opened = std::fs::File::open(folder).map_err(|err| match err.kind() {
        std::io::ErrorKind::NotFound => {
            let message = format!(
                "there is no folder {}: create it with `seedbed init` for a new cluster, or with `seedbed join` for a node that has lost its store",
                folder.display()
            );
            Error::invalid(Invalid::Mismatch, message)
        }
        _ => Error::io(&err, folder.display()),
    })?;
    match opened.try_lock() {
        Ok(()) => Ok(opened),
        Err(std::fs::TryLockError::WouldBlock) => {
            let message = format!("another process runs a node in {}; stop it first", folder.display());
            Err(Error::invalid(Invalid::Mismatch, message))
        }
        Err(std::fs::TryLockError::Error(err)) => Err(Error::io(&err, folder.display())),
    }
}
