use std::io::Read;
use std::process::Stdio;

use super::{Local, PROGRAM};

const ROWS: &str = "CREATE TABLE t (k INT PRIMARY KEY, s STRING, d DOUBLE, n DECIMAL(30, 2), b BINARY, y BOOLEAN);
    INSERT INTO t VALUES (1, NULL, NULL, NULL, NULL, NULL), (2, '', 'NaN', '1234567890123456789012.50', X'00ff', true),
        (3, 'a,\"b\"\nü', 0.5, -1, X'', false)";

#[test]
fn each_format_tells_null_from_the_empty_string() {
    let local = Local::started(1);
    local.csv(ROWS);
    let print = |options: &[&str], query| local.run(&[&["sql"], options, &[query]].concat()).ok();
    let (two, all) = ("SELECT s FROM t WHERE k < 3 ORDER BY k", "SELECT * FROM t ORDER BY k");
    assert_eq!(print(&[], two), "+---+\n| s |\n+---+\n|   |\n|   |\n+---+\n", "as scripts expect it");
    assert_eq!(print(&["--format", "table"], two), "+------+\n| s    |\n+------+\n| NULL |\n|      |\n+------+\n");
    assert_eq!(print(&["--null", "-"], two), "+---+\n| s |\n+---+\n| - |\n|   |\n+---+\n");
    assert_eq!(
        print(&["--format", "csv"], all),
        "k,s,d,n,b,y\n1,,,,,\n2,\"\",NaN,1234567890123456789012.50,\\x00ff,true\n3,\"a,\"\"b\"\"\nü\",0.5,-1.00,\\x,false\n"
    );
    assert_eq!(
        print(&["--format", "json"], all),
        r#"[{"k":1,"s":null,"d":null,"n":null,"b":null,"y":null},
 {"k":2,"s":"","d":"NaN","n":1234567890123456789012.50,"b":"\\x00ff","y":true},
 {"k":3,"s":"a,\"b\"\nü","d":0.5,"n":-1.00,"b":"\\x","y":false}]
"#
    );
    let join = "SELECT a.k, b.k, NULL AS z FROM t a JOIN t b ON a.k + 2 = b.k";
    assert_eq!(print(&["--format", "jsonl"], join), "{\"k\":1,\"k_2\":3,\"z\":null}\n");
    let none = "SELECT k FROM t WHERE k > 3";
    assert_eq!(print(&[], none), "+---+\n| k |\n+---+\n+---+\n");
    assert_eq!(print(&["--format", "csv"], none) + &print(&["--format", "json"], none), "k\n[]\n");
}

#[test]
fn a_script_is_split_outside_quotes_and_comments_in_any_encoding() {
    let local = Local::started(1);
    let script = "-- it's; a comment\nSELECT 'a;''b' AS \"x;\"; /* ; /* ' */ ; */ ;;\nSELECT E'\\';' AS `y;`;\n\
        SELECT $q$;$$'$q$ AS ü -- no semicolon;\n";
    let expected = "x;\na;'b\ny;\n';\nü\n;$$'\n";
    assert_eq!(local.csv(script), expected);
    let windows = format!("\u{feff}{}", script.replace('\n', "\r\n"));
    local.write("utf8.sql", &windows);
    local.write("utf16.sql", windows.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>());
    assert_eq!(local.run(&["sql", "--format", "csv", "-f", "utf8.sql", "-f", "utf16.sql"]).ok(), expected.repeat(2));

    local.write("latin1.sql", b"CREATE TABLE t (k INT PRIMARY KEY);\nSELECT '\xfc'");
    local.run(&["sql", "-f", "latin1.sql"]).fails(&["latin1.sql is not UTF-8 text (line 2)"]);
    let failing = b"CREATE TABLE u (k INT PRIMARY KEY);\n\n-- next\nSELECT * FROM nothing;\nDROP TABLE u;";
    local.run_with_input(&["sql"], failing).fails(&["standard input, line 4", "[unknown_table]"]);
    local.run_with_input(&["sql"], b"SELECT 1; /* open").fails(&["[syntax]"]);
    assert_eq!(local.csv("SHOW TABLES"), "table_name\nu\n");
}

#[test]
fn a_wait_moves_to_another_node_and_a_write_of_unknown_outcome_does_not() {
    let local = Local::started(3);
    local.csv(
        "CREATE TABLE t (k INT PRIMARY KEY); INSERT INTO t SELECT * FROM generate_series(1, 2000);
         CREATE MATERIALIZED VIEW v WITH (fill_rate_limit = 1, fill_chunk_rows = 1) AS SELECT k FROM t",
    );
    let job = local.csv("SELECT job_id FROM sys.fills").lines().nth(1).unwrap().to_owned();
    let spawn = |config: &str, statements: &[&str]| {
        let mut command = local.command(PROGRAM);
        command.args(["sql", "--config", config]).args(statements);
        command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    };
    let first = ["SET read_staleness = '1s'", "INSERT INTO t VALUES (0)"];
    let mut waiting = spawn("seedbed-data", &[first[0], first[1], "WAIT FOR MATERIALIZED VIEW v TIMEOUT '60s'"]);
    waiting.stdout.as_mut().unwrap().read_exact(&mut [0; "done\n1 rows\n".len()]).unwrap();
    local.kill_node(1);
    local.csv(&format!("CANCEL JOB {job}"));
    let told = String::from_utf8(waiting.wait_with_output().unwrap().stderr).unwrap();
    assert!(told.contains("using node 2") && told.contains("no materialized view"), "{told}");

    // Without a majority the write stays on node 2 until that node dies.
    local.kill_node(3);
    let mut writing = spawn("seedbed-data/node2.toml", &["SELECT 1", "INSERT INTO t VALUES (-1)"]);
    writing.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    local.run(&["sql", "--node", "2", "--timeout", "1s", "SHOW TABLES"]);
    local.kill_node(2);
    let told = String::from_utf8(writing.wait_with_output().unwrap().stderr).unwrap();
    assert!(told.contains("[unknown_outcome]") && !told.contains("none of the"), "{told}");
}

/// util-linux's `script` provides the terminal.
#[cfg(target_os = "linux")]
#[test]
fn wait_for_shows_its_progress_on_a_terminal_only() {
    let local = Local::started(1);
    local.csv(
        "CREATE TABLE t (k INT PRIMARY KEY); INSERT INTO t SELECT * FROM generate_series(1, 2000);
         CREATE MATERIALIZED VIEW v WITH (fill_rate_limit = 10, fill_chunk_rows = 5) AS SELECT k FROM t",
    );
    local.write("wait.sql", "WAIT FOR MATERIALIZED VIEW v TIMEOUT '3s'");
    let shown = super::until("a terminal shows the progress", || {
        let mut script = local.command("script");
        script.env("SEEDBED", PROGRAM).args(["-qc", "\"$SEEDBED\" sql -f wait.sql", "/dev/null"]);
        let shown = String::from_utf8(script.stdin(Stdio::null()).output().unwrap().stdout).unwrap();
        shown.contains(" of 2000 rows").then_some(shown)
    });
    assert!(shown.contains("\rv [") && shown.contains("[deadline]"), "{shown:?}");
    let piped = local.run(&["sql", "WAIT FOR MATERIALIZED VIEW v TIMEOUT '1s'"]).fails(&["[deadline]"]);
    assert!(!piped.err.contains('\r'), "{piped:?}");
}
