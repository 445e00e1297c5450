//! A tab of a headless browser, driven through the DevTools protocol. Its keys and clicks are real input events.

use std::collections::VecDeque;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use serde_json::{Value, json};
use tempfile::TempDir;

/// Browsers that understand these arguments, the preferred one first. Ubuntu 24.04's chromium has no usable sandbox.
const BROWSERS: &[&str] = &["google-chrome", "google-chrome-stable", "chromium", "chromium-browser", "chrome"];
const ARGUMENTS: &[&str] = &[
    "--headless",
    "--disable-gpu",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-quic",
    "--disable-sync",
    "--no-first-run",
    "--remote-debugging-pipe",
];
/// A browser that is silent for so long hangs.
const TIMEOUT: Duration = Duration::from_secs(120);

/// A browser with one open tab, whose window is that of a small laptop.
pub(super) struct Tab {
    browser: Child,
    messages: Receiver<Value>,
    /// The events that arrived before the reply to a call.
    events: VecDeque<Value>,
    session: Option<Value>,
    calls: u64,
    _profile: TempDir,
}

impl Tab {
    pub(super) fn open(page: &Path) -> Tab {
        // The browser reads calls from descriptor 3, and writes to 4. A null byte ends each message.
        let profile = tempfile::tempdir().unwrap();
        let mut command = Command::new("sh");
        command.args(["-c", r#"exec "$0" "$@" 3<&0 4>&1 </dev/null >/dev/null 2>&1"#]).arg(program()).args(ARGUMENTS);
        command.arg(format!("--user-data-dir={}", profile.path().display())).env("TMPDIR", profile.path());
        // Its sandbox refuses to work for root.
        if std::fs::metadata("/proc/self").is_ok_and(|own| own.uid() == 0) {
            command.arg("--no-sandbox");
        }
        let mut browser = command.stdin(Stdio::piped()).stdout(Stdio::piped()).process_group(0).spawn().unwrap();

        let (output, (sender, messages)) = (BufReader::new(browser.stdout.take().unwrap()), channel());
        std::thread::spawn(move || {
            let mut parsed = output.split(0).map_while(|message| serde_json::from_slice(&message.ok()?).ok());
            parsed.try_for_each(|message| sender.send(message))
        });
        let mut tab = Tab { browser, messages, events: VecDeque::new(), session: None, calls: 0, _profile: profile };
        tab.open_in_new_tab(&format!("file://{}", page.display()));
        tab
    }

    /// Continues in another tab of the same browser.
    pub(super) fn open_in_new_tab(&mut self, address: &str) {
        self.session = None;
        let target = self.call("Target.createTarget", json!({ "url": "about:blank" }));
        let attached = self.call("Target.attachToTarget", json!({ "targetId": target["targetId"], "flatten": true }));
        self.session = Some(attached["sessionId"].clone());
        self.call("Page.enable", json!({}));
        self.resize(1366, 768);
        self.load(|tab| drop(tab.call("Page.navigate", json!({ "url": address }))));
    }

    /// Enters an address that differs from the present one only after its `#`.
    pub(super) fn paste(&mut self, address: &str) {
        self.value("window.pasted = new Promise(done => addEventListener('hashchange', () => done())), 0");
        self.call("Page.navigate", json!({ "url": address }));
        self.value("pasted");
    }

    /// Clicks a link, and waits for its page.
    pub(super) fn follow(&mut self, selector: &str) {
        self.load(|tab| tab.click(selector));
    }

    pub(super) fn reload(&mut self) {
        self.load(|tab| drop(tab.call("Page.reload", json!({}))));
    }

    pub(super) fn resize(&mut self, width: u32, height: u32) {
        let metrics = json!({ "width": width, "height": height, "deviceScaleFactor": 1, "mobile": false });
        self.call("Emulation.setDeviceMetricsOverride", metrics);
    }

    /// Types each character.
    pub(super) fn keys(&mut self, keys: &str) {
        for key in keys.chars() {
            self.call("Input.dispatchKeyEvent", json!({ "type": "keyDown", "key": key, "text": key }));
        }
    }

    /// Presses a key with a name, such as `Escape`.
    pub(super) fn press(&mut self, key: &str) {
        self.call("Input.dispatchKeyEvent", json!({ "type": "keyDown", "key": key }));
    }

    pub(super) fn click(&mut self, selector: &str) {
        let middle = format!(
            "(element => (element.scrollIntoView({{ block: 'nearest' }}), element.getClientRects()[0]))(document.querySelector({selector:?}))"
        );
        let at = self.value(&format!("(box => [box.x + box.width / 2, box.y + box.height / 2])({middle})"));
        for kind in ["mousePressed", "mouseReleased"] {
            self.mouse(&at, json!({ "type": kind, "button": "left", "clickCount": 1 }));
        }
    }

    /// Sends an event of the mouse at the point `[x, y]`.
    pub(super) fn mouse(&mut self, at: &Value, mut event: Value) {
        (event["x"], event["y"]) = (at[0].clone(), at[1].clone());
        self.call("Input.dispatchMouseEvent", event);
    }

    /// The value of a JavaScript expression, once the page has drawn its next frame. Fails if a script of the page has.
    pub(super) fn value(&mut self, expression: &str) -> Value {
        let frame = "new Promise(done => requestAnimationFrame(() => setTimeout(done)))";
        let checked = "if (document.body.dataset.error) throw Error(document.body.dataset.error)";
        let script = format!("{frame}.then(() => {{ {checked}; return ({expression}) }})");
        let mut reply =
            self.call("Runtime.evaluate", json!({ "expression": script, "awaitPromise": true, "returnByValue": true }));
        assert!(reply["exceptionDetails"].is_null(), "{expression}: {reply}");
        reply["result"]["value"].take()
    }

    /// The texts of the elements that match `selector`.
    pub(super) fn texts(&mut self, selector: &str) -> Vec<String> {
        let texts = self.value(&format!("[...document.querySelectorAll({selector:?})].map(one => one.textContent)"));
        serde_json::from_value(texts).unwrap()
    }

    /// The text of the first element that matches `selector`.
    pub(super) fn text(&mut self, selector: &str) -> String {
        self.texts(selector).into_iter().next().unwrap_or_else(|| panic!("the page has no {selector}"))
    }

    /// Whether the first element that matches `selector` is displayed, and no box or edge of the window cuts it off.
    pub(super) fn is_in_sight(&mut self, selector: &str) -> bool {
        let observer = "new IntersectionObserver(([seen]) => done(seen.intersectionRatio > .95))";
        self.value(&format!("new Promise(done => {observer}.observe(document.querySelector({selector:?})))")) == true
    }

    /// The address of a timeline, once its pending change is made.
    pub(super) fn address(&mut self) -> String {
        let settled = "new Promise(done => setInterval(() => isAddressDue || done(location.href), 20))";
        self.value(settled).as_str().unwrap().to_string()
    }

    fn load(&mut self, start: impl FnOnce(&mut Tab)) {
        self.events.clear();
        start(self);
        while self.events.pop_front().unwrap_or_else(|| self.receive())["method"] != "Page.loadEventFired" {}
        assert!(self.value("document.body.dataset.drawn").is_string(), "the page's script has not reached its end");
    }

    fn call(&mut self, method: &str, parameters: Value) -> Value {
        self.calls += 1;
        let mut call = json!({ "id": self.calls, "method": method, "params": parameters });
        if let Some(session) = &self.session {
            call["sessionId"] = session.clone();
        }
        self.browser.stdin.as_mut().unwrap().write_all(format!("{call}\0").as_bytes()).unwrap();
        loop {
            let mut message = self.receive();
            if message["id"] == self.calls {
                assert!(message["error"].is_null(), "{call}: {message}");
                return message["result"].take();
            }
            self.events.push_back(message);
        }
    }

    fn receive(&self) -> Value {
        self.messages.recv_timeout(TIMEOUT).expect("the browser has ended or hangs")
    }
}

impl Drop for Tab {
    fn drop(&mut self) {
        let _ = killpg(Pid::from_raw(self.browser.id() as i32), Signal::SIGKILL);
        let _ = self.browser.wait();
    }
}

fn program() -> PathBuf {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let found = BROWSERS.iter().flat_map(|name| std::env::split_paths(&path).map(move |folder| folder.join(name)));
    let mut found = found.filter(|program| program.is_file());
    found.next().unwrap_or_else(|| panic!("no browser on PATH (looked for {}): install one", BROWSERS.join(", ")))
}
