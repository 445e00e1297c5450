//! The arguments of `seedbed`. The test of documented commands includes this file too.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Parser, Subcommand};
use engine::types::{DurationError, parse_duration_ms};

/// A region engine: tables in regions, each region a raft group.
#[derive(Parser)]
#[command(name = "seedbed")]
pub struct Args {
    #[command(subcommand)]
    pub command: Command,
}

#[derive(Subcommand)]
pub enum Command {
    /// Make an empty folder the store of a node. Once in the life of the node.
    Init {
        /// The node's configuration (TOML).
        #[arg(long)]
        config: PathBuf,
    },
    /// Make an empty folder the store of a node whose store is lost, or of a node that the cluster does not have yet. The cluster
    /// runs, and knows the node's address; it makes the node's replicas anew once the node runs.
    Join {
        /// The node's configuration (TOML).
        #[arg(long)]
        config: PathBuf,
    },
    /// Run a node until it is interrupted (Ctrl-C or SIGTERM); a second time ends it at once.
    Serve {
        /// The node's configuration (TOML).
        #[arg(long)]
        config: PathBuf,
    },
    /// Form the cluster: once, when all its nodes run.
    Bootstrap {
        /// The configuration of any of the nodes (TOML).
        #[arg(long)]
        config: PathBuf,
    },
    /// Print what a running node counts, in the text format of Prometheus.
    Metrics {
        /// The node's configuration (TOML).
        #[arg(long)]
        config: PathBuf,
    },
    /// Run statements, one an argument, and print what they give.
    Sql {
        /// The configuration of any of the nodes (TOML).
        #[arg(long)]
        config: PathBuf,
        /// How long each statement may take: 90s, 5min, or a number of seconds. WAIT FOR .. TIMEOUT says it for itself.
        #[arg(long, value_name = "TIME", default_value = "30s", value_parser = timeout)]
        timeout: Duration,
        /// The statements.
        #[arg(required = true)]
        statements: Vec<String>,
    },
    /// Write the rows of Parquet files to a table, those of each region at once. A file of a name that was written before is
    /// left alone.
    Ingest {
        /// The configuration of any of the nodes (TOML).
        #[arg(long)]
        config: PathBuf,
        /// The table.
        #[arg(long)]
        table: String,
        /// How long each file may take: 90s, 5min, or a number of seconds.
        #[arg(long, value_name = "TIME", default_value = "30s", value_parser = timeout)]
        timeout: Duration,
        /// The files; each is known again by its path as it is given here.
        #[arg(required = true)]
        files: Vec<PathBuf>,
    },
}

/// A duration, or a bare number of seconds.
fn timeout(text: &str) -> Result<Duration, DurationError> {
    text.parse().map(Duration::from_secs).or_else(|_| parse_duration_ms(text).map(Duration::from_millis))
}
