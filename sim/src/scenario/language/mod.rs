//! Every key of a scenario file, declared once: its type, range, default and help.
//!
//! The sections are here, the steps are in [`step`], and each family of [faults](super::fault) has its own verbs.

pub(super) mod step;

use std::sync::LazyLock;

use seedbed_world::image::SECTOR_BYTES_MAX;
use serde_json::json;

use super::clients::Protocol;
use super::condition::Condition;
use super::durable::{FileKind, StepKind, When};
use super::fault::Side;
use super::fault::requests::request_key;
use super::fault::storm::StormKind;
use super::happened::Happened;
use super::kafka::{BROKERS_MAX, PARTITIONS_MAX};
use super::keys::*;
use super::position::among;
use super::progress::FillDetail;
use super::raw::{Key, Shape};
use super::target::{Target, table_name};
use super::{Each, Scenario};
use crate::oracle::NAMES;

/// The largest seed that is exact in JSON and in spreadsheets.
pub(super) const SEED_MAX: i64 = (1 << 53) - 1;

pub(crate) const WORKLOADS: &[&str] =
    &["mutate", "increment", "transfer", "nexmark", "metrics", "ddl", "check", "produce"];

const OUTCOMES: &[&str] = &["pass", "safety", "liveness", "panic", "vacuous"];

#[rustfmt::skip]
pub(super) static SCENARIO: LazyLock<Key> = LazyLock::new(|| {
    let seed = count("", i64::MIN, i64::MAX, "").with("minimum", 0).with("maximum", SEED_MAX);
    table("", "A scenario: a cluster, steps, faults, and what must be true at the end. The file begins with a comment \
        that states its goal.", vec![
        text("title", "One line that says what the scenario shows. Default: the comment's first sentence."),
        texts("sql", "Statements with semicolons between them, a `.sql` file, or a list of both. They run before the \
            steps. `COPY table FROM 'file'` loads data. With this key, the run waits for each fill that a rule names and nothing drops, \
            and `result` defaults to the rows of those views."),
        step::unknown("The `unknown` of each step that has none and can take it. Default: `retry` in a file with `sql`, \
            else `fail`."),
        map("matrix", "Makes several scenarios of one file. Each key is an axis with a list of values or of tables. \
            `$AXIS` or `$AXIS.key` in a string stands for the value. A seed runs one combination; there are at most \
            1000. Variables are replaced in strings and quoted keys, but not in SQL files. All combinations share \
            `title`, `seeds`, `result` and `outcome`.",
            any("", json!({ "type": "array", "minItems": 1 }), "")),
        list("seeds", "Pinned seeds. They run every time, and each may have a story snapshot.", seed)
            .with("uniqueItems", true),
        time("budget", "The virtual time after which the run fails with `liveness`.")
            .or(Scenario::USUAL_BUDGET.to_string()),
        flag("wait_for_faults", "The calm waits for the written ends of faults: each `for` and `restart_after`, the \
            `after` of each rule, all crashes of a `crash_loop`, and all faults of each storm. The wait counts against \
            `budget`. It does not cover a count of messages or of disk operations, because those need \
            work.").or(false),
        flag("accept_data_loss", "The run may pass although the simulator's remedy gives rows up, or a recovery leaves \
            them on a replica that it passes over. A loss without a proof still fails.").or(false),
        cluster(),
        step::steps("step", "The steps, in order. Each has one action and waits for the step before it."),
        list("on", "Rules. Each injects a fault, sends statements or runs a script when its trigger occurs.", rule()),
        list("workload", "Clients that run concurrently with the steps.", workload()),
        list("storm", "Random faults, drawn by the seed.", storm()),
        expect(),
    ])
});

#[rustfmt::skip]
fn cluster() -> Key {
    table("cluster", "The nodes and their disks.", vec![
        count("nodes", 1, 99, "The number of nodes, at most 99.").or(Scenario::USUAL_NODES),
        flag("server_defaults", "The nodes start from the real server's default options. The simulator's own defaults \
            have smaller sizes and longer election timeouts."),
        table("options", "The engine's options, for every node.", Vec::new()).open(),
        table("disks", "The size and the speed of each node's disk.", vec![
            count("capacity", 1 << 20, 1 << 40, "The size in bytes. Default: 8 GiB."),
            count("bytes_per_second", 1_000, 1 << 40, "The rate at which a sync makes bytes durable. Default: 256 MiB \
                a second."),
            time("read_page", "The time to read 4096 bytes. Default: none."),
            count("sector_bytes", 1, SECTOR_BYTES_MAX as i64, "The unit that a power loss keeps or loses as a whole: a \
                power of two up to 65536. Default: 512."),
        ]),
        crate::scenario::environment::key(),
        map("first_leaders", "REGIONS = NODE: the node that first leads `meta`, `orders/0`, `orders/*` or `*`. The most \
            specific entry applies, if the node has a replica and no fault disturbs the region's creation. Default: \
            meta spreads the leaders.", target("", "")),
        table("store", "Starts the nodes from stored data folders instead of empty disks. Only the oracles \
            `availability`, `disk_images`, `leaks`, `ledger`, `liveness` and `replicas` apply.", vec![
            text("file", "A .tar.gz with the data folders, relative to the scenario.")
                .required("a .tar.gz with the stores of the nodes"),
            text("folder", "The folder in the archive that holds n1, n2, .. or data1, data2, .. Default: its top."),
        ]),
        map("clients", "The clients that have their own frontend, connections and route cache. Each key is the \
            `client` of a step or the `name` of a workload. The key `steps` stands for the steps that name no \
            `client`. All other clients share one frontend.",
            table("", "One client, or each client of one workload.", vec![
                key("beside", Shape::Target(is::<Target>), json!({ "type": "string" }),
                    "The client is on this node's side of every partition and isolation. `every node` spreads a \
                    workload's clients over the nodes. Default: no partition affects it."),
                time("within", "The timeout of the client's statements. A client of a workload gives the statement up \
                    and continues. A step follows its `unknown`."),
                count("session_statements", 1, MANY, "The client opens a new session after this many statements. \
                    Default: never."),
                word("protocol", is::<Protocol>, &Protocol::WORDS, "The client uses the PostgreSQL port of the step's \
                    `node`, or else of the node that it is `beside`, or else of n1. `postgres` sends simple queries. \
                    `postgres_extended` prepares them and fetches binary rows. The client reconnects without its \
                    settings and never resends, so a lost connection is an `unknown_outcome`. After the error 57P01 of \
                    a clean stop, it waits for its node and connects again. Default: it has a frontend of its own."),
                text("user", "The user that a client with a `protocol` logs in as. A step must create it. \
                    Required with `protocol`."),
                text("password", "That user's password. Required with `protocol`."),
            ])),
        table("kafka", "A simulated Kafka cluster. A source names it with `broker = 'kafka'`.", vec![
            count("brokers", 1, BROKERS_MAX.into(), "The number of brokers, at most 9.").or(2),
            map("topics", "TOPIC = PARTITIONS: the topics, each with its number of partitions, at most 1000.",
                count("", 1, PARTITIONS_MAX.into(), "")).marked_required().implied(toml::Table::new()),
        ]),
    ])
}

/// Its undeclared keys are fields of the rule's event.
#[rustfmt::skip]
fn rule() -> Key {
    let events: Vec<&str> = engine::event::SCHEMA.iter().map(|(name, _)| *name).collect();
    let when = |name, help| word(name, is::<When>, When::WORDS, help).required("before or after");
    let axis = json!({ "type": "string", "pattern": "^\\$" });
    let range = list("", "", count("", 1, i64::MAX, "An end of the range.")).with("minItems", 2).with("maxItems", 2);
    let nth = json!({ "oneOf": [count("", 1, i64::MAX, "The number of the occurrence.").schema, range.schema, axis] });
    let one_step = json!({ "$ref": "#/$defs/step" });
    let script = json!({ "type": "array", "items": one_step, "minItems": 1 });
    let triggers = [&["event"][..], &["durable"], &["sending"], &["fill", "progress"]];
    table("", "", vec![
        text("name", "The rule's name, for reports and for `wait = { fired = .. }`."),
        word("event", |name| Condition::of(name).map(drop), &events, "Triggers at this event of the engine. Further \
            keys of the rule filter by the event's fields. A filter that can match nothing is refused; each field is \
            checked alone. Free text, such as a `reason`, is not checked, and matches only as a whole."),
        table("durable", "Triggers just before or after a disk operation that makes something durable.", vec![
            word("file", is::<FileKind>, FileKind::WORDS, "The kind of file or folder.").required("the kind of file"),
            word("step", is::<StepKind>, StepKind::WORDS, "The operation.").required("fsync, rename or remove"),
            when("when", "Whether the rule fires before or after the operation."),
        ]),
        table("sending", "Triggers just before or after a node sends a message.", vec![
            request_key("kind", "The kind of request.").required("the kind of request"),
            word("side", is::<Side>, Side::WORDS, "Whether the message is the request or its answer.")
                .required("request or answer"),
            when("when", "Whether the rule fires before or after the message is sent."),
        ]),
        text("fill", "The view, index or sink in whose fill the rule fires. It goes with `progress`. If a step \
            replaces the view, the rule fires only in the successor's fill, and the view's name in a target means the \
            successor once that exists. For a sink, the rule fires in the first fill that reaches its progress. To aim \
            at a sink's refill, create the sink on an empty table."),
        any("progress", json!({ "type": ["string", "integer", "array"] }), "How much of a feeder region is durably \
            stored when the rule fires: a share (\"50%\"), a number of rows (128), \"first batch\", or a batch that \
            the seed draws (\"any\", \"20%..80%\"), each optionally \"of round 2\"; or \"end of round 1\", or \"going \
            live\". The region is the one that `region` names, each one with `each`, or else the first one that has \
            rows. `region` may belong to a hidden stage, such as `__delays_1/0`. `times` and `node` do not apply."),
        any("nth", nth, "Fires at the n-th occurrence of the trigger. With [from, to], the seed draws n. \
            With `progress`, fires in the n-th fill of that name, such as that of a REFILL.").or(1),
        count("times", 1, MANY, "Fires at up to this many consecutive occurrences.").or(1),
        time("after", "Fires this long after the trigger."),
        flag("at_once", "The node that the rule's first step kills writes and sends nothing after the event.").or(false),
        flag("race", "With `progress`: the batches beyond the rule's place race its fault, so the fill may resume at a \
            later row.").or(false),
        parsed("each", is::<Each>, "Counts and fires separately for each `node`, `region`, `region of TABLE` or \
            `replica`."),
        key("do", Shape::OneOrMore(Box::new(step::item())), json!({ "oneOf": [one_step, script, axis] }),
            "A step, or a list of steps: a script. With `progress`, the fill stays at its row until the last step has \
            taken effect. The steps are those of `step`, without `measure` and `ending`. `sql` may also be `START \
            WORKLOAD name`. If `do` has only `sql`, its statements are sent until they succeed. A rule that writes \
            waits until every feeder region has begun round 1, so that round has the same rows at every seed.")
            .marked_required(),
        target("node", "Only the triggers on this node count."),
    ]).open().with("required", ["do"]).with("oneOf", triggers.map(|keys| json!({ "required": keys })))
}

#[rustfmt::skip]
fn workload() -> Key {
    let weights = ["insert", "update", "delete", "read"].map(|of| count(of, 0, MANY, &format!("The weight of {of}s.")));
    table("", "A group of clients. It ends after `ops` statements.", vec![
        text("name", "The workload's name, for reports. If a rule has `START WORKLOAD` with this name, the workload \
            waits for that rule. It runs once, even if the rule fires again."),
        word("kind", |kind| among("a workload", kind, WORKLOADS), WORKLOADS, "What the clients do. They begin when \
            their table exists."),
        text("sql", "In place of `kind`: your own statements, or a `.sql` file. `\\set` lines draw their parameters. \
            `ops` counts the runs of the whole script. The script begins once each of its tables has rows, and the \
            CREATE, INSERT and `load` steps directly after those rows have run. A fault, a `sleep` or a `wait` starts \
            it earlier. So does `WAIT FOR`, once any table has rows."),
        parsed("table", |name| table_name(name).map(drop), "The table. For `produce`, a source. For `ddl`, the prefix \
            of the tables that it creates. `nexmark` and `check` have none."),
        text("column", "For `increment`: the column that is incremented."),
        text("query", "For `check`: a query that must never return a row. After its `ops`, one client reads again \
            whenever the query's tables or the catalog change, and once more at the end. In that time, an error that \
            is not forbidden counts as a skip."),
        count("rows", 1, MANY, "For `increment`: the workload begins when the table has this many rows.").or(1),
        count("clients", 1, 1_000, "The number of clients, at most 1000.").or(1),
        count("ops", 1, MANY, "The number of statements of all clients together.")
            .required("the number of statements after which the workload ends"),
        percent("load_percent", 100, "The first quarter of `ops` measures the cluster's throughput, and the rest runs \
            at this share of it. It needs enough clients to saturate the cluster. Default: full speed."),
        time("sleep", "How long a client waits before each statement, or before each run of a script. Default: none."),
        text("data", "A text that seeds the workload's statements, together with the workload's `name`. Default: the \
            scenario's name."),
        table("mix", "The weight of each kind of statement. Required for `mutate`, `transfer` and `produce`. A client \
            of `mutate` that has no rows inserts, whatever the weights.", weights.into()),
        list("forbid", "For `check` and `sql`: errors that fail the run after a client's first answer. Otherwise the \
            client retries them, and the summary counts them. With this key, a script repeats its queries after its \
            `ops`, as a `check` does. It does not repeat its writes.", word("", is_retried, RETRIED, "")),
        time("staleness", "For `mutate`, `transfer`, `check` and `sql`: reads may be this old, and may go to any replica. \
            Default: none."),
    ])
}

#[rustfmt::skip]
fn storm() -> Key {
    table("", "Random faults within a span of time.", vec![
        text("name", "The storm's name, for reports."),
        list("kinds", "The kinds of fault that are drawn.", word("", is::<StormKind>, StormKind::WORDS, ""))
            .marked_required().with("minItems", 1).with("uniqueItems", true),
        text("after_rule", "The name of a rule. `from` and `until` then count from its first firing, so a storm can \
            begin in a fill. The storm never begins if the rule does not fire."),
        time("from", "When the storm begins, counted from the first step.").required("when the storm begins"),
        time("until", "When the storm ends, counted from the first step.").required("when the storm ends"),
        time("every", "The mean time between two faults of one kind.").or("5s"),
        list("targets", "The targets that each fault draws from. Default: any node, and meta's leader. `partition` and \
            `cut` ignore this key. A leader transfer moves the region that the target names, or any \
            region.", target("", "")),
    ])
}

#[rustfmt::skip]
fn expect() -> Key {
    let list = |name, help, item| list(name, help, item).implied(toml::value::Array::new());
    table("expect", "What must be true at the end of a run.", vec![
        list("result", "Queries whose rows are the same for every seed. They are compared with the scenario's \
            snapshot. `now()`, `random()`, `sys.regions` and LIMIT without ORDER BY are refused.", text("", "")),
        list("holds", "Queries that must return no row at the end.", text("", "")),
        list("happened", "Sentences about what must have happened; otherwise the run is `vacuous`. Each may end with \
            \"at least N times\", \"at most N times\", both, or \"exactly N times\". A count above the upper bound \
            fails with `safety`. The sentences:",
            parsed("", is::<Happened>, "")).also(&Happened::forms().join(" | ")),
        list("exempt", "Oracles whose findings are reported but do not fail the run.",
            table("", "One exempt oracle.", vec![
                word("oracle", |name| among("an oracle", name, NAMES), NAMES, "The oracle's name.").required(""),
                text("reason", "Why the oracle does not apply.").required("why the oracle does not apply"),
            ])),
        flag("may_idle", "A fault without an effect does not make the run `vacuous`.").or(false),
        percent("scan_percent", 100, "Limits the scans of `replicas_scan` before the end of the run to this share of \
            its events. Each scan then reads one older sequence. Default: no limit."),
        percent("image_percent", 100, "Before some fsyncs, the oracle `disk_images` copies the disk, cuts the copy's \
            power and checks what is left. The first fsync of each kind of file is chosen with this chance, the second \
            with half of it, the third with a third, and so on. With this key, the simulator also reads from each new \
            leader at once, and checks each index as its fill ends. Default: none."),
        word("fills", is::<FillDetail>, FillDetail::WORDS, "Asks for a fill snapshot, with rows and keys (exact) or \
            without (bounds). A rule with `progress` asks for one too; it has the rows of each round that no \
            write can race with."),
        word("outcome", |name| among("an outcome", name, OUTCOMES), OUTCOMES,
            "How the run must end. Any value but `pass` tests that a failure is detected.").or("pass"),
    ])
}

/// The errors that the clients of `check` and `sql` retry.
const RETRIED: &[&str] = &["unknown_table", "view_not_ready"];

fn is_retried(code: &str) -> Result<(), String> {
    super::position::among("an error that clients retry", code, RETRIED).map(drop)
}
