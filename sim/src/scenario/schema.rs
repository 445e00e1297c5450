//! The JSON schema of scenario files: for editors, so that they complete and explain. Made of the same tables as the
//! parser; a test keeps its keys equal to those that serde takes.

use engine::error::Error;
use engine::event::Event;
use serde_json::{Value, json};

use super::data::Format;
use super::decode::{EXPECTED_OUTCOMES, MODIFIERS, VERBS, WORKLOADS};
use super::durable::{FileKind, StepKind, When};
use super::fault::{Direction, DiskEffect, DiskOp, FileClass, MessageEffect, Side, StormKind};
use super::happened::Happened;
use super::kafka::{BrokerEffect, Transaction};
use crate::oracle::NAMES;

/// The schema.
pub fn schema() -> Value {
    let options: serde_json::Map<String, Value> = serde_json::to_value(super::default_options())
        .ok()
        .and_then(|options| options.as_object().cloned())
        .unwrap_or_default()
        .into_iter()
        .map(|(name, default)| (name, json!({ "type": "integer", "minimum": 0, "default": default })))
        .collect();
    json!({
        "$schema": "https://json-schema.org/draft/2020-12/schema",
        "title": "Seedbed scenario",
        "description": "A scenario: a cluster, steps, faults, and what must be true at the end. The file begins with a comment \
            that states its goal.",
        "type": "object",
        "additionalProperties": false,
        "required": ["title", "expect"],
        "properties": {
            "title": text("One line that says what the scenario shows."),
            "seeds": { "type": "array", "items": { "type": "integer", "minimum": 0, "maximum": (1u64 << 53) - 1 },
                       "uniqueItems": true,
                       "description": "Pinned seeds. They run every time, and each may have a story snapshot." },
            "matrix": { "type": "object", "description":
                "Makes several scenarios of one file. Each key is an axis with a list of values or of tables. `$AXIS` or \
                 `$AXIS.key` in a string stands for the value. A seed runs one combination; there are at most 1000.",
                "additionalProperties": { "type": "array", "minItems": 1 } },
            "budget": time("The virtual time after which the run fails with `liveness`. Default: 10m."),
            "cluster": cluster(options),
            "step": { "type": "array", "items": { "$ref": "#/$defs/step" },
                      "description": "The steps, in order. Each has one action and waits for the step before it." },
            "on": { "type": "array", "items": rule(), "description":
                "Rules. Each injects a fault or sends a statement when its trigger occurs." },
            "workload": { "type": "array", "items": workload(), "description": "Clients that run concurrently with the steps." },
            "storm": { "type": "array", "items": storm(), "description": "Random faults, drawn by the seed." },
            "expect": expect(),
        },
        "$defs": {
            "step": step(),
            "time": { "type": "string", "pattern": "^( *[0-9]+(\\.[0-9]+)? *(ms|s|min|m|h|d|w))+ *$", "description":
                "A duration in virtual time, like \"300ms\", \"1.5s\" or \"1h 30m\". The units are ms, s, m or min, h, d and w." },
            "target": { "type": "string", "description":
                "One or more nodes: n1, every node, random node, leader of TABLE/N, every leader of TABLE, follower of TABLE/N, \
                 random replica of TABLE/N, random follower of TABLE/N, meta leader, meta follower or old leader. In a rule, \
                 `it` is the node or the region of the trigger, as in `leader of it`." },
            "regions": { "type": "string", "description": "One or more regions: TABLE/N, TABLE/*, meta or *." },
        },
    })
}

fn cluster(options: serde_json::Map<String, Value>) -> Value {
    object(
        "The nodes and their disks.",
        json!({
            "nodes": count(1, "The number of nodes, at most 99. Default: 3."),
            "options": object("The engine's options, for every node.", options.into()),
            "disks": object("The size and the speed of each node's disk.", json!({
                "capacity": count(1 << 20, "The size in bytes. Default: 8 GiB."),
                "bytes_per_second": count(1_000, "The rate at which a sync makes bytes durable. Default: 256 MiB a second."),
                "read_page": time("The time to read 4096 bytes. Default: none."),
                "sector_bytes": count(1, "The unit that a power loss keeps or loses as a whole: a power of two up to 65536. Default: 512."),
            })),
            "clients": { "type": "object", "additionalProperties": client(), "description":
                "The clients that have their own frontend, connections and route cache. Each key is the `client` of a step or the \
                 `name` of a workload. All other clients share one frontend." },
            "kafka": object("A simulated Kafka cluster. A source names it with `broker = 'kafka'`.", json!({
                "brokers": count(1, "The number of brokers, at most 9. Default: 2."),
                "topics": { "type": "object", "additionalProperties": { "type": "integer", "minimum": 1 },
                    "description": "TOPIC = PARTITIONS: the topics, each with its number of partitions, at most 1000." },
            })),
            "store": object("Starts the nodes from stored data folders instead of empty disks.", json!({
                "file": text("A .tar.gz with the data folders, relative to the scenario."),
                "folder": text("The folder in the archive that holds n1, n2, .. or data1, data2, .. Default: its top."),
            })),
        }),
    )
}

fn client() -> Value {
    object(
        "One client, or each client of one workload.",
        json!({
            "beside": text("The client is on this node's side of every partition and isolation. `every node` spreads a workload's \
                clients over the nodes. Default: a partition does not cut the client off."),
            "within": time("The timeout of the client's statements. A client of a workload gives the statement up and continues. \
                A step follows its `unknown`."),
            "session_statements": count(1, "The client opens a new session after this many statements. Default: never."),
            "protocol": words("The client sends its statements to a node's PostgreSQL port. Default: it has a frontend of its own.",
                &super::clients::Protocol::WORDS),
            "user": text("The user that a client with a `protocol` logs in as. A step must create it."),
            "password": text("That user's password."),
        }),
    )
}

fn step() -> Value {
    let mut properties = serde_json::Map::new();
    properties.extend(VERBS.iter().map(|verb| (verb.to_string(), action(verb))));
    for (word, verbs) in MODIFIERS {
        let mut schema = modifier(word);
        let meaning = schema["description"].as_str().unwrap_or_default();
        schema["description"] = format!("{meaning} Applies to `{}`.", verbs.join("`, `")).into();
        properties.insert((*word).to_string(), schema);
    }
    let one: Vec<Value> = VERBS.iter().map(|verb| json!({ "required": [verb] })).collect();
    json!({ "type": "object", "additionalProperties": false, "properties": properties, "oneOf": one,
            "description": "One action, with the keys that apply to it." })
}

fn action(verb: &str) -> Value {
    match verb {
        "sql" => text("Runs one SQL statement. It must succeed, unless `error` or `one_of` says otherwise."),
        "load" => load(),
        "produce" => produce(),
        "broker" => object(
            "Injects a fault into the Kafka cluster.",
            json!({
                "effect": words("What happens. `expire` deletes the messages that every source has stored, and `expire_all` deletes \
                    all. `change_id` makes the topic look deleted and created again.", BrokerEffect::WORDS),
                "topic": text("For the effects on a topic: the topic. Default: all."),
                "number": count(1, "For `down`: the broker. Default: all."),
                "times": count(1, "For `lose_answers` and `cut_answers`: the number of answers. Default: 1."),
                "for": time("For `down`: the length of the outage; default: until the end. For `move_leaders`: the time without a \
                    leader; default: none."),
            }),
        ),
        "join" => text("Waits for the step that was given this name with `start`, and checks its answer."),
        "wait" => object(
            "Waits until one condition holds. A timeout fails the run with `liveness`.",
            json!({
                "ready": text("This table exists, or this view is filled."),
                "leader": regions("Each of these regions has a leader that responds."),
                "converged": regions("All replicas of these regions have the same content."),
                "up": target("These nodes are running."),
                "down": target("These nodes are not running."),
                "event": text("The engine has emitted this event since the last wait for it: EVENT [on nN] [with FIELD = VALUE \
                    [and FIELD >= NUMBER ..]]."),
                "fired": text("The rule of this name has fired."),
                "within": time("The timeout. Default: 60s."),
            }),
        ),
        "check" => text("Runs a query that must return no row."),
        "sleep" => time("Lets virtual time pass."),
        "repeat" => count(1, "Runs `steps` this many times, at most 1000000."),
        "power_loss" => {
            target("Cuts the power of these nodes. Unsynced writes may be lost, and peers are not notified.")
        }
        "crash" => {
            target("Kills the process on these nodes. The page cache survives, and peers see closed connections.")
        }
        "restart" => target("Starts these nodes. A running node is crashed first."),
        "crash_loop" => target("Kills the process on these nodes repeatedly, each time soon after it starts."),
        "wipe" => {
            target("Cuts the power of these nodes and erases their disks. Without `restart_after` they never return.")
        }
        "wipe_replica" => {
            target("Cuts the power of these nodes and erases one replica: of the named region, or a random one.")
        }
        "wipe_log" => target("Cuts the power of these nodes and erases their write-ahead log."),
        "lose_log_end" => target(
            "Cuts the power of these nodes and removes acknowledged entries from the end of their log. It removes only entries \
             that a node holds as a follower and that all other replicas, at least two, have durably.",
        ),
        "pause" => target("Suspends these nodes without killing them."),
        "resume" => target("Lets these paused nodes continue."),
        "slow" => target("Slows these nodes down with many short pauses."),
        "transfer_leader" => {
            text("Asks a leader to hand over: of this region (TABLE/N, meta), or of a random one (TABLE/*, *).")
        }
        "isolate" => target("Cuts these nodes off from all others."),
        "starve" => target("Cuts these nodes off until they can catch up only by a snapshot."),
        "partition" => json!({ "type": "array", "minItems": 2, "maxItems": 2,
            "items": { "type": "array", "items": { "$ref": "#/$defs/target" } },
            "description": "Cuts two groups of nodes off from each other, like [[\"n1\"], [\"n2\", \"n3\"]]." }),
        "link" => object(
            "Makes network links slow, narrow or lossy.",
            json!({
                "node": target("One end of the links."),
                "to": target("The other end. Default: all nodes and clients."),
                "direction": words("The direction that is affected, as `node` sees it. Default: both.", Direction::WORDS),
                "latency": time("The extra latency."),
                "bytes_per_second": count(1_000, "The bandwidth, shared by all connections of a link."),
                "loss_percent": percent(100, "The share of packets that are lost and retransmitted."),
                "for": time("The fault ends after this time, but not before it has slowed something. Default: at `heal` or at the end."),
            }),
        ),
        "clog" => target("Holds the traffic of these nodes, then delivers all of it at once."),
        "reset" => target("Resets the connections of these nodes. Both ends are notified."),
        "half_open" => target("Makes these nodes forget their connections. The other ends are not notified."),
        "heal" => json!({ "const": true, "description": "Ends all partitions, clogs and link faults." }),
        "cut" => object(
            "Loses or delays the requests or the answers of one kind.",
            json!({
                "kind": words("The kind of request.", &request_kinds()),
                "side": words("Whether the request or its answer is affected.", Side::WORDS),
                "nth": count(1, "The first matching message that is affected. Default: 1."),
                "times": count(1, "The number of messages that are affected. Default: 1."),
                "late": time("The messages are not lost. They arrive this much later, after the sender has moved to another connection."),
                "from": target("Only requests from these nodes match."),
                "to": target("Only requests to these nodes match."),
            }),
        ),
        "messages" => object(
            "Loses, delays or repeats messages of several kinds or of all kinds.",
            json!({
                "effect": words("What happens to a request: it is lost, its answer is lost, it arrives after its connection broke, or \
                    it succeeds and arrives again.", MessageEffect::WORDS),
                "kinds": { "type": "array", "items": { "enum": request_kinds() }, "minItems": 1, "description":
                    "The kinds of request. Default: all, except that `close`, `pin` and `unpin` are late or repeated only if listed. \
                     `sql` is never repeated." },
                "percent": percent(100, "The chance that a message is affected. Default: 100."),
                "times": count(1, "The most messages of each kind that are affected. Default: 1."),
                "delay": time("For `late` and `repeat`: the request arrives after this time, or when the faults are lifted."),
                "for": time("No message is affected after this time. Default: the end."),
            }),
        ),
        "disk" => object(
            "Makes disk operations fail, stall or damage data.",
            json!({
                "node": target("The nodes whose disks are affected."),
                "files": words("The class of files that is affected. Default: any.", FileClass::WORDS),
                "op": words("The operation that is affected.", DiskOp::WORDS),
                "nth": count(1, "The first matching operation that is affected. Default: 1."),
                "times": count(1, "The number of operations that are affected. Default: all, until the fault ends."),
                "effect": words("What happens to an affected operation.", DiskEffect::WORDS),
                "delay": time("The extra time that each operation takes with the effect `slow`."),
                "for": time("The fault ends after this time, but not before it has affected an operation. Default: at the end."),
            }),
        ),
        "clock" => object(
            "Makes the wall clock of nodes wrong.",
            json!({
                "node": target("The nodes whose clocks are affected."),
                "offset": { "type": "string", "pattern": "^-?( *[0-9]+(\\.[0-9]+)? *(ms|s|min|m|h|d|w))+ *$", "description":
                    "The clock jumps by this duration. A minus sign sets it back." },
                "drift_ppm": { "type": "integer", "minimum": -500_000, "maximum": 500_000, "description":
                    "The clock runs faster by this many parts per million, or slower if the number is negative." },
                "freeze": time("The clock stops for this long, and then continues from where it stopped."),
                "for": time("The clock is corrected after this time. Default: at the end."),
            }),
        ),
        _ => {
            json!({ "type": "object", "description": "Sets options of the engine. Each node gets them at its next start." })
        }
    }
}

fn produce() -> Value {
    object(
        "Appends messages to a topic, as one record batch in each partition. It takes no virtual time.",
        json!({
            "topic": text("The topic."),
            "partition": count(0, "The partition. Default: each key chooses among the partitions that the topic started with."),
            "messages": { "type": "array", "minItems": 1, "description": "The messages, in order.",
                "items": object("One message.", json!({
                    "key": text("The key. Default: null."),
                    "value": text("The value, usually JSON. Default: null, which deletes the key's row."),
                    "timestamp": count(0, "Milliseconds since 1970. Default: 2013-01-01."),
                    "headers": { "type": "object", "additionalProperties": { "type": "string" },
                        "description": "NAME = \"VALUE\": the headers." },
                })) },
            "gzip": { "type": "boolean", "description": "Compresses the batches. Default: false." },
            "transaction": words("Puts the messages into a transaction that ends this way. Default: none.", Transaction::WORDS),
        }),
    )
}

fn load() -> Value {
    let names =
        |what: &str| json!({ "type": "object", "additionalProperties": { "type": "string" }, "description": what });
    object(
        "Inserts the rows of a data file. Columns are matched by name, ignoring letter case, spaces and punctuation.",
        json!({
            "table": text("The table that gets the rows. For a source, each batch is produced to its topic, 50ms after the last."),
            "file": text("A CSV, TSV, JSON Lines or Parquet file, relative to the scenario."),
            "rows": count(1, "Loads only the first rows. The file must have at least this many. Default: all."),
            "batch": count(1, "The rows of one INSERT. Default: 500."),
            "ingest": text("Ingests each batch as a file with this name and a number, so that no batch is written twice."),
            "pieces": { "type": "boolean", "description":
                "True ingests all rows as one file, with a piece for each batch, as `seedbed ingest` does. The client is interrupted halfway and resumes. Needs `ingest`." },
            "casts": names("COLUMN = \"TYPE\": reads a column of the file as this type, then casts it to the table's. This permits rounding."),
            "columns": names("COLUMN = \"NAME\": the name that a column of the table has in the file. \"\" says that the file lacks it."),
            "content": text("The text of the file, written into the scenario. `file` then only names it."),
            "format": words("The format of the file. Default: by its first bytes and its extension.", Format::WORDS),
            "encoding": text("The encoding of a text file, like \"shift_jis\". Default: UTF-8, UTF-16 or Windows-1252, as detected."),
            "delimiter": text("The character between the fields of a CSV file. Default: a comma, semicolon, tab or bar, as the header shows."),
            "header": { "type": "boolean", "description":
                "False says that a CSV file has no header, and has the table's columns in order. Default: true." },
            "decimal": words("The decimal mark. Default: as the values of each column show.", &[".", ","]),
            "date_format": text("\"day first\", \"month first\", \"unix seconds\", \"unix milliseconds\", \"spreadsheet\", or a strftime \
                pattern like \"%d/%m/%y\". Default: as the values of each column show."),
            "null": { "type": ["string", "array"], "items": { "type": "string" }, "description":
                "The text, or the texts, that stand for NULL. Default: an unquoted empty field and \\N. In a column that is not \
                 text, an empty field, NULL, NA, N/A and None always do." },
        }),
    )
}

fn modifier(word: &str) -> Value {
    match word {
        "error" => {
            let code = json!({ "enum": Error::CODES });
            json!({ "anyOf": [code, { "type": "array", "items": code, "minItems": 1 }],
                    "description": "The statement must fail with this error code, or with one of a list of codes." })
        }
        "rows" => count(0, "The statement must return or write this many rows."),
        "returns" => json!({ "type": "array", "items": { "type": "array" }, "description":
            "The query must return these rows, like [[\"DE\", 2], [\"SE\", 1]]. {} is NULL. Their order counts only as far as \
             ORDER BY fixes it." }),
        "one_of" => {
            json!({ "type": "array", "minItems": 1, "description": "The statement must give one of these answers.",
            "items": object("One accepted answer. It has one key.", json!({
                "ok": { "const": true, "description": "The statement succeeds, with any rows." },
                "error": modifier("error"), "rows": modifier("rows"), "returns": modifier("returns"),
            })) })
        }
        "client" => text("The name of the client that sends it. The steps of one client share a session."),
        "node" => target("Sends the statement to this node's SQL frontend."),
        "within" => time("The timeout. Default: 60s, or 30m with `unknown = \"retry\"`."),
        "unknown" => words(
            "What the client does when the outcome is unknown: fail the step (default), retry under the same request id, or \
             ignore it.",
            &["fail", "retry", "ignore"],
        ),
        "start" => text("Runs the step in the background under this name, until a `join`."),
        "steps" => {
            json!({ "type": "array", "items": { "$ref": "#/$defs/step" }, "description": "The steps to repeat." })
        }
        "restart_after" => time("The nodes start again after this time. Default: at `restart` or at the end."),
        "times" => count(1, "The number of crashes. Default: 5."),
        "every" => time("The time from each start to the next crash. Default: 300ms."),
        "percent" => percent(99, "The share of the time that the nodes are paused. Default: 75."),
        "for" => time("The fault ends after this time. Default: at `heal` or `resume`, or at the end."),
        "to" => target(
            "The new leader (default: a random follower), or the other end of the links (default: all nodes and clients).",
        ),
        "back_after" => time("Asks for the leadership back after this time."),
        "direction" => words(
            "The direction that is blocked, as the target or the first group sees it. Default: both.",
            Direction::WORDS,
        ),
        _ => json!({}),
    }
}

fn rule() -> Value {
    let kinds: Vec<&str> = Event::SCHEMA.iter().map(|(name, _)| *name).collect();
    let mut properties = json!({
        "name": text("The rule's name, for reports and for `wait = { fired = .. }`."),
        "event": words("Triggers at this event of the engine. Further keys of the rule filter by the event's fields.", &kinds),
        "durable": object("Triggers just before or after a disk operation that makes something durable.", json!({
            "file": words("The kind of file or folder.", FileKind::WORDS),
            "step": words("The operation.", StepKind::WORDS),
            "when": words("Whether the rule fires before or after the operation.", When::WORDS),
        })),
        "sending": object("Triggers just before or after a node sends a message.", json!({
            "kind": words("The kind of request.", &request_kinds()),
            "side": words("Whether the message is the request or its answer.", Side::WORDS),
            "when": words("Whether the rule fires before or after the message is sent.", When::WORDS),
        })),
        "fill": text("The view or index in whose fill the rule fires. It goes with `progress`."),
        "progress": { "type": ["string", "integer"], "description":
            "How much of a source region is durably stored when the rule fires: a share (\"50%\"), a number of rows (128), \
             \"first batch\", each optionally \"of round 2\"; or \"end of round 1\", or \"going live\". The region is the \
             one that `region` names, each one with `each`, or else the first one that has rows." },
        "nth": { "description": "Fires at the n-th occurrence of the trigger. With [from, to], the seed draws n. Default: 1.",
                 "oneOf": [count(1, "The number of the occurrence."),
                           { "type": "array", "items": count(1, "An end of the range."), "minItems": 2, "maxItems": 2 },
                           { "type": "string", "pattern": "^\\$" }] },
        "times": count(1, "Fires at up to this many consecutive occurrences. Default: 1."),
        "after": time("Fires this long after the trigger."),
        "at_once": { "type": "boolean", "description":
            "The node that the rule kills writes and sends nothing after the event. Default: false." },
        "each": text("Counts and fires separately for each `node`, `region`, `region of TABLE` or `replica`."),
        "do": { "oneOf": [{ "$ref": "#/$defs/step" }, { "type": "string", "pattern": "^\\$" }],
                "description": "The fault that the rule injects, or the `sql` that it sends until it succeeds. It is written like a step." },
        "node": target("Only the triggers on this node count."),
    });
    if let Some(properties) = properties.as_object_mut() {
        for (field, _) in Event::SCHEMA.iter().flat_map(|(_, fields)| fields.iter()) {
            let what = format!("Only events whose field `{field}` matches this value count.");
            properties
                .entry(*field)
                .or_insert_with(|| json!({ "type": ["string", "integer", "boolean"], "description": what }));
        }
    }
    json!({ "type": "object", "additionalProperties": false, "properties": properties, "required": ["do"],
            "oneOf": [{ "required": ["event"] }, { "required": ["durable"] }, { "required": ["sending"] },
                      { "required": ["fill", "progress"] }] })
}

fn workload() -> Value {
    object(
        "A group of clients. It ends after `ops` statements.",
        json!({
            "name": text("The workload's name, for reports."),
            "kind": words("What the clients do.", WORKLOADS),
            "table": text("The table. For `produce`, a source. For `ddl`, the prefix of the tables that it creates. `nexmark` and `check` have none."),
            "column": text("For `increment`: the column that is incremented."),
            "query": text("For `check`: a query that must never return a row."),
            "rows": count(1, "For `increment`: the workload begins when the table has this many rows. Default: 1."),
            "clients": count(1, "The number of clients, at most 1000. Default: 1."),
            "ops": count(1, "The number of statements of all clients together."),
            "data": text("The name that seeds the workload's statements. Default: the scenario's name."),
            "load_percent": percent(100, "The first quarter of `ops` measures the cluster's throughput, and the rest runs at this \
                share of it. Default: full speed."),
            "sleep": time("How long a client waits before each statement. Default: none."),
            "mix": object("For `mutate`, `transfer` and `produce`: the weight of each kind of statement.", json!({
                "insert": count(0, "The weight of inserts."), "update": count(0, "The weight of updates."),
                "delete": count(0, "The weight of deletes."), "read": count(0, "The weight of reads."),
            })),
            "staleness": time("For `mutate`, `transfer` and `check`: reads may be this old, and may go to any replica. Default: none."),
        }),
    )
}

fn storm() -> Value {
    object(
        "Random faults within a span of time.",
        json!({
            "name": text("The storm's name, for reports."),
            "kinds": { "type": "array", "items": { "enum": StormKind::WORDS }, "minItems": 1, "uniqueItems": true,
                       "description": "The kinds of fault that are drawn." },
            "from": time("When the storm begins, counted from the first step."),
            "until": time("When the storm ends, counted from the first step."),
            "every": time("The mean time between two faults of one kind. Default: 5s."),
            "targets": {
                "type": "array", "items": { "$ref": "#/$defs/target" },
                "description": "The targets that each fault draws from. Default: any node, and meta's leader. Partitions and cuts \
                    ignore this key. A leader transfer moves the region that the target names, or any region.",
            },
        }),
    )
}

fn expect() -> Value {
    let texts = |what: &str| json!({ "type": "array", "items": { "type": "string" }, "description": what });
    let happened = format!(
        "Sentences about what must have happened; otherwise the run is `vacuous`. Each may end with \"at least N times\", \"at \
         most N times\", both, or \"exactly N times\". A count above the upper bound fails with `safety`. The sentences: {}",
        Happened::forms().join(" | ")
    );
    object(
        "What must be true at the end of a run.",
        json!({
            "result": texts("Queries whose rows are the same for every seed. They are compared with the scenario's snapshot."),
            "holds": texts("Queries that must return no row at the end."),
            "happened": texts(&happened),
            "exempt": { "type": "array", "description": "Oracles whose findings are reported but do not fail the run.",
                "items": object("One exempt oracle.", json!({
                    "oracle": words("The oracle's name.", NAMES), "reason": text("Why the oracle does not apply."),
                })) },
            "may_idle": { "type": "boolean", "description":
                "A fault without an effect does not make the run `vacuous`. Default: false." },
            "scan_percent": percent(100, "Limits the scans of `replicas_scan` before the end of the run to this share of its events. \
                 Each scan then reads one older sequence. Default: no limit."),
            "image_percent": percent(100, "Has `disk_images` check a copy of the disk before some fsyncs. The n-th fsync of a kind \
                 gets this chance divided by n. Default: none."),
            "fills": { "enum": super::progress::FillDetail::WORDS, "description":
                "Asks for a fill snapshot, with rows and keys (exact) or without (bounds). A rule with `progress` asks for one too; \
                 it is exact unless a write may race with a fill." },
            "outcome": words("How the run must end. Any value but `pass` tests that a failure is detected. Default: pass.", EXPECTED_OUTCOMES),
        }),
    )
}

fn request_kinds() -> Vec<&'static str> {
    engine::server::message::Kind::ALL.iter().map(|(_, name)| *name).collect()
}

fn object(what: &str, properties: Value) -> Value {
    json!({ "type": "object", "additionalProperties": false, "properties": properties, "description": what })
}

fn text(what: &str) -> Value {
    json!({ "type": "string", "description": what })
}

fn time(what: &str) -> Value {
    json!({ "$ref": "#/$defs/time", "description": what })
}

fn target(what: &str) -> Value {
    json!({ "$ref": "#/$defs/target", "description": what })
}

fn regions(what: &str) -> Value {
    json!({ "$ref": "#/$defs/regions", "description": what })
}

fn count(least: u64, what: &str) -> Value {
    json!({ "type": "integer", "minimum": least, "description": what })
}

fn percent(most: u64, what: &str) -> Value {
    json!({ "type": "integer", "minimum": 1, "maximum": most, "description": what })
}

fn words(what: &str, words: &[&str]) -> Value {
    json!({ "enum": words, "description": what })
}

#[cfg(test)]
mod tests {
    use super::super::raw;
    use super::*;
    use serde::de::DeserializeOwned;

    /// The keys that serde takes, out of what it says about one that it does not.
    fn taken<T: DeserializeOwned>() -> Vec<String> {
        let Err(err) = toml::from_str::<T>("no_such_key = 1") else { panic!("an unknown key was taken") };
        let keys = err.message().split('`').skip(3).step_by(2).map(str::to_string);
        let mut keys: Vec<String> = keys.collect();
        keys.sort();
        keys
    }

    fn keys(schema: &Value, pointer: &str) -> Vec<String> {
        let object = schema.pointer(pointer).and_then(Value::as_object).unwrap_or_else(|| panic!("no {pointer}"));
        let mut keys: Vec<String> = object.keys().cloned().collect();
        keys.sort();
        keys
    }

    #[test]
    fn the_schema_has_the_keys_that_the_parser_takes() {
        let schema = schema();
        assert_eq!(keys(&schema, "/properties"), taken::<raw::Scenario>());
        assert_eq!(keys(&schema, "/properties/cluster/properties"), taken::<raw::Cluster>());
        assert_eq!(keys(&schema, "/$defs/step/properties"), taken::<raw::Step>());
        assert_eq!(keys(&schema, "/$defs/step/properties/load/properties"), taken::<raw::Load>());
        assert_eq!(keys(&schema, "/$defs/step/properties/produce/properties"), taken::<raw::Produce>());
        assert_eq!(keys(&schema, "/$defs/step/properties/broker/properties"), taken::<raw::Broker>());
        assert_eq!(keys(&schema, "/properties/cluster/properties/kafka/properties"), taken::<raw::Kafka>());
        assert_eq!(keys(&schema, "/$defs/step/properties/wait/properties"), taken::<raw::Wait>());
        assert_eq!(keys(&schema, "/$defs/step/properties/link/properties"), taken::<raw::Link>());
        assert_eq!(keys(&schema, "/$defs/step/properties/cut/properties"), taken::<raw::Cut>());
        assert_eq!(keys(&schema, "/$defs/step/properties/messages/properties"), taken::<raw::Messages>());
        assert_eq!(keys(&schema, "/properties/cluster/properties/disks/properties"), taken::<raw::Disks>());
        let client = "/properties/cluster/properties/clients/additionalProperties/properties";
        assert_eq!(keys(&schema, client), taken::<raw::Client>());
        assert_eq!(keys(&schema, "/$defs/step/properties/disk/properties"), taken::<raw::Disk>());
        assert_eq!(keys(&schema, "/$defs/step/properties/clock/properties"), taken::<raw::Clock>());
        assert_eq!(keys(&schema, "/properties/workload/items/properties"), taken::<raw::Workload>());
        assert_eq!(keys(&schema, "/properties/workload/items/properties/mix/properties"), taken::<raw::Mix>());
        assert_eq!(keys(&schema, "/properties/on/items/properties/durable/properties"), taken::<raw::Durable>());
        assert_eq!(keys(&schema, "/properties/on/items/properties/sending/properties"), taken::<raw::Sending>());
        assert_eq!(keys(&schema, "/properties/storm/items/properties"), taken::<raw::Storm>());
        assert_eq!(keys(&schema, "/properties/expect/properties"), taken::<raw::Expect>());
        assert_eq!(keys(&schema, "/properties/expect/properties/exempt/items/properties"), taken::<raw::Exempt>());
        assert_eq!(keys(&schema, "/$defs/step/properties/one_of/items/properties"), taken::<raw::Answer>());
        let rule = keys(&schema, "/properties/on/items/properties");
        assert!(raw::RULE_KEYS.iter().all(|key| rule.iter().any(|known| known == key)));
    }

    /// Every key below `schema`, with its own schema. The engine documents its options itself.
    fn all_keys(schema: &Value) -> Vec<(&str, &Value)> {
        let named = ["properties", "$defs"].into_iter().filter_map(|part| schema[part].as_object()).flatten();
        let mut keys: Vec<(&str, &Value)> = named.map(|(key, schema)| (key.as_str(), schema)).collect();
        let below =
            keys.iter().filter(|(key, _)| *key != "options").map(|(_, schema)| *schema).chain(schema.get("items"));
        let below: Vec<_> = below.flat_map(all_keys).collect();
        keys.extend(below);
        keys
    }

    #[test]
    fn every_key_has_a_description() {
        let schema = schema();
        for (key, schema) in all_keys(&schema) {
            assert!(schema["description"].as_str().is_some_and(|text| text.starts_with(|c: char| c != ' ')), "{key}");
        }
    }

    #[test]
    fn every_duration_key_explains_a_bare_number() {
        let schema = schema();
        for (key, _) in all_keys(&schema).into_iter().filter(|(_, schema)| schema["$ref"] == "#/$defs/time") {
            assert!(super::super::position::DURATION_KEYS.contains(&key), "{key}");
        }
    }

    #[test]
    fn every_word_of_a_step_is_a_verb_or_goes_with_one() {
        let mut words: Vec<String> =
            VERBS.iter().chain(MODIFIERS.iter().map(|(word, _)| word)).map(|w| w.to_string()).collect();
        words.sort();
        assert_eq!(words, taken::<raw::Step>());
        assert!(MODIFIERS.iter().all(|(_, verbs)| verbs.iter().all(|verb| VERBS.contains(verb))));
    }
}
