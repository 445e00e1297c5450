//! Faults of what surrounds a node: its clock, its brokers and its options.

use serde_json::json;

use crate::scenario::kafka::BrokerEffect;
use crate::scenario::keys::*;
use crate::scenario::period::Offset;
use crate::scenario::position::Source;
use crate::scenario::raw::{Key, Node};

#[rustfmt::skip]
pub(super) fn verbs() -> Vec<Key> {
    vec![
        table("clock", "Makes the wall clock of nodes wrong. Timers are not affected.", vec![
            target("node", "The nodes whose clocks are affected.").required(""),
            parsed("offset", is::<Offset>, "The clock jumps by this duration. A minus sign sets it back.")
                .with("pattern", format!("^-?{TIME}$")).implied("0s"),
            count("drift_ppm", -500_000, 500_000, "The clock runs faster by this many parts per million, or slower if \
                the number is negative.")
                .with("maximum", 500_000).implied(0),
            time("freeze", "The clock stops for this long, and then continues from where it stopped."),
            time("for", "The clock is corrected after this time, or at an earlier calm. Default: at the calm."),
        ]).checked(check_clock),
        table("broker", "Injects a fault into the Kafka cluster.", vec![
            word("effect", is::<BrokerEffect>, BrokerEffect::WORDS, "What happens. `sim help reference \
                effects-on-brokers` describes each effect.").required(""),
            text("topic", "For the effects on a topic: the topic. Default: all."),
            count("number", 1, i64::MAX, "For `down`, `silent` and `stale`: the broker. Default: all."),
            count("times", 1, MANY, "For `lose_answers` and `cut_answers`: the number of answers. For \
                `unclean_election`: the number of lost batches. Default: 1."),
            time("for", "For `down`, `silent` and `stale`: its longest time; default: until the calm. For \
                `move_leaders`: the time without a leader; default: none. For `throttle`: the delay; default: 1s."),
        ]).checked(check_broker),
        target("isolate_from_brokers", "Isolates these nodes from all Kafka brokers. They still reach their peers and \
            clients.").beside(&["for"]),
        any("option", json!({ "type": "object" }), "Sets options of the engine. Each node gets them at its next \
            start.").open(),
    ]
}

fn check_clock(clock: &Node, source: &mut Source) {
    if !["offset", "drift_ppm", "freeze"].iter().any(|key| clock.has(key)) {
        source.wrong(clock.span(), "expected `offset`, `drift_ppm`, `freeze` or several of them");
    }
}

fn check_broker(broker: &Node, source: &mut Source) {
    let Some(effect) = broker.get::<BrokerEffect>("effect") else { return };
    for key in broker.key.names().into_iter().filter(|key| *key != "effect" && broker.has(key)) {
        if !effect.keys().contains(&key) {
            source.wrong(broker.at(key), format!("`{key}` cannot be used with \"{effect}\""));
        }
    }
}
