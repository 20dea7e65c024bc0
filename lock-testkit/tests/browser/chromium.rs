//! Drives a headless Chromium over a pipe. Its DevTools protocol uses NUL-terminated JSON messages.

use std::ffi::OsString;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use serde_json::{Value, json};
use tempfile::TempDir;

/// The browser is considered hung if it sends no message for this long.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(60);

/// The environment variable with the browser's location, if it is not on the `PATH`.
const CHROMIUM_ENV: &str = "LEASEHOLD_CHROMIUM";

const FLAGS: [&str; 11] = [
    "--headless",
    "--no-sandbox",
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--no-default-browser-check",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--disable-dev-shm-usage",
    "--remote-debugging-pipe",
];

/// A browser with one tab. It collects exceptions, console output and dialogs as `problems`.
pub(crate) struct Chromium {
    child: Child,
    input: ChildStdin,
    messages: Receiver<Value>,
    session: Option<String>,
    last_id: u64,
    problems: Vec<String>,
    requests: Vec<String>,
    loaded: bool,
    _profile: TempDir,
}

impl Chromium {
    pub(crate) fn start() -> Self {
        let profile = tempfile::tempdir().unwrap();
        let program = std::env::var_os(CHROMIUM_ENV).unwrap_or_else(|| OsString::from("chromium"));

        // Chromium reads from descriptor 3 and writes to 4. Its other output is discarded.
        let mut child = Command::new("sh")
            .args(["-c", "exec \"$0\" \"$@\" 3<&0 4>&1 </dev/null >/dev/null 2>&1"])
            .arg(program)
            .args(FLAGS)
            .arg(format!("--user-data-dir={}", profile.path().display()))
            .arg("about:blank")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();

        let input = child.stdin.take().unwrap();
        let output = BufReader::new(child.stdout.take().unwrap());
        let (sender, messages) = channel();
        std::thread::spawn(move || {
            for message in output.split(0) {
                let message = serde_json::from_slice(&message.unwrap_or_default());
                if message.map_or(true, |message| sender.send(message).is_err()) {
                    return;
                }
            }
        });

        let mut browser = Self {
            child,
            input,
            messages,
            session: None,
            last_id: 0,
            problems: Vec::new(),
            requests: Vec::new(),
            loaded: false,
            _profile: profile,
        };
        browser.open_tab();
        browser
    }

    fn open_tab(&mut self) {
        let target = self.call("Target.createTarget", &json!({ "url": "about:blank" }));
        let attach = json!({ "targetId": target["targetId"], "flatten": true });
        let session = self.call("Target.attachToTarget", &attach);
        self.session = session["sessionId"].as_str().map(str::to_owned);

        for domain in ["Page", "Runtime", "Log", "Network"] {
            self.call(&format!("{domain}.enable"), &json!({}));
        }
    }

    /// Calls a DevTools method, and waits for its result. Events that arrive first are recorded.
    pub(crate) fn call(&mut self, method: &str, params: &Value) -> Value {
        self.last_id += 1;
        let mut message = json!({ "id": self.last_id, "method": method, "params": params });
        if let Some(session) = &self.session {
            message["sessionId"] = json!(session);
        }

        let mut line = message.to_string().into_bytes();
        line.push(0);
        self.input.write_all(&line).unwrap();

        loop {
            let response = self.wait_for_message();
            if response["id"] == json!(self.last_id) {
                assert!(response["error"].is_null(), "{method}: {}", response["error"]);
                return response["result"].clone();
            }
        }
    }

    /// Returns the next message, and records it if it is an event.
    fn wait_for_message(&mut self) -> Value {
        let timeout_message = format!(
            "the browser does not respond: can {} be run?",
            std::env::var(CHROMIUM_ENV).unwrap_or_else(|_| "chromium".to_owned())
        );
        let message = self.messages.recv_timeout(MESSAGE_TIMEOUT).expect(&timeout_message);

        let params = &message["params"];
        match message["method"].as_str() {
            Some("Runtime.exceptionThrown") => self.problems.push(params.to_string()),
            Some("Runtime.consoleAPICalled") => self.problems.push(params.to_string()),
            Some("Log.entryAdded") => self.problems.push(params.to_string()),
            Some("Page.javascriptDialogOpening") => self.problems.push(params.to_string()),
            Some("Network.requestWillBeSent") => {
                self.requests.push(params["request"]["url"].to_string());
            }
            Some("Page.loadEventFired") => self.loaded = true,
            _ => {}
        }
        message
    }

    /// Opens a file in a window of this size and colour scheme.
    pub(crate) fn open(&mut self, file: &Path, (width, height): (u32, u32), scheme: &str) {
        let size =
            json!({ "width": width, "height": height, "deviceScaleFactor": 1, "mobile": false });
        self.call("Emulation.setDeviceMetricsOverride", &size);
        self.set_colour_scheme(scheme);

        self.loaded = false;
        self.requests = Vec::new();
        self.call("Page.navigate", &json!({ "url": format!("file://{}", file.display()) }));
        while !self.loaded {
            self.wait_for_message();
        }
        self.wait_for_paint();
    }

    pub(crate) fn set_colour_scheme(&mut self, scheme: &str) {
        let features = json!([{ "name": "prefers-color-scheme", "value": scheme }]);
        self.call("Emulation.setEmulatedMedia", &json!({ "features": features }));
    }

    /// Waits for two animation frames, so that pending changes are painted.
    pub(crate) fn wait_for_paint(&mut self) {
        self.eval("new Promise(done => requestAnimationFrame(() => requestAnimationFrame(() => done(1))))");
    }

    /// Evaluates a JavaScript expression in the page.
    pub(crate) fn eval(&mut self, expression: &str) -> Value {
        let params =
            json!({ "expression": expression, "awaitPromise": true, "returnByValue": true });
        let response = self.call("Runtime.evaluate", &params);
        assert!(response["exceptionDetails"].is_null(), "{expression}: {response}");
        response["result"]["value"].clone()
    }

    pub(crate) fn eval_f64(&mut self, expression: &str) -> f64 {
        let value = self.eval(expression);
        value.as_f64().unwrap_or_else(|| panic!("{expression} is {value}"))
    }

    pub(crate) fn eval_string(&mut self, expression: &str) -> String {
        let value = self.eval(expression);
        value.as_str().unwrap_or_else(|| panic!("{expression} is {value}")).to_owned()
    }

    pub(crate) fn eval_bool(&mut self, expression: &str) -> bool {
        self.eval(expression) == json!(true)
    }

    /// Sends a mouse event at this point of the window. `delta` is the movement of the wheel.
    pub(crate) fn pointer(&mut self, kind: &str, (x, y): (f64, f64), delta: f64) {
        let held = u8::from(kind != "mouseReleased" && kind != "mouseWheel");
        let mut params = json!({ "type": kind, "x": x, "y": y, "deltaX": 0, "deltaY": delta });
        if kind == "mousePressed" || kind == "mouseReleased" {
            params["button"] = json!("left");
            params["buttons"] = json!(held);
            params["clickCount"] = json!(1);
        }

        self.call("Input.dispatchMouseEvent", &params);
        self.wait_for_paint();
    }

    pub(crate) fn press(&mut self, key: &str) {
        let mut params = json!({ "type": "keyDown", "key": key });
        if key.chars().count() == 1 {
            params["text"] = json!(key);
        } else {
            let codes =
                [("Tab", 9), ("Enter", 13), ("Escape", 27), ("ArrowLeft", 37), ("ArrowRight", 39)];
            let code = codes.iter().find(|(name, _)| *name == key).map(|(_, code)| *code);
            params["windowsVirtualKeyCode"] = json!(code);
            params["code"] = json!(key);
        }

        self.call("Input.dispatchKeyEvent", &params);
        params["type"] = json!("keyUp");
        self.call("Input.dispatchKeyEvent", &params);
        self.wait_for_paint();
    }

    /// Asserts that the page caused no errors or console output, and requested no other resource.
    pub(crate) fn assert_quiet(&mut self) {
        self.wait_for_paint();
        assert!(self.problems.is_empty(), "{:#?}", self.problems);
        assert_eq!(self.requests.len(), 1, "{:?}", self.requests);
    }
}

impl Drop for Chromium {
    fn drop(&mut self) {
        // A graceful exit stops the child processes, so that the profile directory can be removed.
        let close_request = b"{\"id\":0,\"method\":\"Browser.close\"}\0";
        if self.input.write_all(close_request).is_err() || std::thread::panicking() {
            self.child.kill().ok();
        }
        self.child.wait().ok();
    }
}
