//! The planted bugs stay few, and cover every oracle and every kind of fault.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use serde_json::Value;
use sim::internal::{Fault, Plan, Scenario};

/// Each patch costs a build in `cargo sim-planted`, and an edit when its code changes.
const PATCHES_MAX: usize = 86;

/// Variants of [`Fault`] that end a fault or are none.
const NO_FAULTS: [&str; 5] = ["restart", "resume", "heal", "option", "sql"];

/// The variants of [`Fault`], from the list in serde's refusal of an unknown one.
fn kinds_of_fault() -> Vec<String> {
    let refusal = serde_json::from_str::<Fault>("\"?\"").unwrap_err().to_string();
    let kinds = refusal.split('`').skip(3).step_by(2);
    kinds.filter(|kind| !NO_FAULTS.contains(kind)).map(str::to_string).collect()
}

fn collect_keys(value: &Value, keys: &mut BTreeSet<String>) {
    match value {
        Value::Object(object) => {
            keys.extend(object.keys().cloned());
            object.values().for_each(|value| collect_keys(value, keys));
        }
        Value::Array(values) => values.iter().for_each(|value| collect_keys(value, keys)),
        _ => {}
    }
}

#[test]
#[ignore = "repeat: a rare tool"]
fn the_patches_are_few_and_cover_each_oracle_and_each_kind_of_fault() {
    let project = sim::internal::Project::find(Path::new(env!("CARGO_MANIFEST_DIR"))).unwrap();
    let files = fs::read_dir(project.root.join("sim/planted")).unwrap();
    let patches: Vec<String> = files.map(|file| fs::read_to_string(file.unwrap().path()).unwrap()).collect();
    assert!(patches.len() <= PATCHES_MAX, "{} patches", patches.len());
    let header = |key| patches.iter().filter_map(move |patch| patch.lines().find_map(|line| line.strip_prefix(key)));
    assert_eq!(header("# scenarios: ").count(), patches.len(), "a scenario must find each patch");
    for oracle in sim::internal::ORACLES {
        assert!(header("# oracle: ").any(|named| named == *oracle), "no patch is for the oracle {oracle}");
    }

    let names: Vec<String> = header("# scenarios: ").flat_map(|names| names.split(", ")).map(str::to_string).collect();
    let mut planned = BTreeSet::new();
    for name in BTreeSet::from_iter(&names) {
        let scenario = &Scenario::read_quickly(&project.select(std::slice::from_ref(name)).unwrap()[0], name).unwrap();
        for seed in 1..=20 {
            collect_keys(&serde_json::to_value(Plan::resolve(scenario, seed)).unwrap(), &mut planned);
        }
    }
    let mut uncovered = kinds_of_fault();
    assert!(uncovered.iter().any(|kind| kind == "power_loss"), "{uncovered:?}");
    uncovered.retain(|kind| !planned.contains(kind));
    assert!(uncovered.is_empty(), "no scenario of a patch injects {uncovered:?}");
}
