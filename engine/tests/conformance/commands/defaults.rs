//! Without `--insecure`, no port admits a client that has no secret.

use std::fs::{self, Permissions};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;

use super::access::plain_config;
use super::{Local, PROGRAM, postgres, until};

const NODE: &str = "seedbed-data/node1.toml";
const PASSWORDS: &str = "seedbed-data/pgpass";
const SERVE: [&str; 3] = ["serve", "--config", "node.toml"];

impl Local {
    fn password(&self) -> String {
        self.read(PASSWORDS).trim_end().rsplit(':').next().unwrap().to_owned()
    }

    /// The outcome of a query on the PostgreSQL port.
    fn log_in(&self, node: usize, user: &str, password: &str) -> String {
        postgres::run(TcpStream::connect(self.addr("postgres", node)).unwrap(), user, password, "SELECT 1")
    }

    fn chmod(&self, name: &str, mode: u32) {
        fs::set_permissions(self.path(name), Permissions::from_mode(mode)).unwrap();
    }
}

/// A store and its file `node.toml`, without TLS. The test holds its port, so a node that passes its checks fails to
/// bind.
fn plain_node() -> (Local, TcpListener) {
    let (local, held) = (Local::secure(), TcpListener::bind("127.0.0.1:0").unwrap());
    local.write("node.toml", plain_config(held.local_addr().unwrap().port()));
    local.run(&["init", "--config", "node.toml"]).ok();
    (local, held)
}

fn add_tls(local: &Local) {
    let advice = local.run(&["certs", "--config", "node.toml"]).ok();
    local.write("node.toml", format!("{}[tls]{}", local.read("node.toml"), advice.rsplit_once("[tls]").unwrap().1));
}

#[test]
fn start_creates_an_admin_whose_password_is_only_in_a_private_file() {
    let (mut local, mut other) = (Local::secure(), Local::secure());
    let banner = local.start(&["--port", "0"]);
    let password = local.password();
    assert!(banner.contains("?passfile=/") && !banner.contains(&password), "{banner}");
    assert_eq!(fs::metadata(local.path(PASSWORDS)).unwrap().permissions().mode() & 0o777, 0o600);
    assert_eq!(local.log_in(1, "seedbed", &password), "ok");
    assert_eq!(local.log_in(1, "seedbed", ""), "28P01");
    other.start(&["--port", "0"]);
    assert_ne!(other.password(), password);

    // A restart keeps the password.
    assert_eq!(local.stop(), Some(0));
    assert!(local.start(&["--port", "0"]).contains("?passfile=/"));
    assert_eq!(local.log_in(1, "seedbed", &password), "ok");

    // It also keeps one that the admin has changed, and no longer offers the file.
    local.csv("ALTER USER seedbed PASSWORD 'sesame'");
    local.stop();
    assert!(!local.start(&["--port", "0"]).contains("passfile"));
    assert_eq!(local.log_in(1, "seedbed", "sesame"), "ok");

    local.stop();
    local.chmod(PASSWORDS, 0o644);
    local.run(&["start", "--port", "0"]).fails(&["pgpass", "chmod 600"]);
}

#[test]
fn start_secures_a_folder_without_tls_and_users() {
    let mut local = Local::started(2);
    local.csv("CREATE TABLE t (k INT PRIMARY KEY); INSERT INTO t VALUES (7)");
    assert_eq!(local.log_in(2, "anybody", ""), "ok");
    local.stop();
    fs::remove_dir_all(local.path("seedbed-data/certs")).unwrap();
    for file in [NODE, "seedbed-data/node2.toml"] {
        let mut config: toml::Table = local.read(file).parse().unwrap();
        config.remove("tls");
        local.write(file, config.to_string());
    }

    local.is_insecure = false;
    local.start(&["--port", "0"]);
    assert_eq!(local.csv("SELECT * FROM t"), "k\n7\n");
    assert_eq!(local.log_in(2, "anybody", ""), "28P01");
    assert_eq!(local.log_in(2, "seedbed", &local.password()), "ok");
    local.write("plain.toml", local.read(NODE).split_once("[tls]").unwrap().0);
    local.run(&["sql", "--config", "plain.toml", "SELECT * FROM t"]).fails(&["it requires a certificate"]);
}

#[test]
fn the_postgresql_port_admits_nobody_before_the_first_user() {
    let mut local = Local::started(1);
    local.stop();
    local.is_insecure = false;
    local.edit(NODE, NODE, "[postgres]", "[postgres]\nauth = \"auto\"");
    local.spawn(&["serve", "--config", NODE]);
    until("it serves", || (local.run(&["sql", "SHOW TABLES"]).code == Some(0)).then_some(()));
    until("it refuses", || (local.log_in(1, "seedbed", "") == "28000").then_some(()));
    assert!(local.read("server.err").contains("CREATE USER"));

    local.csv("CREATE USER root PASSWORD 'sesame' ROLE admin");
    assert_eq!(local.log_in(1, "root", "sesame"), "ok");

    // `start` adds no admin beside existing users.
    local.stop();
    assert!(local.start(&["--port", "0"]).contains("psql postgresql://root@"));
    assert!(!local.path(PASSWORDS).exists());
}

#[test]
fn a_node_without_tls_runs_only_on_request() {
    let (local, _held) = plain_node();
    local.run(&SERVE).fails(&["seedbed certs --config node.toml", "--insecure"]);
    local.run(&["serve", "--driver", "--config", "node.toml"]).fails(&["--insecure"]);
    local.run(&["serve", "--insecure", "--config", "node.toml"]).fails(&["listen at"]);
    for (value, said) in [("1", "listen at"), ("0", "[tls]"), ("", "[tls]"), ("no", "must be 1 or 0")] {
        let ended = local.command(PROGRAM).args(SERVE).env("SEEDBED_INSECURE", value).output().unwrap();
        assert!(String::from_utf8_lossy(&ended.stderr).contains(said), "{value}: {ended:?}");
    }
}

#[test]
fn a_secret_that_all_can_read_is_refused() {
    let (local, _held) = plain_node();
    add_tls(&local);
    local.run(&["certs", "--config", "node.toml", "--user", "own", "--user", "ann"]).ok();
    let login = "addresses = ['127.0.0.1:1']\nsasl = 'SCRAM-SHA-256'\nusername = 'u'";
    let sections = format!(
        "[postgres]\nlisten = '127.0.0.1:0'\ncert = 'certs/user-own.crt'\nkey = 'certs/user-own.key'\n\
         [brokers.inline]\n{login}\npassword = 'sesame'\n[brokers.filed]\n{login}\npassword_file = 'secret'\n"
    );
    local.write("node.toml", local.read("node.toml") + &sections);
    local.write("secret", "sesame");
    let secrets = ["certs/node1.key", "certs/ca.key", "certs/user-own.key", "node.toml", "secret"];
    secrets.iter().for_each(|name| local.chmod(name, 0o640));
    local.run(&SERVE).fails(&["listen at"]);

    for name in secrets {
        local.chmod(name, 0o604);
        local.run(&SERVE).fails(&[name, "chmod 600"]);
        local.chmod(name, 0o600);
    }
    local.chmod("certs/user-ann.key", 0o644);
    local.run(&["sql", "--config", "certs/user-ann.toml", "SELECT 1"]).fails(&["user-ann.key", "chmod 600"]);
}

#[test]
fn sasl_plain_without_tls_must_be_asked_for() {
    let (local, _held) = plain_node();
    add_tls(&local);
    local.chmod("node.toml", 0o600);
    let broker = "[brokers.main]\naddresses = ['127.0.0.1:1']\nsasl = 'PLAIN'\nusername = 'u'\npassword = 'sesame'\n";
    local.write("node.toml", local.read("node.toml") + broker);
    local.run(&SERVE).fails(&["brokers.main", "unencrypted", "tls = false"]);
    local.write("node.toml", local.read("node.toml") + "tls = false\n");
    local.run(&SERVE).fails(&["listen at"]);
}
