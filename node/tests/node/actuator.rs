//! Tests the actuator endpoints of a node process, with its real listeners, metrics and logger.

use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixStream;

use crate::support::{ClusterDir, TIMEOUT, get, log_in, send};

const TOKEN: &str = "0123456789abcdef-token";
const BASE: &str = "/cas/actuator";

#[test]
fn each_listener_serves_only_its_endpoints() {
    let dir = ClusterDir::new();
    let node = dir.node("cas1").start();
    node.wait_ready();
    log_in(&node);
    for path in ["", "/health", "/info", "/statistics", "/prometheus"] {
        let (code, text) = get(&node.ops, &format!("{BASE}{path}"));
        assert_eq!(code, 200, "{path}: {text}");
        assert!(!text.contains("casuser"), "{path}: {text}");
    }
    let (_, text) = get(&node.ops, &format!("{BASE}/prometheus"));
    for line in ["castor_ready 1", "castor_tickets{kind=\"tgt\"} 1"] {
        assert!(
            text.lines().any(|actual| actual == line),
            "{line} is not in\n{text}"
        );
    }
    let (code, text) = get(&node.ops, &format!("{BASE}/ssoSessions"));
    assert_eq!(code, 403, "{text}");
    assert!(text.contains("ops.token_file"), "{text}");
    // The public listener has only the two health endpoints for reverse proxies.
    for path in ["", "/health", "/info", "/ssoSessions", "/prometheus"] {
        assert_eq!(get(&node.http, &format!("{BASE}{path}")).0, 404, "{path}");
    }
    let mut socket = UnixStream::connect(node.socket()).unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    let request =
        format!("GET {BASE}/ssoSessions HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
    socket.write_all(request.as_bytes()).unwrap();
    let mut response = String::new();
    socket.read_to_string(&mut response).unwrap();
    assert!(
        response.starts_with("HTTP/1.1 200") && response.contains("casuser"),
        "{response}"
    );
}

#[test]
fn log_level_override_lasts_until_setting_changes() {
    let dir = ClusterDir::new();
    dir.write("token", TOKEN);
    let setting = format!("ops.token_file={}", dir.path_string("token"));
    let node = dir.node("cas1").set(&setting).start();
    node.wait_ready();
    let call = |request_line: &str, json: &str| send(&node.ops, TOKEN, request_line, json);
    let level = |name: &str| {
        let (code, text) = call(&format!("GET {BASE}/loggers/{name}"), "");
        assert_eq!(code, 200, "{text}");
        let level: serde_json::Value = serde_json::from_str(&text).unwrap();
        level["effectiveLevel"].as_str().unwrap().to_owned()
    };
    let login = || get(&node.http, "/cas/login").0;
    assert_eq!(
        (login(), level("castor_sso::sign_in")),
        (200, "INFO".to_owned())
    );
    assert!(!node.log().contains("\"answered\""), "{}", node.log());

    let path = format!("POST {BASE}/loggers/castor_sso::sign_in");
    assert_eq!(call(&path, r#"{"configuredLevel":"DEBUG"}"#).0, 204);
    assert_eq!(level("castor_sso::sign_in::request"), "DEBUG");
    login();
    node.wait_until("logged", || node.log().contains("\"answered\""));
    let (_, all) = call(&format!("GET {BASE}/loggers"), "");
    let all: serde_json::Value = serde_json::from_str(&all).unwrap();
    assert_eq!(
        all["loggers"]["castor_sso::sign_in"]["configuredLevel"],
        "DEBUG"
    );
    assert_eq!(all["loggers"]["ROOT"]["configuredLevel"], "INFO");
    assert_eq!(all["levels"].as_array().unwrap().len(), 6);

    for (name, json) in [
        ("castor_sso::sign_in", r#"{"configuredLevel":"LOUD"}"#),
        ("castor_sso::sign_in", "{"),
        ("castor_sso::sign_in", r#"{"level":"INFO"}"#),
        ("org.apereo.cas", r#"{"configuredLevel":"DEBUG"}"#),
        ("a=trace,b", r#"{"configuredLevel":"DEBUG"}"#),
    ] {
        let (code, text) = call(&format!("POST {BASE}/loggers/{name}"), json);
        assert_eq!(code, 400, "{name} {json}: {text}");
    }
    assert_eq!(level("castor_sso::sign_in"), "DEBUG");

    let original = dir.read("cas1/castor.toml");
    dir.write(
        "cas1/castor.toml",
        &format!("{original}\n[log]\nlevel = \"warn\"\n"),
    );
    node.wait_until("reloaded", || level("castor_sso::sign_in") == "WARN");
    assert_eq!(call(&path, r#"{"configuredLevel":"ERROR"}"#).0, 204);
    assert_eq!(call(&path, r#"{"configuredLevel":null}"#).0, 204);
    assert_eq!(level("castor_sso::sign_in"), "WARN");
    let audit_log = dir.read("cas1/audit.log");
    node.wait_until("the change is audited", || {
        dir.read("cas1/audit.log")
            .contains("castor_sso::sign_in as configured")
    });
    assert!(audit_log.contains("LOG_LEVEL_CHANGED"), "{audit_log}");
}

#[test]
fn legacy_log_target_applies_from_startup() {
    let dir = ClusterDir::new();
    let filter = "log.level=info,castor_node::sso=debug";
    let node = dir.node("cas1").set(filter).start();
    node.wait_ready();
    assert_eq!(get(&node.http, "/cas/login").0, 200);
    node.wait_until("logged", || node.log().contains("\"answered\""));
}
