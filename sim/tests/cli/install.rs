//! `sim/install.sh`, the scripts of a release, and `.ci/fingerprints`. Small scripts stand in for the programs, Cargo and `gh`, so
//! nothing is compiled or published.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::process::Command;

use sim::internal::TARGET;
use tempfile::TempDir;

use super::command::all;

/// `program FILE TEXT` writes a program that prints TEXT. `publish` releases the folder `packed` as v1.
const FUNCTIONS: &str = r#"
set -e
PATH=$PWD/tools:$PATH release=$PWD/site/releases/download/v1 archive=seedbed-1-$TARGET.tar.gz
git() { command git -C site -c user.name=a -c user.email=a@example.org "$@"; }
install() { "$ROOT/sim/install.sh" "$@"; }
program() { mkdir -p "$(dirname "$1")"; printf '#!/bin/sh\ncat << END\n%s\nEND\n' "$2" > "$1"; chmod +x "$1"; }
publish() { tar czf "$release/$archive" packed; (cd "$release"; sha256sum "$archive" > SHA256SUMS); }
"#;

/// A repository whose last commit follows its release.
const SITE: &str = r#"
mkdir -p "$release" site/{.cargo,.ci,releases/latest,sim} tools
touch site/LICENSE
cp "$ROOT"/.ci/{pack,jobs} site/.ci
cp "$ROOT/.cargo/memory" site/.cargo
cp "$ROOT/sim/install.sh" site/sim
git init -q; git add .; git commit -qm first; git tag -am v1 v1; git commit -qm second --allow-empty

program packed/bin/sim "released $(git rev-parse v1^{}), Rust 1.95.0,"
program packed/bin/seedbed server
publish
ln -s "$release" site/releases/latest/download

program tools/rustup 'rustup $*'
cat > tools/cargo << 'END'
#!/bin/bash
built=target/${4/dev/debug}/sim
mkdir -p "${built%/*}"
printf '#!/bin/sh\necho %s\n' "built $(git log -1 --format=%s) as $4$RUSTFLAGS $RUSTUP_TOOLCHAIN" > "$built"
chmod +x "$built"
END
chmod +x tools/cargo
"#;

/// A user's home folder, which also holds the site.
struct Home(TempDir);

impl Home {
    fn new() -> Home {
        let home = Home(tempfile::Builder::new().prefix("my home").tempdir().unwrap());
        home.expect(SITE, 0, "");
        home
    }

    #[track_caller]
    fn expect(&self, script: &str, code: i32, words: &str) {
        let mut bash = Command::new("bash");
        bash.arg("-c").arg(format!("{FUNCTIONS}{script}")).current_dir(self.0.path());
        bash.env_clear().env("PATH", std::env::var_os("PATH").unwrap()).env("HOME", self.0.path());
        bash.env("ROOT", concat!(env!("CARGO_MANIFEST_DIR"), "/..")).env("TARGET", TARGET);
        let output = bash.output().unwrap();
        let told = all(&output);
        assert!(output.status.code() == Some(code) && told.contains(words), "{script}\n{}\n{told}", output.status);
    }

    /// Serves the home folder on loopback, and returns its URL. Each archive loses its last `cut` bytes on the way.
    fn serve(&self, cut: usize) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let root = self.0.path().to_path_buf();
        std::thread::spawn(move || {
            for mut stream in listener.incoming().map(Result::unwrap) {
                let lines = BufReader::new(&stream).lines().map(Result::unwrap);
                let request: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
                let path = request[0].split(' ').nth(1).unwrap();
                let refusal = if path.starts_with("/forbidden/") { 403 } else { 404 };
                let (status, body) = fs::read(root.join(&path[1..])).map_or((refusal, Vec::new()), |body| (200, body));
                let head = format!("HTTP/1.0 {status} \r\nContent-Length: {}\r\n\r\n", body.len());
                let sent = body.len() - if path.ends_with(".gz") { cut } else { 0 };
                stream.write_all(&[head.as_bytes(), &body[..sent]].concat()).unwrap();
            }
        });
        url
    }
}

#[test]
fn a_release_is_installed_as_the_latest_by_its_tag_and_by_its_commit() {
    let home = Home::new();
    let latest = format!("{}/site.git", home.serve(0));
    for arguments in [&latest, "--rev v1 site", "--rev $(git rev-parse v1^{}) --rust 1.95.0 site"] {
        home.expect(&format!("rm -rf .local; install {arguments}; .local/bin/seedbed"), 0, "bin/sim: released");
    }
}

#[test]
fn the_git_settings_of_the_users_checkout_do_not_apply() {
    let settings = "command git init -q mine; cd mine; command git config url./nowhere/.insteadOf file://";
    Home::new().expect(&format!("{settings}; install --rev v1 ../site"), 0, "bin/sim: released");
}

#[test]
fn a_release_needs_only_x86_64_and_may_exist_already() {
    let home = Home::new();
    let publish = |platform: &str, view: &str| {
        format!(
            r#"rm -rf dist; mkdir dist; (cd dist; touch s-{platform}.tar.gz; sha256sum *.gz > one.sha256)
            program tools/gh 'gh $*'; echo '[ $2 != view ] || {view}' >> tools/gh
            GITHUB_SERVER_URL=server GITHUB_REPOSITORY=a/b "$ROOT/.ci/publish" v1 dist"#
        )
    };
    let linux = "x86_64-unknown-linux-gnu";
    let files = format!("v1 ./s-{linux}.tar.gz install.sh SHA256SUMS");
    home.expect(&publish(linux, "false"), 0, &format!("gh release create {files} --verify-tag --prerelease=false"));
    home.expect(&publish(linux, "true"), 0, &format!("gh release upload {files} --clobber"));
    home.expect("echo damage >> dist/*.gz; \"$ROOT/.ci/publish\" v1 dist", 1, "FAILED");
    home.expect(&publish("aarch64-apple-darwin", "true"), 1, "no archive for Linux on x86-64");
}

#[test]
fn the_notices_are_those_of_the_used_crates() {
    let cargo = r#"cat > tools/cargo << 'END'
#!/bin/bash
[[ $2 != generate ]] || printf '%s\n' ~/{a-1,bare-2}/Cargo.toml '' 'the texts' '' 'of all'
END
        mkdir -p a-1/c bare-2 unused-1; touch a-1/{LICENSE-MIT,NOTICE.txt,c/COPYING,c/license.rs} unused-1/NOTICE
        program tools/rustc "$PWD"; mkdir -p share/doc/rust/licenses
        touch share/doc/rust/{COPYRIGHT-library.html,licenses/{Apache-2.0,MIT}.txt}"#;
    let home = Home::new();
    home.expect(&format!("{cargo}; \"$ROOT/.ci/notices\" out; cat out/LICENSES.txt"), 0, "the texts\n\nof all");
    let files = "[a-1/NOTICE.txt a-1/c/COPYING]";
    home.expect("cd out; test -f rust/MIT.txt; echo \"[$(find *-? -type f | LC_ALL=C sort | xargs)]\"", 0, files);
}

#[test]
fn a_bad_download_is_refused_and_the_installed_program_stays() {
    for (damage, cut, words) in [
        ("", 10, "failed, so nothing was installed"),
        (r#"truncate -s -10 "$release/$archive""#, 0, "wrong checksum"),
        (r#"tar czf "$release/$archive" packed tools"#, 0, "wrong checksum"),
        (r#"rm "$release/$archive""#, 0, "but does not have it"),
    ] {
        let home = Home::new();
        home.expect(&format!("install site; program packed/bin/sim newer; publish; {damage}"), 0, "");
        home.expect(&format!("install {}/site", home.serve(cut)), 1, words);
        home.expect("test ! -e .cache; test $(ls -A .local/lib) = seedbed; .local/bin/sim", 0, "released");
    }
}

#[test]
fn the_simulator_is_built_with_its_sources_if_no_release_fits() {
    for (change, arguments, why, built) in [
        ("", "--rev HEAD", "no public release of HEAD", "second as sweep"),
        ("rm -r site/releases", "--profile dev", "no public release", "second as dev"),
        ("archive=seedbed-1-sparc.tar.gz; publish", "--rev v1", "no archive for", "first as sweep"),
        ("echo 'exit 1' >> packed/bin/sim; publish", "--rev v1", "does not start", "first as sweep"),
        ("git tag -f v1", "--rev v1", "another commit", "second as sweep"),
        ("", "--rev v1 --rust 1.94.0", "another Rust", "first as sweep 1.94.0"),
    ] {
        let home = Home::new();
        home.expect(&format!("install site; {change}"), 0, "");
        home.expect(&format!("install --no-build {arguments} site"), 1, why);
        home.expect(&format!("RUSTFLAGS=-g install {arguments} site"), 0, &format!("built {built}\n"));
        home.expect("test $(ls .local/bin) = sim", 0, "");
    }

    let home = Home::new();
    home.expect(&format!("install --no-build {}/other", home.serve(0)), 1, "no public release");
    home.expect("site/sim/install.sh; ls site/target/debug/sim", 0, "built second as dev");
    home.expect("echo 'exit 1' >> tools/cargo; install --rev HEAD site", 1, "the build failed");
}

#[test]
fn a_refused_download_starts_no_build() {
    let home = Home::new();
    home.expect(&format!("install {}/forbidden", home.serve(0)), 1, "HTTP 403");
    home.expect("test ! -e .cache", 0, "");
}

#[test]
fn wrong_arguments_install_nothing() {
    let home = Home::new();
    for arguments in ["--rev", "--rev v1", "--rev v2 site", "--profile fast site", "--force", "site site", "''"] {
        home.expect(&format!("install {arguments}"), 2, "error: ");
    }
    home.expect("mkdir -p var/lib/seedbed/data; install --prefix var site", 1, "holds something else");
}

#[test]
fn two_builds_agree_only_if_each_seed_has_one_fingerprint_in_both() {
    let home = Home::new();
    let sweep = |seed: u64, fingerprint: &str| {
        let line = serde_json::json!({
            "type": "seed", "scenario": "one", "seed": seed, "outcome": "pass", "fingerprint": fingerprint
        });
        format!("{line}\n{{\"type\": \"summary\"}}")
    };
    for (one, other, code, words) in [
        (sweep(1, "a"), sweep(1, "a"), 0, "1 of 1 seeds"),
        (sweep(1, "a"), sweep(1, "b"), 1, "./other: b (pass)"),
        (sweep(1, "a"), sweep(2, "a"), 1, "did not run"),
        (sweep(1, ""), sweep(1, ""), 1, "no fingerprint"),
    ] {
        let script = format!("program one '{one}'; program other '{other}'; \"$ROOT/.ci/fingerprints\" ./one ./other");
        home.expect(&script, code, words);
    }
}

#[test]
fn a_saved_run_shows_an_oracle_that_has_stopped_checking() {
    let home = Home::new();
    let sweep = |checked: u64, cpu_ms: u64| {
        let line = serde_json::json!({
            "type": "seed", "scenario": "one", "seed": 1, "outcome": "pass", "fingerprint": "a", "cpu_ms": cpu_ms,
            "checks": [{ "kind": "oracle", "name": "views", "checked": checked }]
        });
        format!("{line}\n{{\"type\": \"summary\"}}")
    };
    home.expect(&format!("program old '{}'; \"$ROOT/.ci/fingerprints\" --save old.json ./old", sweep(7, 10)), 0, "");

    for (new, code, words) in
        [(sweep(7, 20), 0, "no entry differs"), (sweep(0, 10), 1, "1  checks: oracle views: checked (in sum 7 -> 0)")]
    {
        home.expect(&format!("program new '{new}'; \"$ROOT/.ci/fingerprints\" old.json ./new"), code, words);
    }
}
