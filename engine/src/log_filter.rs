//! Keeps log filters working that name a module by its former path.

/// Log targets that moved: the former module path and the current one.
const MOVED: &[(&str, &str)] = &[
    ("engine::region::damage", "engine::region::repair"),
    ("engine::server::fill", "engine::fill"),
    ("engine::server::mend", "engine::server::repair"),
    ("engine::server::rpc", "engine::rpc"),
];

/// Extends a filter in the syntax of `RUST_LOG`, so that it also selects the modules that it selected before they moved.
///
/// A directive that names the current path of a module overrides one that names its former path.
pub fn log_filter(filter: &str) -> String {
    let mut added = Vec::new();
    for directive in filter.split(',').map(str::trim) {
        let (target, rest) = directive.split_at(directive.find(['[', '=']).unwrap_or(directive.len()));
        // Span fields contain commas. Leave such a directive alone.
        if rest.matches('[').count() != rest.matches(']').count() {
            continue;
        }
        for (former, current) in MOVED {
            if let Some(child) = target.strip_prefix(former) {
                added.push((target.len(), format!("{current}{child}{rest}")));
            } else if former.starts_with(target) && !current.starts_with(target) {
                added.push((target.len(), format!("{current}{rest}")));
            }
        }
    }
    // Of two directives for one target the later one wins, so the more specific ones go last.
    added.sort_by_key(|(specificity, _)| *specificity);
    added.into_iter().map(|(_, directive)| directive + ",").collect::<String>() + filter
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn former_targets_select_the_moved_modules() {
        let added = |filter: &str| log_filter(filter).strip_suffix(filter).unwrap().to_string();
        assert_eq!(added("engine::server::fill=debug"), "engine::fill=debug,");
        assert_eq!(added("warn,engine::server::rpc::client"), "engine::rpc::client,");
        assert_eq!(
            added("engine::server::rpc=off,engine::server=debug"),
            "engine::fill=debug,engine::rpc=debug,engine::rpc=off,"
        );
        for unaffected in
            ["", "debug", "engine=debug", "engine::region=info", "engine::fill=trace", "[span{a=1,b=2}]=info"]
        {
            assert_eq!(added(unaffected), "", "{unaffected}");
        }
    }
}
