//! The doctor is shown each way in which something gets into a run that no seed decides, and must find it.

use sim::internal::Nondeterminism;

use super::command::Project;

#[test]
#[ignore = "repeat: a rare tool"]
fn a_doctor_finds_whatever_no_seed_decides_and_names_the_event() {
    let project = Project::new();
    // All at once, with a sound seed among them.
    let tests: Vec<String> =
        Nondeterminism::ALL.iter().enumerate().map(|(seed, (name, _))| format!("{name}@{seed}")).collect();
    let sound = Nondeterminism::ALL.len();
    let (seeds, _) = project.json(&format!("doctor one --seeds 0..{sound} --self-test {}", tests.join(",")), 13);
    for line in &seeds {
        let is_sound = line["seed"] == sound;
        assert_eq!(line["outcome"], if is_sound { "pass" } else { "nondeterminism" }, "{line}");
    }
    assert_eq!(seeds.len(), sound + 1);
    // What comes from outside by one way only is told with that way.
    let way = &seeds.iter().find(|line| line["signature"].as_str().is_some_and(|it| it.contains("environment")));
    let environment = Nondeterminism::ALL.iter().position(|(name, _)| *name == "environment");
    assert_eq!(way.and_then(|line| line["seed"].as_u64()), environment.map(|at| at as u64));
    for (name, source) in Nondeterminism::ALL {
        let output = project.sim(&format!("doctor one --seeds 3..3 --self-test {name}@3"), 13);
        let (_, differs) = output.split_once("is the first that differs").unwrap_or_else(|| panic!("{name}\n{output}"));
        // With other keys from the system the whole run may be another one, and not only what was planted.
        let elsewhere = matches!(source, Nondeterminism::MapOrder | Nondeterminism::Select);
        assert!(elsewhere || differs.matches(" leak ").count() >= 2, "{name}\n{output}");
    }
}

#[test]
#[cfg(target_os = "linux")]
fn a_doctor_names_a_call_that_escapes_and_changes_no_event() {
    let project = Project::new();
    for (test, call) in [
        ("real_file", "\"/dev/null\" (a real file)"),
        ("real_socket", "socket (a real socket)"),
        ("real_sleep", "nanosleep (a real sleep)"),
        ("real_random", "getrandom (real random numbers)"),
    ] {
        let output = project.sim(&format!("doctor one --seeds 3..3 --self-test {test}@3"), 13);
        assert!(output.contains("nondeterminism: escape by") && output.contains(call), "{output}");
    }
}
