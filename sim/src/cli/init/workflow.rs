//! The GitHub workflow of a new project. It pins the program that writes it.

use std::path::{Path, PathBuf};

use crate::report::directory::COMPILER;
use crate::report::program::{INSTALLER, Program, toolchain};
use crate::sweep::project::Project;
use crate::text::{near, repository_of};

const TEMPLATE: &str = include_str!("../../../template/workflow.yml");

pub(super) struct Workflow {
    pub(super) path: PathBuf,
    pub(super) text: String,
    /// Where it expects the install script.
    pub(super) installer: PathBuf,
    /// What the user must know if the file is new.
    pub(super) notes: Vec<String>,
}

impl Workflow {
    /// The workflow of the project in `root`. `url` replaces the git URL that this program was built from.
    pub(super) fn new(root: &Path, url: Option<&str>) -> Result<Workflow, String> {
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
        let path = top.join(format!(".github/workflows/{name}.yml"));

        let this = Program::this();
        let url = url.unwrap_or(&this.url);
        let mut notes = Vec::new();
        for (key, value, what) in [("SEEDBED_GIT", url, "git URL"), ("SEEDBED_REF", this.commit.as_str(), "commit")] {
            if value.is_empty() {
                notes.push(format!("set {key} in {}: this program does not know Seedbed's {what}", near(&path)));
            }
        }
        if this.modified {
            notes.push("the workflow installs this program's commit, without its uncommitted changes".to_string());
        }

        // JSON strings are valid YAML. A line has one marker, so the user's text is never searched for another.
        let string = |text: &str| serde_json::Value::from(text).to_string();
        let pinned = |value: &str, otherwise: &str| string(if value.is_empty() { otherwise } else { value });
        let values = [
            ("__NAME__", name),
            ("__URL__", pinned(url, "${{ vars.SEEDBED_GIT }}")),
            ("__COMMIT__", pinned(&this.commit, "${{ vars.SEEDBED_REF || 'HEAD' }}")),
            ("__TOOLCHAIN__", string(toolchain(COMPILER))),
            ("__FOLDER__", string(&folder)),
            ("__FOLDER_PATTERN__", glob::Pattern::escape(&folder)),
        ];
        let fill = |line: &str| match values.iter().find(|(marker, _)| line.contains(marker)) {
            Some((marker, value)) => line.replace(marker, value),
            None => line.to_string(),
        };
        let text = TEMPLATE.split_inclusive('\n').map(fill).collect();
        Ok(Workflow { path, text, installer: top.join(INSTALLER), notes })
    }
}
