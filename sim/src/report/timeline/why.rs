//! The result of `sim why`, as far as the page draws it.

use std::path::Path;

use serde::{Deserialize, Serialize};

/// The probability of the failure over time, and the window in which it became inevitable.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Why {
    /// The run that was examined.
    fingerprint: Option<String>,
    points: Vec<Point>,
    pub(super) window: Option<Window>,
    verdict: String,
}

/// `failed` of `runs` reruns that branched at `at_us` failed in the same way. `low..high` is the confidence interval.
#[derive(Debug, Serialize, Deserialize)]
struct Point {
    at_us: u64,
    failed: u64,
    runs: u64,
    low: f64,
    high: f64,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Window {
    pub(super) from_us: u64,
    pub(super) to_us: u64,
}

impl Why {
    /// Reads `why.json` in `directory`. None if there is none, or if it belongs to another run than `fingerprint`.
    pub(super) fn read(directory: &Path, fingerprint: &str) -> Result<Option<Why>, String> {
        let path = directory.join("why.json");
        let text = match std::fs::read_to_string(&path) {
            Err(err) if err.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            text => text.map_err(|err| format!("{} cannot be read: {err}", path.display()))?,
        };
        let why: Why = serde_json::from_str(&text).map_err(|err| format!("{}: {err}", path.display()))?;
        Ok(Some(why).filter(|why| why.fingerprint.as_deref().is_none_or(|of| of == fingerprint)))
    }
}
