//! `seedbed ingest`

use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;

use engine::error::Result;
use engine::protocol::{Request, Response};

use crate::client::{Client, unexpected_answer};
use crate::console;
use crate::text::bytes_of;

pub async fn run(client: &Client, table: &str, within: Duration, files: Vec<PathBuf>) -> Result<()> {
    for path in files {
        let file = path.display().to_string();
        let content = bytes_of(&path)?.into();
        let request = Request::Ingest { table: table.to_string(), file: file.clone(), content };
        let answer = client.call(request, within).await.inspect_err(|_| {
            let _ = writeln!(std::io::stderr(), "{file} was not ingested, nor any file named after it:");
        });
        let Response::Ingest(rows) = answer? else { return Err(unexpected_answer()) };
        console::print(format!("{file}: {rows} rows\n"))?;
    }
    Ok(())
}
