//! Suggests a word of the language by meaning. `heal_after` is spelled like `heal`, but its writer wants `for`.

/// Words that people write, and the words of the language that they may mean, best first.
const SYNONYMS: &[(&str, &str)] = &[
    ("heal_after heal_in healed_after resume_after unpause_after reconnect_after rejoin_after restart_after", "for"),
    ("for", "restart_after back_after until"),
    ("duration lasts length during hold period", "for restart_after until"),
    (
        "recover_after revive_after reboot_after start_after up_after down_for downtime restart_in restart_delay",
        "restart_after",
    ),
    ("timeout deadline time_limit max_time", "within budget"),
    ("delay wait_for", "after sleep latency"),
    ("kill sigkill abort", "crash"),
    ("terminate sigterm drain clean_stop graceful_stop", "stop"),
    ("roll rollout rolling_update", "rolling_restart"),
    ("power_off poweroff power_cut power_failure outage shutdown", "power_loss"),
    ("reboot revive recover", "restart"),
    ("freeze suspend sigstop hang", "pause"),
    ("unpause unfreeze continue sigcont", "resume"),
    ("disconnect unplug cut_off", "isolate"),
    ("split netsplit network_partition split_brain", "partition"),
    ("reconnect unpartition", "heal"),
    ("move_leader change_leader step_down failover leader_transfer", "transfer_leader"),
    ("query statement exec execute run", "sql"),
    ("assert invariant invariants", "check holds"),
    ("expect expected result results output values", "returns result"),
    ("expect_error expected_error fails fails_with error_code raises", "error"),
    ("outcomes any_of either allowed", "one_of"),
    ("affected affected_rows row_count limit max_rows", "rows"),
    ("count", "rows times ops"),
    ("loop", "repeat"),
    ("import copy csv", "load"),
    ("path source filename", "file"),
    ("into", "table"),
    ("separator sep delim", "delimiter"),
    ("charset codepage", "encoding"),
    ("dayfirst day_first dates timestamp_format time_format", "date_format"),
    ("na na_values nulls nullstr", "null"),
    ("rename mapping", "columns"),
    ("types", "casts"),
    ("batch_size chunk", "batch"),
    ("rule rules trigger triggers when", "on event"),
    ("action then fault", "do"),
    ("per for_each foreach", "each"),
    ("name description", "title"),
    ("size servers machines replicas", "nodes"),
    ("config settings", "options"),
    ("faults", "kinds storm"),
    ("nemesis chaos", "storm"),
    ("begin start", "from"),
    ("end to", "until"),
    ("interval frequency", "every"),
    ("type", "kind"),
    ("operations requests", "ops"),
    ("threads workers concurrency", "clients"),
    ("skew", "offset"),
    ("bandwidth", "bytes_per_second"),
    ("background async", "start"),
    ("await", "join"),
];

/// The one of `known` that means what `given` does.
pub(super) fn meant<'a>(given: &str, known: &[&'a str]) -> Option<&'a str> {
    let given = given.to_lowercase().replace(['-', ' '], "_");
    let rows = SYNONYMS.iter().filter(|(written, _)| written.split(' ').any(|word| word == given));
    rows.flat_map(|(_, meant)| meant.split(' ')).find_map(|word| known.iter().copied().find(|known| *known == word))
}
