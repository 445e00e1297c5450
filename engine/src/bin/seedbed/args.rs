//! The arguments of `seedbed`. The test of documented commands includes this file too.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Parser, Subcommand};
use engine::types::{DurationError, parse_duration_ms};

const FIRST_RUN: &str = "\
Example: a cluster of one node, with this node1.toml:
  cluster = \"demo\"
  node = 1
  data = \"data1\"
  nodes = { 1 = \"127.0.0.1:7001\" }

  seedbed init --config node1.toml
  seedbed serve --config node1.toml &
  seedbed bootstrap --config node1.toml
  seedbed sql --config node1.toml 'SELECT 1'

RUST_LOG sets the log level, for example RUST_LOG=engine=debug.";

const EXIT_CODES: &str = "\
Exit codes:
  0         success
  1         the command failed; standard error has the reason
  2         the command line is invalid
  130, 143  a second Ctrl-C or SIGTERM ended `serve`";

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
    /// The first signal stops the node cleanly. A second signal ends the process at once.
    #[command(after_help = help("serve --config node1.toml"))]
    Serve {
        /// The node's configuration file (TOML).
        #[arg(long)]
        config: PathBuf,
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
    /// Print the metrics of a running node in the Prometheus text format.
    #[command(after_help = help("metrics --config node1.toml"))]
    Metrics {
        /// The node's configuration file (TOML).
        #[arg(long)]
        config: PathBuf,
    },
    /// Run SQL statements in one session and print their results.
    ///
    /// The first statement that fails ends the command.
    #[command(after_help = help("sql --config node1.toml 'CREATE TABLE t (a INT PRIMARY KEY)' 'SELECT * FROM t'"))]
    Sql {
        /// The configuration file of the node to connect to (TOML).
        #[arg(long)]
        config: PathBuf,
        /// Timeout of each statement: 90s, 5min, or a number of seconds. WAIT FOR .. TIMEOUT sets its own.
        #[arg(long, value_name = "TIME", default_value = "30s", value_parser = timeout)]
        timeout: Duration,
        /// The statements, one in each argument.
        #[arg(required = true)]
        statements: Vec<String>,
    },
    /// Load Parquet files, or folders of them, into a table.
    ///
    /// No row of a file is written twice. After an interruption, run the same command again: it resumes where it stopped.
    /// Column names match in any case, and a partition folder like year=2024 gives its column.
    #[command(after_help = help("ingest --config node1.toml --table flights january.parquet february.parquet"))]
    Ingest {
        /// The configuration file of the node to connect to (TOML).
        #[arg(long)]
        config: PathBuf,
        /// The table to write to.
        #[arg(long)]
        table: String,
        /// Timeout of each piece of a file (up to 4 MiB): 90s, 5min, or a number of seconds.
        #[arg(long, value_name = "TIME", default_value = "30s", value_parser = timeout)]
        timeout: Duration,
        /// Skip the columns that the table lacks. By default a file that has one is refused.
        #[arg(long, visible_alias = "skip-extra-columns")]
        skip_unknown_columns: bool,
        /// The Parquet files and folders. The path identifies a file, so a relative and an absolute path are different files.
        #[arg(required = true)]
        files: Vec<PathBuf>,
    },
}

/// A duration, or a bare number of seconds.
fn timeout(text: &str) -> Result<Duration, DurationError> {
    text.parse().map(Duration::from_secs).or_else(|_| parse_duration_ms(text).map(Duration::from_millis))
}
