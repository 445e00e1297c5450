//! The arguments of `seedbed`. The test of documented commands includes this file too.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Parser, Subcommand, ValueEnum, value_parser};
use engine::types::{DurationError, parse_duration_ms};

/// The folder of `seedbed start`, and where the clients look for a configuration by default.
pub const DEFAULT_FOLDER: &str = "seedbed-data";

const FIRST_RUN: &str = "\
Example:
  seedbed start &
  seedbed sql 'SELECT 1'

A cluster on several machines needs a configuration file for each node, and `certs`, `init`, `serve` and `bootstrap`.
RUST_LOG sets the log level, for example RUST_LOG=engine=debug.";

const EXIT_CODES: &str = "\
Exit codes:
  0         success
  1         the command failed; standard error has the reason
  2         the command line is invalid
  130, 143  a second Ctrl-C or SIGTERM ended `serve`, `start` or `backup`";

/// The end of a command's help.
fn help(example: &str) -> String {
    format!("Example:\n  seedbed {example}\n\n{EXIT_CODES}")
}

/// A distributed table store with materialized views. Tables are split into regions, and each region is a raft group.
#[derive(Parser)]
#[command(name = "seedbed", after_help = format!("{FIRST_RUN}\n\n{EXIT_CODES}"))]
pub struct Args {
    #[command(subcommand)]
    pub command: Command,
}

#[derive(Subcommand)]
pub enum Command {
    /// Create or reopen a cluster on this machine, and run it until Ctrl-C or SIGTERM.
    ///
    /// All ports are on loopback. The command creates certificates, and an admin with a random password. It prints how
    /// to connect when the cluster is ready.
    #[command(after_help = help("start trial --nodes 3"))]
    Start {
        /// The folder for the stores, configurations and certificates. A new cluster needs an empty or missing one.
        #[arg(value_name = "DIR", default_value = DEFAULT_FOLDER)]
        folder: PathBuf,
        /// The number of nodes of a new cluster. Several nodes run as one process each. [default: 1]
        #[arg(long, value_parser = value_parser!(u64).range(1..=15))]
        nodes: Option<u64>,
        /// The PostgreSQL port of node 1. The other nodes take the next ones. 0 takes any free ports. [default: as
        /// before, or the first free one from 5433]
        #[arg(long)]
        port: Option<u16>,
        #[command(flatten)]
        security: Security,
    },
    /// Create the store of a node of a new cluster.
    ///
    /// Run it once for each node, before `serve`. The data folder must be empty or missing.
    #[command(after_help = help("init --config node1.toml"))]
    Init {
        /// The node's configuration file (TOML).
        #[arg(long)]
        config: PathBuf,
    },
    /// Create the store of a node that joins a running cluster.
    ///
    /// Use it for a new node, or for a node that has lost its store. The cluster must know the node's address. Once the
    /// node runs, the cluster rebuilds the replicas that it had.
    #[command(after_help = help("join --config node4.toml"))]
    Join {
        /// The node's configuration file (TOML).
        #[arg(long)]
        config: PathBuf,
    },
    /// Run a node until Ctrl-C or SIGTERM.
    ///
    /// The node needs the certificates of `certs`. The first signal stops it cleanly. A second signal ends the process
    /// at once.
    #[command(after_help = help("serve --config node1.toml"))]
    Serve {
        /// The node's configuration file (TOML).
        #[arg(long)]
        config: PathBuf,
        #[command(flatten)]
        security: Security,
        /// Stop when standard input ends. This ties a node to the `start` that runs it.
        #[arg(long, hide = true)]
        stop_at_eof: bool,
        /// Send each event to `sim run --real` on standard output, and wait for its answer on standard input.
        #[arg(long, hide = true, conflicts_with = "stop_at_eof")]
        driver: bool,
    },
    /// Form a new cluster.
    ///
    /// Run it once, when all nodes are running.
    #[command(after_help = help("bootstrap --config node1.toml"))]
    Bootstrap {
        /// The configuration file of the node to connect to (TOML).
        #[arg(long)]
        config: PathBuf,
    },
    /// Make the certificates for TLS within a cluster.
    ///
    /// It makes an authority and a certificate for each node of the configuration. Existing files are kept, so run it
    /// again for a new node or user.
    #[command(after_help = help("certs --config node1.toml --user alice"))]
    Certs {
        #[command(flatten)]
        cluster: Cluster,
        #[command(flatten)]
        wanted: Certificates,
    },
    /// Print the metrics of a running node in the Prometheus text format.
    #[command(after_help = help("metrics --config node1.toml"))]
    Metrics {
        #[command(flatten)]
        cluster: Cluster,
    },
    /// Run SQL statements in one session and print their results.
    ///
    /// The statements come from the arguments, a file, or standard input. The first one that fails ends the command,
    /// except at a terminal's prompt. If the configuration's node is down, the command uses another one.
    #[command(after_help = help("sql 'CREATE TABLE t (a INT PRIMARY KEY)' 'SELECT * FROM t'\n  seedbed sql --format csv < report.sql"))]
    Sql {
        #[command(flatten)]
        cluster: Cluster,
        /// Use only this node.
        #[arg(long, value_name = "NUMBER")]
        node: Option<u64>,
        /// Timeout of each statement: 90s, 5min, or a number of seconds. WAIT FOR .. TIMEOUT sets its own.
        #[arg(long, value_name = "TIME", default_value = "30s", value_parser = timeout)]
        timeout: Duration,
        /// A file of statements, separated by semicolons. `-` is standard input. May be repeated.
        #[arg(long = "file", short, value_name = "FILE", conflicts_with = "statements")]
        files: Vec<PathBuf>,
        /// How rows are printed. [default: table]
        #[arg(long, value_enum, ignore_case = true)]
        format: Option<Format>,
        /// The text for NULL. [default: NULL in a table, unless arguments are piped out without --format; nothing in
        /// CSV]
        #[arg(long, value_name = "TEXT", env = "SEEDBED_NULL")]
        null: Option<String>,
        /// The statements. Without any, and without --file, they are read from standard input.
        statements: Vec<String>,
    },
    /// Copy the tables, sources, definitions and users of a running cluster to a folder.
    ///
    /// Writes continue meanwhile. Views and indexes are saved as definitions, and `restore` fills them again.
    #[command(after_help = help("backup --config node1.toml backups/monday"))]
    Backup {
        #[command(flatten)]
        cluster: Cluster,
        /// Timeout of each request to the cluster: 90s, 5min, or a number of seconds.
        #[arg(long, value_name = "TIME", default_value = "30s", value_parser = timeout)]
        timeout: Duration,
        /// The folder to write. It must be empty or missing.
        #[arg(value_name = "DIR")]
        folder: PathBuf,
    },
    /// Load a backup into a running cluster, and fill its views and indexes.
    ///
    /// The cluster may have any number of nodes. It must have no table or view with a name from the backup.
    #[command(after_help = help("restore --config node1.toml backups/monday"))]
    Restore {
        #[command(flatten)]
        cluster: Cluster,
        /// Timeout of each request to the cluster: 90s, 5min, or a number of seconds.
        #[arg(long, value_name = "TIME", default_value = "30s", value_parser = timeout)]
        timeout: Duration,
        /// Do not wait until the views and indexes are filled. Only then does a view's `fill_rate_limit` apply.
        #[arg(long)]
        no_wait: bool,
        /// Do not create the backup's users.
        #[arg(long)]
        no_users: bool,
        /// Do not create the backup's sources, or the indexes and views that need them.
        #[arg(long)]
        no_sources: bool,
        /// Create the sources without their saved rows and offsets, so that they read their topics again.
        #[arg(long, conflicts_with = "no_sources")]
        reread_sources: bool,
        /// The folder that `backup` wrote.
        #[arg(value_name = "DIR")]
        folder: PathBuf,
    },
    /// Load Parquet files, or folders of them, into a table.
    ///
    /// No row of a file is written twice. After an interruption, run the same command again: it resumes where it
    /// stopped. Column names match in any case, and a partition folder like year=2024 gives its column.
    #[command(after_help = help("ingest --config node1.toml --table flights january.parquet february.parquet"))]
    Ingest {
        #[command(flatten)]
        cluster: Cluster,
        /// The table to write to.
        #[arg(long)]
        table: String,
        /// Timeout of each file, or of each piece of a large one: 90s, 5min, or a number of seconds.
        #[arg(long, value_name = "TIME", default_value = "30s", value_parser = timeout)]
        timeout: Duration,
        /// Skip the columns that the table lacks. By default a file that has one is refused.
        #[arg(long, visible_alias = "skip-extra-columns")]
        skip_unknown_columns: bool,
        /// What to do with a file that has the same rows as one that was ingested before, such as a moved file or a
        /// copy. By default it is refused.
        #[arg(long, value_name = "ACTION")]
        same_rows: Option<SameRows>,
        /// The Parquet files and folders. All paths to one file count as that file.
        #[arg(required = true)]
        files: Vec<PathBuf>,
    },
}

/// Which cluster a client uses.
#[derive(clap::Args)]
pub struct Cluster {
    /// The configuration file of a node or a user (TOML), or a folder of `seedbed start`.
    #[arg(long, env = "SEEDBED_CONFIG", default_value = DEFAULT_FOLDER)]
    pub config: PathBuf,
}

/// Whether a node may admit clients without a secret.
#[derive(Clone, Copy, clap::Args)]
pub struct Security {
    /// Allow a node without TLS, and PostgreSQL clients without a password until the first user exists. Such clients
    /// are admins.
    #[arg(long, env = "SEEDBED_INSECURE", value_parser = switch)]
    pub insecure: bool,
}

/// What `certs` makes.
#[derive(clap::Args)]
pub struct Certificates {
    /// The folder to write. [default: that of the configured authority, or `certs` beside the configuration]
    #[arg(long, value_name = "DIR")]
    pub out: Option<PathBuf>,
    /// Also make a certificate and a client configuration for this SQL user. May be repeated.
    #[arg(long = "user", value_name = "NAME")]
    pub users: Vec<String>,
    /// A further name or IP address under which clients reach the nodes. May be repeated.
    #[arg(long = "host", value_name = "HOST")]
    pub hosts: Vec<String>,
    /// How long a new certificate is valid.
    #[arg(long, default_value_t = CERTIFICATE_DAYS, value_parser = value_parser!(u64).range(1..=7_300))]
    pub days: u64,
    /// Replace the existing certificates of the nodes, or with --user those of the users. The authority and
    /// the host names stay.
    #[arg(long)]
    pub renew: bool,
}

pub const CERTIFICATE_DAYS: u64 = 3_650;

#[derive(Clone, Copy, ValueEnum)]
pub enum SameRows {
    /// It is that file: write only the rows that the table lacks.
    Skip,
    /// It is another file: write its rows.
    Write,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// Aligned columns.
    Table,
    /// CSV with a header line. The empty string is quoted, and NULL is not.
    Csv,
    /// One array of objects for each query.
    Json,
    /// One object on each line.
    #[value(alias = "ndjson")]
    Jsonl,
}

/// The value of a flag's environment variable. A misspelled one must not turn the flag on.
fn switch(text: &str) -> Result<bool, &'static str> {
    match text {
        "1" | "true" => Ok(true),
        "" | "0" | "false" => Ok(false),
        _ => Err("its environment variable must be 1 or 0"),
    }
}

/// A duration, or a bare number of seconds.
fn timeout(text: &str) -> Result<Duration, DurationError> {
    text.parse().map(Duration::from_secs).or_else(|_| parse_duration_ms(text).map(Duration::from_millis))
}
