//! Turns a git remote into a URL that may be published. `sim/stamp` compiles this file too.

/// The remote's HTTP URL, without user, password and query. None for a path, on this machine or behind SSH.
///
/// The result needs no quoting in YAML or in a shell.
pub(crate) fn public_url(remote: &str) -> Option<String> {
    let (scheme, (authority, path)) = match remote.split_once("://") {
        Some((scheme, rest)) => (scheme, rest.split_once('/')?),
        None => ("ssh", remote.split_once(':')?),
    };
    let (user, host) = authority.rsplit_once('@').unwrap_or(("", authority));
    let scheme = match scheme {
        "http" | "https" => scheme,
        // Forges serve `git@HOST:OWNER/NAME` over HTTPS too. Other forms name a folder of a machine.
        "ssh" if user == "git" && !host.contains(':') && path.matches('/').count() == 1 => {
            (!path.starts_with(['/', '~', '.'])).then_some("https")?
        }
        _ => return None,
    };

    // A later `@` may end a password that contains a slash.
    let path = path.split(['?', '#']).next().filter(|_| !path.contains('@'))?;
    let is_plain = |text: &str, marks: &str| text.chars().all(|c| c.is_ascii_alphanumeric() || marks.contains(c));
    let is_remote = host.contains('.') && !host.starts_with("127.");
    (is_remote && is_plain(host, ".-:") && !path.is_empty() && is_plain(path, "./-_~%+"))
        .then(|| format!("{scheme}://{host}/{path}"))
}
