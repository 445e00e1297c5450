//! The GitHub workflows of a new project: the gate and the search. Their shared action pins the program that writes them.

use std::fs;
use std::path::{Path, PathBuf};

use crate::report::directory::COMPILER;
use crate::report::program::{INSTALLER, Program, toolchain};
use crate::sweep::project::Project;
use crate::text::{near, repository_of};

const GATE: &str = include_str!("../../../template/github/gate.yml");
const SEARCH: &str = include_str!("../../../template/github/search.yml");
const ACTION: &str = include_str!("../../../template/github/action.yml");

/// A file below `.github`.
pub(super) struct GithubFile {
    pub(super) path: PathBuf,
    pub(super) text: String,
    /// What the user must know if the file is new.
    pub(super) notes: Vec<String>,
}

impl GithubFile {
    /// The files of the project in `root`. `url` replaces the git URL that this program was built from.
    pub(super) fn all(root: &Path, url: Option<&str>) -> Result<[GithubFile; 4], String> {
        // GitHub reads workflows only at the top of a repository. A folder that git ignores is not part of one.
        let is_ignored = |top: &Path| {
            let scenarios = root.join("scenarios").display().to_string();
            Project { root: top.to_path_buf() }.git(&["check-ignore", "--quiet", &scenarios]).is_ok()
        };
        let top = repository_of(root).filter(|top| !is_ignored(top)).unwrap_or(root);
        let below = root.strip_prefix(top).unwrap_or(root).display().to_string();
        if below.contains("${{") || below.contains(char::is_control) {
            return Err(format!("a GitHub workflow cannot name the folder {below:?}; choose another name"));
        }
        let (name, folder) = match below.as_str() {
            "" => ("sim".to_string(), ".".to_string()),
            _ => (format!("sim-{}", below.replace(|c: char| !c.is_alphanumeric(), "-")), format!("./{below}")),
        };
        let gate = top.join(format!(".github/workflows/{name}.yml"));
        // No name has a dot, so this is not the gate of another folder.
        let search = top.join(format!(".github/workflows/{name}.search.yml"));
        let action = top.join(format!(".github/actions/{name}/action.yml"));

        let this = Program::this();
        let url = url.unwrap_or(&this.url);
        let mut notes = Vec::new();
        for (key, value, what) in [("SEEDBED_GIT", url, "git URL"), ("SEEDBED_REF", this.commit.as_str(), "commit")] {
            if value.is_empty() {
                notes.push(format!("set {key} in {}: this program does not know Seedbed's {what}", near(&action)));
            }
        }
        if this.modified {
            notes.push("the workflows install this program's commit, without its uncommitted changes".to_string());
        }

        let has_hunt = fs::read_to_string(&gate).is_ok_and(|own| own.contains("sim hunt"));
        let repeated =
            has_hunt.then(|| format!("{} has a search too; remove that file, and repeat this command", near(&gate)));

        // JSON strings are valid YAML. A line has one marker, so the user's text is never searched for another.
        let string = |text: &str| serde_json::Value::from(text).to_string();
        let pinned = |value: &str, otherwise: &str| string(if value.is_empty() { otherwise } else { value });
        // GitHub knows a required check only by the name of its job.
        let job = |name: &str| string(&if below.is_empty() { name.to_string() } else { format!("{name} in {below}") });
        let values = [
            ("__NAME__", name),
            ("__GATE_JOB__", job("scenarios")),
            ("__SEARCH_JOB__", job("search")),
            ("__URL__", pinned(url, "${{ fromJSON(inputs.variables).SEEDBED_GIT }}")),
            ("__COMMIT__", pinned(&this.commit, "${{ fromJSON(inputs.variables).SEEDBED_REF || 'HEAD' }}")),
            ("__TOOLCHAIN__", string(toolchain(COMPILER))),
            ("__FOLDER__", string(&folder)),
            ("__FOLDER_PATTERN__", glob::Pattern::escape(&folder)),
        ];
        let fill = |line: &str| match values.iter().find(|(marker, _)| line.contains(marker)) {
            Some((marker, value)) => line.replace(marker, value),
            None => line.to_string(),
        };
        let filled = |template: &str| template.split_inclusive('\n').map(&fill).collect::<String>();
        let installer = include_str!("../../../install.sh").to_string();
        Ok([
            GithubFile { path: gate, text: filled(GATE), notes: Vec::new() },
            GithubFile { path: search, text: filled(SEARCH), notes: Vec::from_iter(repeated) },
            GithubFile { path: action, text: filled(ACTION), notes },
            GithubFile { path: top.join(INSTALLER), text: installer, notes: Vec::new() },
        ])
    }
}
