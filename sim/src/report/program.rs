//! Identifies the `sim` program, and says how to install it. A seed repeats its fingerprint only in the same program.
//!
//! Two programs are the same if their sources, compiler and target are. The commit, the machine and the profile do not
//! count. `.ci/fingerprints` tests that two profiles agree.

pub(crate) mod remote;

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::{LazyLock, OnceLock};

use serde::{Deserialize, Serialize};

use super::directory::{COMPILER, TARGET};
use crate::hash::Hash128;
use crate::text::{near, quoted};

/// Where `sim init` puts its copy of `sim/install.sh`, from the top of the repository.
pub(crate) const INSTALLER: &str = ".github/install-sim.sh";

const PROFILE: &str = env!("SIM_PROFILE");

static THIS: OnceLock<Program> = OnceLock::new();

/// Where a program came from. A text is empty if it is not known.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Program {
    /// Seedbed's commit.
    pub commit: String,
    /// Whether the sources differed from that commit.
    pub modified: bool,
    /// Seedbed's git URL.
    pub url: String,
    /// A digest of the sources.
    pub sources: String,
    /// The Cargo profile.
    pub profile: String,
}

/// Takes the value of `seedbed_stamp::stamp!()`. Only the binary has it, so that a commit does not change the library.
#[doc(hidden)]
pub fn identify((commit, modified, url, sources): (&str, bool, &str, &str)) {
    let profile = PROFILE.to_string();
    let _ = THIS.set(Program { commit: commit.into(), modified, url: url.into(), sources: sources.into(), profile });
}

impl Program {
    /// The running program.
    pub(crate) fn this() -> &'static Program {
        THIS.get_or_init(|| Program { profile: PROFILE.to_string(), ..Program::default() })
    }

    /// The program that wrote a `repro.json` or a `run.json`. Older files name none.
    pub(crate) fn that_wrote(file: &Path) -> Option<Program> {
        let mut json: serde_json::Value = serde_json::from_str(&std::fs::read_to_string(file).ok()?).ok()?;
        serde_json::from_value(json.get_mut("seedbed")?.take()).ok()
    }

    /// The commit, in words.
    pub(crate) fn revision(&self) -> String {
        match (self.commit.as_str(), self.modified) {
            ("", _) => "an unknown commit".to_string(),
            (commit, false) => format!("commit {commit}"),
            (commit, true) => format!("commit {commit} with uncommitted changes"),
        }
    }

    /// How this recorded program differs from `this`, the running one, and how to get it. `compiler` built it.
    pub(crate) fn advice(&self, compiler: &str, this: &Program) -> Vec<String> {
        let mut lines = Vec::new();
        let has_same_rust = compiler.is_empty() || toolchain(compiler) == toolchain(COMPILER);
        if self.sources != this.sources {
            lines.push(format!("Seedbed: recorded with {}, now {}", self.revision(), this.revision()));
        } else if has_same_rust {
            return lines;
        }

        if self.commit.is_empty() {
            lines.push("that program was built outside git, so only a copy of it can be used".to_string());
            return lines;
        }
        if has_same_rust && self.commit == this.commit && !this.modified {
            lines.push("git does not have that program's changes, so only a copy of it can be used".to_string());
            return lines;
        }

        let url = [&self.url, &this.url].into_iter().find_map(|url| remote::public_url(url));
        lines.push(format!(
            "to install that program{}{}:",
            if self.modified { ", without its uncommitted changes" } else { "" },
            if url.is_none() { " (URL is the git URL of Seedbed)" } else { "" },
        ));
        lines.push(format!(
            "  bash {} --rev {} --rust {} {}",
            quoted(&installer()),
            quoted(&self.commit),
            quoted(toolchain(compiler)),
            url.as_deref().unwrap_or("URL"),
        ));
        lines
    }
}

/// The nearest install script: a project's, or that of a checkout.
fn installer() -> String {
    let here = std::env::current_dir().unwrap_or_default();
    let mut places = here.ancestors().flat_map(|folder| [folder.join(INSTALLER), folder.join("sim/install.sh")]);
    places.find(|path| path.is_file()).map_or("SEEDBED_CHECKOUT/sim/install.sh".to_string(), |path| near(&path))
}

/// What `sim --version` prints after the name.
pub(crate) fn version() -> &'static str {
    static VERSION: LazyLock<String> = LazyLock::new(|| {
        let revision = Program::this().revision();
        format!("{} ({revision}, profile {PROFILE}, Rust {}, {TARGET})", env!("CARGO_PKG_VERSION"), toolchain(COMPILER))
    });
    &VERSION
}

/// The digest of the running program. It is the last part of a build's name.
pub(crate) fn digest() -> String {
    let facts = match Program::this().sources.as_str() {
        // Another binary that links this library has no stamp, so its file stands for it.
        "" => {
            let file = std::env::current_exe().and_then(std::fs::metadata);
            file.map(|file| format!("{} {} {}", file.len(), file.mtime(), file.mtime_nsec())).unwrap_or_default()
        }
        sources => format!("{sources} {COMPILER} {TARGET} {}", env!("SIM_CPU_FEATURES")),
    };
    format!("{:08x}", Hash128::of(facts.as_bytes()) as u32)
}

/// Whether two builds name the same program. The part before the digest is the commit of the user's project.
pub(crate) fn is_same(build: &str, other: &str) -> bool {
    build.rsplit('-').next() == other.rsplit('-').next()
}

/// rustup's name for the compiler that printed this version. A prerelease gives only its channel.
pub(crate) fn toolchain(compiler: &str) -> &str {
    let version = compiler.split(' ').nth(1).unwrap_or("stable");
    ["nightly", "beta"].into_iter().find(|channel| version.contains(channel)).unwrap_or(version)
}

#[cfg(test)]
mod tests {
    use super::remote::public_url;
    use super::*;

    #[test]
    fn the_advice_never_installs_the_running_program() {
        let program = |commit: &str, modified: bool, sources: &str| Program {
            commit: commit.into(),
            modified,
            sources: sources.into(),
            ..Program::default()
        };
        let installs = |recorded: &Program, compiler: &str, this: &Program| {
            recorded.advice(compiler, this).iter().any(|line| line.starts_with("  bash "))
        };
        let (clean, edited) = (program("a", false, "1"), program("a", true, "2"));

        assert!(!installs(&clean, COMPILER, &clean), "only the platform can differ");
        assert!(!installs(&program("b", false, "1"), COMPILER, &clean), "the other commit has the same sources");
        assert!(!installs(&edited, COMPILER, &clean), "the commit lacks the edits");
        assert!(!installs(&clean, "", &clean), "no other Rust is known");
        assert!(installs(&clean, COMPILER, &edited));
        assert!(installs(&clean, "rustc 1.0.0", &clean));
        assert!(installs(&program("b", false, "3"), COMPILER, &clean));
    }

    #[test]
    fn a_url_keeps_no_credential_and_no_path_of_a_machine() {
        for remote in [
            "https://example.org/db/seedbed.git",
            "https://token@example.org/db/seedbed.git",
            "https://me:p@ss@example.org/db/seedbed.git?token=secret#main",
            "git@example.org:db/seedbed.git",
            "ssh://git@example.org/db/seedbed.git",
        ] {
            assert_eq!(public_url(remote).as_deref(), Some("https://example.org/db/seedbed.git"), "{remote}");
        }
        for remote in [
            "",
            "/home/me/seedbed",
            "../seedbed",
            "C:/src/seedbed",
            "file:///home/me/seedbed",
            "me@example.org:src/seedbed",
            "git@example.org:/seedbed",
            "ssh://git@example.org/home/me/seedbed",
            "http://localhost:3000/db/seedbed",
            "https://first.last:pa/ss#word@example.org/db/seedbed",
            "https://example.org/${{ github.token }}",
        ] {
            assert_eq!(public_url(remote), None, "{remote}");
        }
    }
}
