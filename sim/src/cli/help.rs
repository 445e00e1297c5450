//! The groups of `sim --help`, and the end of each `--help`: examples and exit codes.

use clap::Command;

use crate::text::program;

/// The exit codes of every command that runs seeds.
const EXIT_CODES: &str = "\
Exit codes (the worst seed counts, in the order 130, 13, 10, 12, 11, 15, 16, 14):
    0  pass            every seed passed
    2                  the command or a scenario file is wrong
   10  safety          an oracle or a check found a wrong state or answer
   11  liveness        the run did not finish within its virtual time
   12  panic           the engine panicked or aborted
   13  nondeterminism  the same seed ran differently the second time
   14  vacuous         nothing failed, but a fault had no effect or an expected event did not happen
   15  snapshot        a snapshot differs from its reviewed file, or that file is missing or unused
   16  harness         a worker was killed, no run ended, a file or a shard is missing, or a step's SQL is wrong
  130  interrupted     Ctrl-C stopped the command";

const PLAIN_CODES: &str = "Exit codes: 0 success, 2 the command or its input is wrong, 16 a file could not be written.";

/// A command's arguments, and what it does.
type Example = (&'static str, &'static str);

const FIRST_STEPS: &[Example] = &[
    ("init my-tests", "create a project with one scenario"),
    ("run", "in that folder: run every scenario"),
    ("review", "accept or reject the snapshots that changed"),
    ("help tutorial", "print a page of the manual; `help` lists all"),
];

/// The commands in the order of `sim --help`, under their headings.
const GROUPS: &[(&str, &[&str])] = &[
    ("Run tests", &["run", "replay", "review"]),
    ("Write scenarios", &["init", "check", "list", "schema", "help"]),
    ("Study a failure", &["show", "keep", "shrink", "why", "diff"]),
    ("Search for bugs", &["hunt", "fuzz", "explore", "upgrade"]),
    ("Maintain CI", &["merge", "doctor"]),
];

/// By command: its examples, and its exit codes.
const COMMANDS: &[(&str, &[Example], &str)] = &[
    ("init", &[("init my-tests", "create a project"), ("init", "add the missing files to this folder")], PLAIN_CODES),
    (
        "run",
        &[
            ("run", "every scenario and cell, the pinned seeds and two fresh ones"),
            ("run 'fill_*' --seeds 1..20", "the scenarios that match, at 20 seeds each"),
            ("run SCENARIO --seed 7", "exactly that seed; --seeds 7 runs seven fresh ones"),
            ("run --exclude 'slow_*'", "all scenarios but those"),
            ("run --vary --seeds 20", "also draw the storage's options and the first leaders"),
            ("run --failed --fail-fast", "the failures of the last sweep, until one still fails"),
            ("run --update-snapshots", "write the new and changed snapshots"),
            ("run SCENARIO --real bin/seedbed", "the same scenario on real processes"),
            ("run --seeds 1..20 --pinned --cells", "for CI: the same with fixed seeds"),
        ],
        EXIT_CODES,
    ),
    (
        "review",
        &[
            ("review", "ask about each pending snapshot"),
            ("review 'fill_*' --accept", "accept those of some scenarios"),
            ("review --unused", "remove the snapshots that no scenario uses"),
        ],
        "Exit codes: 0 no snapshot is pending any more, 15 some still are (or are unused), 2 the command is wrong, 16 a file could not be \
         read or written.",
    ),
    (
        "fuzz",
        &[
            ("fuzz --for 10m", "run generated scenarios for ten minutes"),
            ("fuzz --seeds 500", "run 500 of them"),
            ("fuzz --for 1h --allow slow", "for CI: list the slow runs, and fail for wrong and stuck ones"),
            ("fuzz --print 7", "print the one of seed 7"),
        ],
        EXIT_CODES,
    ),
    (
        "replay",
        &[
            ("replay SCENARIO --seed 7 --trace engine=debug", "one seed, with the nodes' logs"),
            ("replay target/sim/3/SCENARIO@7", "the plan that a run directory holds"),
            ("replay target/sim/3/SCENARIO@7 --until 5s --sql 'SELECT * FROM v'", "the rows at that moment"),
            ("replay target/sim/3/SCENARIO@7 --until FillResumed --debugger gdb", "gdb, stopped at that event"),
            ("replay target/sim/3/SCENARIO@7 --bisect", "the command for `git bisect run`"),
        ],
        EXIT_CODES,
    ),
    (
        "why",
        &[
            ("why target/sim/3/SCENARIO@7", "replay once, and show the first wrong state with its history"),
            (
                "why target/sim/3/SCENARIO@7 --samples 8",
                "find the faults that it needs; stops after 5 minutes without --for",
            ),
        ],
        "Exit codes: 0 there is an answer, 2 the command is wrong or the run no longer fails, 16 a worker could not start or a \
         file could not be written, 130 Ctrl-C stopped the search.",
    ),
    (
        "keep",
        &[
            ("keep target/sim/3/SCENARIO@7", "add 7 to the scenario's `seeds`"),
            ("keep SCENARIO --seed 7", "the same without a run directory"),
            ("keep target/sim/3/swarm@41", "shrink a generated or varied run into scenarios/regressions/"),
        ],
        PLAIN_CODES,
    ),
    (
        "help",
        &[("help tutorial", "a page"), ("help oracles vacuous-runs", "one section"), ("help run", "a command's flags")],
        "Exit codes: 0 success, 2 there is no such command, page or section.",
    ),
    ("show", &[("show", "the last run"), ("show target/sim/3/SCENARIO@7", "one seed of an earlier run")], PLAIN_CODES),
    (
        "shrink",
        &[
            ("shrink target/sim/3/SCENARIO@7", "write shrunk.toml into that run directory"),
            ("shrink target/sim/3/swarm@41 --out scenarios/regressions/lost_write.toml", "write a regression test"),
        ],
        "Exit codes: 0 the file is written, 2 the command is wrong or the run has no failure that this build repeats, 16 a \
         worker or a file failed, 130 Ctrl-C (the best result so far is written).",
    ),
    (
        "diff",
        &[("diff target/sim/3/SCENARIO@7 target/sim/4/SCENARIO@8", "compare their faults, leaders and fills")],
        "Exit codes: 0 the runs are the same, 1 they differ, 2 the command is wrong, 16 a file could not be read.",
    ),
    (
        "upgrade",
        &[("upgrade 'resume_*' --from old/sim --seeds 1..20", "upgrade at 20 points of each scenario")],
        EXIT_CODES,
    ),
    (
        "hunt",
        &[
            ("hunt --for 2m", "on your machine"),
            ("hunt --no-generated --allow slow", "for a project's gate: only its own scenarios, varied"),
            ("hunt --diff main --seed git --format github", "for a pull request"),
            ("hunt --for 1h --seed 7 --shard 1/4 --out part-1", "on one of four machines; `merge` adds up the parts"),
            ("hunt --sources swarm,explore --fail-fast", "two kinds of run, until the first failure"),
        ],
        EXIT_CODES,
    ),
    (
        "explore",
        &[
            ("explore SCENARIO", "each fault at each point of its fills"),
            ("explore SCENARIO --for 1m", "as many kinds of points as fit into a minute"),
            ("explore SCENARIO --faults all --for 5m", "every kind of fault"),
            ("explore SCENARIO --depth 2 --for 10m", "also a second fault inside each recovery"),
            ("explore SCENARIO --shard 1/4 --out p1", "a quarter of the points; `merge` adds up the parts"),
        ],
        EXIT_CODES,
    ),
    ("doctor", &[("doctor --seeds 20", "check that 20 fresh seeds are deterministic")], EXIT_CODES),
    ("merge", &[("merge part-1 part-2 --junit report.xml", "one summary and one report of two shards")], EXIT_CODES),
    ("list", &[("list", "every scenario"), ("list 'fill_*'", "those that match")], PLAIN_CODES),
    ("check", &[("check", "every scenario"), ("check scenarios/new.toml", "one file")], PLAIN_CODES),
    ("schema", &[("schema > scenario.schema.json", "update the schema that editors use")], PLAIN_CODES),
];

/// The grammar with the examples and exit codes of each command.
pub(super) fn complete(grammar: Command) -> Command {
    let complete = |command: Command| {
        let listed = COMMANDS.iter().find(|(name, ..)| *name == command.get_name());
        let (_, examples, codes) = listed.expect("each command has examples");
        command.after_help(text(examples, codes))
    };
    let template = grouped(&grammar);
    grammar
        .bin_name(program())
        .help_template(template)
        .after_help(text(FIRST_STEPS, EXIT_CODES))
        .mut_subcommands(complete)
}

/// The template of `sim --help`. clap has only one heading for all commands.
fn grouped(grammar: &Command) -> String {
    let header = grammar.get_styles().get_header();
    let literal = grammar.get_styles().get_literal();
    let mut template = "{about}\n\n{usage-heading} {usage}\n".to_string();
    for (heading, names) in GROUPS {
        template += &format!("\n{header}{heading}:{header:#}\n");
        for name in *names {
            let about = grammar.find_subcommand(name).and_then(Command::get_about).expect("a command has a summary");
            template += &format!("  {literal}{name:9}{literal:#}{about}\n");
        }
    }
    template + &format!("\n{header}Options:{header:#}\n{{options}}{{after-help}}")
}

/// Each explanation has its own line, because zsh passes a pasted comment to the command as arguments.
fn text(examples: &[Example], codes: &str) -> String {
    let line = |(arguments, what): &Example| format!("  {} {arguments}\n      {what}\n", program());
    format!("Examples:\n{}\n{codes}", examples.iter().map(line).collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::grammar;
    use crate::outcome::Outcome;

    #[test]
    fn each_command_has_an_example_that_is_accepted() {
        for command in grammar().get_subcommands() {
            let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
            let examples: Vec<&str> = help.lines().filter_map(|line| line.trim().strip_prefix(program())).collect();
            assert!(!examples.is_empty() && help.contains("Exit code"), "{}: {help}", command.get_name());
            for example in examples {
                assert!(!example.contains(" #"), "zsh has no comments: {example}");
                let words = shlex::split(&format!("sim {}", example.split(" > ").next().unwrap())).unwrap();
                grammar().try_get_matches_from(words).unwrap_or_else(|err| panic!("{example}: {err}"));
            }
        }
    }

    #[test]
    fn each_command_is_in_one_group() {
        for command in grammar().get_subcommands() {
            let groups = GROUPS.iter().filter(|(_, names)| names.contains(&command.get_name()));
            assert_eq!(groups.count(), 1, "{}", command.get_name());
        }
    }

    #[test]
    fn each_outcome_is_listed_with_its_code() {
        for (_, name, code) in Outcome::ALL {
            assert!(EXIT_CODES.contains(&format!(" {code}  {name} ")), "{name}");
        }
    }
}
