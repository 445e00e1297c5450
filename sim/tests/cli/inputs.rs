//! A user's own scenario and data files, from the command line.

use super::command::{Project, all};

const ORDERS: &str =
    "Order ID;Country;Amount;Placed at\r\n1;DE;1.218,48;17.03.2024\r\n2;SE;9,5;04.03.2024\r\n3;DE;;01.01.2024\r\n";
const JSON: &str = "{\"order_id\": 4, \"country\": null, \"amount\": 0.1, \"placed_at\": \"2024-05-06\"}\n";

/// A project whose scenario `shop` loads three orders. `rest` begins in line 9, and `expect` ends the file.
fn shop(rest: &str, expect: &str) -> Project {
    let project = Project::new();
    project.write("scenarios/data/orders.csv", ORDERS);
    project.write("scenarios/data/more.jsonl", JSON);
    let text = format!(
        "# Goal: try a shop.\ntitle = 'shop'\n[cluster]\nnodes = 1\n[[step]]\n\
         sql = 'CREATE TABLE orders (order_id INT PRIMARY KEY, country STRING, amount DECIMAL(10, 2), placed_at DATE)'\n\
         [[step]]\nload = {{ table = 'orders', file = 'data/orders.csv' }}\n{rest}\n\
         [expect]\nholds = ['SELECT 1 FROM orders WHERE order_id < 0']\n{expect}\n"
    );
    project.write("scenarios/shop.toml", &text);
    project
}

/// What the command prints on both streams. It must exit with `code`.
#[track_caller]
fn told(project: &Project, arguments: &str, code: i32, parts: &[&str]) {
    let output = project.command(arguments).output().unwrap();
    let text = all(&output).split_whitespace().collect::<Vec<_>>().join(" ");
    assert_eq!(output.status.code(), Some(code), "{}", all(&output));
    assert!(parts.iter().all(|part| text.contains(part)), "{parts:?} in\n{}", all(&output));
}

const RUN: &str = "run shop --seeds 1..1 --jobs 1";

#[test]
fn text_files_are_loaded_and_steps_state_their_answers() {
    let steps = r#"
[[step]]
load = { table = "orders", file = "data/more.jsonl" }
[[step]]
load = { table = "orders", file = "data/orders.csv", encoding = "latin1", delimiter = ";", header = true, decimal = ",", date_format = "%d.%m.%Y", null = "-" }
[[step]]
sql = "SELECT * FROM orders ORDER BY order_id DESC"
returns = [[4, {}, 0.1, 2024-05-06], [3, "DE", {}, 2024-01-01], [2, "SE", 9.5, "2024-03-04"], [1, "DE", "1218.48", 2024-03-17]]
[[step]]
sql = "SELECT country, count(*) FROM orders GROUP BY country"
returns = [["SE", 1], [{}, 1], ["DE", 2]]
node = "n1"
[[step]]
sql = "SELECT 1 / (order_id - 1) FROM orders"
one_of = [{ rows = 4 }, { error = ["deadline", "evaluation"] }]"#;
    let project = shop(steps, "happened = ['a process crashed at most 2 times']");
    told(&project, "check shop", 0, &[]);
    told(&project, RUN, 0, &["1 pass"]);
}

#[test]
fn other_rows_than_stated_fail_with_a_diff() {
    let project =
        shop("[[step]]\nsql = 'SELECT country, count(*) FROM orders GROUP BY 1'\nreturns = [['DE', 3], ['SE', 1]]", "");
    told(&project, RUN, 10, &["line 9: the rows differ", "- [\"DE\", 3] + [\"DE\", 2]"]);
    let project = shop("[[step]]\nsql = 'SELECT * FROM orders'\none_of = [{ rows = 2 }, { error = 'deadline' }]", "");
    told(&project, RUN, 10, &["none of the 2", "2 rows expected, found 3 rows"]);
}

#[test]
fn more_than_at_most_is_a_failure() {
    let steps = "[[step]]\nrepeat = 2\nsteps = [{ restart = 'n1' }, { wait = { leader = '*' } }]";
    told(&shop(steps, "happened = ['a node was restarted at most once']"), RUN, 10, &["the count is 2"]);
}

#[test]
fn a_mistake_in_sql_or_data_is_the_scenarios() {
    let project = shop("[[step]]\nsql = 'SELECT contry FROM orders'", "");
    project.write("scenarios/data/orders.csv", &ORDERS.replace("9,5", "nine"));
    for command in ["check shop", RUN] {
        told(
            &project,
            command,
            2,
            &["shop.toml:8:35: data/orders.csv:3: column 3 \"Amount\"", "shop.toml:10:7: the engine will refuse"],
        );
    }
    let project = shop("[[step]]\nload = { table = 'orders', file = 'data/orders.csv', rows = 1000000000000 }", "");
    told(&project, "check shop", 2, &["the file has 3 rows"]);
    let view = "[[step]]\nsql = 'CREATE MATERIALIZED VIEW v WITH (fill_rate_limit = 1, fill_chunk_rows = 1) AS SELECT * FROM orders'";
    let project = shop(&format!("{view}\n[[step]]\nsql = 'SELECT * FROM v'"), "");
    told(&project, RUN, 16, &["line 11: [view_not_ready]", "a mistake in shop.toml"]);
}

#[test]
fn a_scenario_is_read_however_it_was_saved() {
    let project = shop("", "");
    let path = project.path("scenarios/shop.toml");
    let text = std::fs::read_to_string(&path).unwrap();
    let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let clean = sim::internal::Scenario::read(&path, "shop").unwrap();
    for bytes in [windows.into_bytes(), utf16, format!("#:schema ../schema.json\n{text}").into_bytes()] {
        std::fs::write(&path, bytes).unwrap();
        let read = sim::internal::Scenario::read(&path, "shop").unwrap();
        assert_eq!((&read.goal, &read.steps[0].action), (&clean.goal, &clean.steps[0].action));
    }
}

#[test]
fn a_file_past_its_limit_is_refused() {
    let project = Project::new();
    let huge = "[[step]]\nsleep = \"1ms\"\n".repeat(2_000_000);
    project.write("scenarios/huge.toml", &huge);
    told(&project, "check huge", 2, &["the limit for a scenario is 4 MiB"]);
    project.write("plan.toml", &huge);
    told(&project, "replay plan.toml --seed 1", 2, &["the limit for a", "MiB"]);
    let values: Vec<String> = (1..=1_000).map(|number| number.to_string()).collect();
    let matrix = format!("# .\n[matrix]\nn = [{}]\n[[step]]\nsleep = \"$n ms\"\n{}", values.join(","), &huge[..23_000]);
    project.write("scenarios/huge.toml", &matrix);
    told(&project, "check huge", 2, &["all cells together is 16 MiB"]);
}

#[test]
fn a_scenario_that_is_too_deep_or_too_long_is_refused_at_its_line() {
    let project = Project::new();
    let check = |steps: String, code| {
        project.write("scenarios/x.toml", &format!("# .\ntitle = 'x'\nstep = [{steps}]\nexpect.result = ['SELECT 1']"));
        super::project::installed(&project.path(""), &["check", "x"], code)
    };
    let nested = |depth| "{ repeat = 1, steps = [".repeat(depth) + "{ sleep = '1ms' }" + &"] }".repeat(depth);
    check(nested(25), 0);
    let told = check(nested(26), 2);
    assert!(told.contains("x.toml:3:") && told.contains("the limit is 25 levels"), "{told}");
    assert!(check("{ sleep = '1ms' },\n".repeat(50_000), 2).contains("the limit is 50000 steps"));
    assert!(check("{ a.b.c.d.e.f = 1 },".repeat(90_000), 2).contains("500000 braces and dots"));
}
