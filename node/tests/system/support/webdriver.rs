//! Controls Chromium over the WebDriver protocol, with the few commands that these tests need.
//!
//! Each session has a fresh profile, and dropping it ends both processes. There are no additional waits; the protocol
//! itself waits until a page has loaded.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use serde_json::{Value, json};
use tempfile::TempDir;
use ureq::Agent;

/// The key under which the protocol returns the id of an element.
const ELEMENT_KEY: &str = "element-6066-11e4-a52e-4f735466cecf";

/// The tab and enter keys in the encoding of the protocol.
pub(crate) const TAB: &str = "\u{e004}";
pub(crate) const ENTER: &str = "\u{e007}";

pub(crate) struct BrowserOptions {
    pub(crate) width: u32,
    pub(crate) height: u32,
    pub(crate) scripts: bool,
}

/// A browser window.
pub(crate) struct Chromium {
    driver: Child,
    agent: Agent,
    session: String,
    _profile: TempDir,
}

impl Chromium {
    /// Starts chromedriver on a free port, and a Chromium that it controls.
    pub(crate) fn open(options: &BrowserOptions) -> Self {
        let mut driver = Command::new("chromedriver")
            .arg("--port=0")
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .expect("chromedriver; see .ci/install-tools");
        let output = driver.stdout.take().expect("stdout is piped");
        let mut lines = BufReader::new(output).lines().map_while(Result::ok);
        let port = lines.find_map(|line| {
            let (_, port) = line.split_once("started successfully on port ")?;
            port.trim_end_matches('.').parse::<u16>().ok()
        });
        // Keeps reading, because the driver would stop at a full pipe.
        std::thread::spawn(move || lines.for_each(drop));
        let profile = tempfile::tempdir().expect("a folder for the profile");
        let agent = Agent::config_builder()
            .proxy(None)
            .http_status_as_error(false)
            .timeout_global(Some(Duration::from_secs(60)))
            .build()
            .into();
        let base = format!(
            "http://127.0.0.1:{}",
            port.expect("chromedriver prints its port")
        );
        let mut browser = Self {
            driver,
            agent,
            session: base,
            _profile: profile,
        };
        let capabilities = capabilities(options, browser._profile.path());
        let created = browser.command("/session", &capabilities);
        let id = created["sessionId"]
            .as_str()
            .expect("a session id")
            .to_owned();
        browser.session = format!("{}/session/{id}", browser.session);
        let metrics = json!({"cmd": "Emulation.setDeviceMetricsOverride", "params": {
            "width": options.width, "height": options.height, "deviceScaleFactor": 1,
            "mobile": options.width < 600,
        }});
        browser.command("/goog/cdp/execute", &metrics);
        browser
    }

    /// Loads a page and waits for it.
    pub(crate) fn navigate(&self, url: &str) {
        self.command("/url", &json!({ "url": url }));
    }

    pub(crate) fn url(&self) -> String {
        self.query("/url").as_str().unwrap_or_default().to_owned()
    }

    pub(crate) fn source(&self) -> String {
        self.query("/source")
            .as_str()
            .unwrap_or_default()
            .to_owned()
    }

    /// The first element that matches a selector.
    fn element(&self, css: &str) -> String {
        let result = self.command("/element", &json!({"using": "css selector", "value": css}));
        result[ELEMENT_KEY]
            .as_str()
            .unwrap_or_else(|| panic!("no element {css}"))
            .to_owned()
    }

    /// Types into the element that matches a selector.
    pub(crate) fn type_into(&self, css: &str, text: &str) {
        let element = self.element(css);
        self.command(
            &format!("/element/{element}/value"),
            &json!({ "text": text }),
        );
    }

    /// Types into the element that has the focus.
    pub(crate) fn send_keys(&self, text: &str) {
        let strokes = text.chars().flat_map(|c| {
            [
                json!({"type": "keyDown", "value": c}),
                json!({"type": "keyUp", "value": c}),
            ]
        });
        let strokes: Vec<Value> = strokes.collect();
        let source = json!({"type": "key", "id": "keyboard", "actions": strokes});
        self.command("/actions", &json!({ "actions": [source] }));
    }

    /// Clicks the element that matches a selector.
    pub(crate) fn click(&self, css: &str) {
        let element = self.element(css);
        self.command(&format!("/element/{element}/click"), &json!({}));
    }

    /// Adds a virtual USB key without a PIN, which always confirms user presence.
    pub(crate) fn add_security_key(&self) {
        let key = json!({"protocol": "ctap2", "transport": "usb", "isUserConsenting": true});
        self.command("/webauthn/authenticator", &key);
    }

    /// Adds a virtual platform authenticator that verifies the user. Returns its WebDriver path.
    pub(crate) fn add_platform_authenticator(&self) -> String {
        let authenticator = json!({"protocol": "ctap2", "transport": "internal", "hasResidentKey": true,
            "hasUserVerification": true, "isUserVerified": true});
        let id = self.command("/webauthn/authenticator", &authenticator);
        format!(
            "/webauthn/authenticator/{}",
            id.as_str().expect("an authenticator id")
        )
    }

    /// Sets whether user verification succeeds from now on.
    pub(crate) fn set_user_verified(&self, authenticator: &str, is_verified: bool) {
        self.command(
            &format!("{authenticator}/uv"),
            &json!({"isUserVerified": is_verified}),
        );
    }

    pub(crate) fn credential_count(&self, authenticator: &str) -> usize {
        let credentials = self.query(&format!("{authenticator}/credentials"));
        credentials.as_array().map_or(0, Vec::len)
    }

    /// Adds a virtual USB key that already holds `credential`.
    pub(crate) fn add_key_with_credential(&self, credential: &Value) {
        let key = json!({"protocol": "ctap2", "transport": "usb", "isUserConsenting": true, "hasResidentKey": true});
        let id = self.command("/webauthn/authenticator", &key);
        let id = id.as_str().expect("the id of the key");
        let path = format!("/webauthn/authenticator/{id}/credential");
        self.command(&path, credential);
    }

    pub(crate) fn focused_property(&self, property: &str) -> String {
        let active = self.query("/element/active");
        let element = active[ELEMENT_KEY]
            .as_str()
            .expect("an element has the focus")
            .to_owned();
        let value = self.query(&format!("/element/{element}/property/{property}"));
        value.as_str().unwrap_or_default().to_owned()
    }

    /// The layout of the page, measured by the debugger of the browser, which also works without scripts.
    pub(crate) fn layout(&self) -> Value {
        let request = json!({"cmd": "Page.getLayoutMetrics", "params": {}});
        self.command("/goog/cdp/execute", &request)
    }

    /// Returns the browser's log, which reports blocked content and failed requests.
    pub(crate) fn console_messages(&self) -> Vec<String> {
        let entries = self.command("/se/log", &json!({"type": "browser"}));
        let entries = entries.as_array().cloned().unwrap_or_default();
        entries
            .iter()
            .map(|e| e["message"].as_str().unwrap_or_default().to_owned())
            // On a slow machine, Chromium's own pages also log warnings.
            .filter(|message| !message.starts_with("chrome://"))
            .collect()
    }

    /// A screenshot of the window, as PNG.
    pub(crate) fn screenshot(&self) -> Vec<u8> {
        use base64::Engine as _;
        let image = self.query("/screenshot");
        let text = image.as_str().expect("a screenshot").to_owned();
        base64::engine::general_purpose::STANDARD
            .decode(text)
            .expect("base64")
    }

    fn command(&self, path: &str, body: &Value) -> Value {
        let url = format!("{}{path}", self.session);
        let request = self.agent.post(&url).content_type("application/json");
        parse_response(path, request.send(body.to_string()))
    }

    fn query(&self, path: &str) -> Value {
        parse_response(
            path,
            self.agent.get(format!("{}{path}", self.session)).call(),
        )
    }
}

fn parse_response(path: &str, response: Result<http::Response<ureq::Body>, ureq::Error>) -> Value {
    let mut response = response.unwrap_or_else(|error| panic!("{path}: {error}"));
    let reader = response.body_mut().with_config().limit(64 << 20);
    let text = reader.read_to_string().expect("read the response body");
    let mut json: Value = serde_json::from_str(&text).expect("chromedriver returns JSON");
    assert!(response.status().is_success(), "{path}: {}", json["value"]);
    json["value"].take()
}

fn capabilities(options: &BrowserOptions, profile: &std::path::Path) -> Value {
    let scripts = if options.scripts { 1 } else { 2 };
    let arguments = [
        "--headless".to_owned(),
        "--no-sandbox".to_owned(),
        "--disable-gpu".to_owned(),
        "--disable-dev-shm-usage".to_owned(),
        "--disable-quic".to_owned(),
        "--no-first-run".to_owned(),
        "--no-proxy-server".to_owned(),
        "--disable-background-networking".to_owned(),
        "--disable-component-update".to_owned(),
        "--disable-sync".to_owned(),
        format!(
            "--window-size={},{}",
            options.width.max(500),
            options.height
        ),
        format!("--user-data-dir={}", profile.display()),
    ];
    json!({"capabilities": {"alwaysMatch": {
        "acceptInsecureCerts": true,
        "goog:loggingPrefs": {"browser": "ALL"},
        "goog:chromeOptions": {
            "args": arguments,
            "prefs": {"profile.managed_default_content_settings.javascript": scripts},
        },
    }}})
}

impl Drop for Chromium {
    fn drop(&mut self) {
        // Ends Chromium. The driver itself is killed afterwards.
        let _ = self.agent.delete(&self.session).call();
        let _ = self.driver.kill();
        let _ = self.driver.wait();
    }
}
