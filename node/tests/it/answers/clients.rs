//! Parses every snapshot as existing CAS clients do. Some are stricter than an XML parser, and some
//! more lenient.
//!
//! The parsers here are imitations. The system tests run the real clients.

use quick_xml::Reader;
use quick_xml::events::Event;

use super::snapshot_dir;

/// Returns case, status and body of each snapshot in `group` (`validation`, `proxy`, `saml`) with
/// this file extension.
fn load_snapshots(group: &str, extension: &str) -> Vec<(String, String, String)> {
    let mut snapshots = Vec::new();
    for entry in std::fs::read_dir(snapshot_dir()).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_str().unwrap();
        let case = name.strip_prefix(&format!("{group}."));
        let case = case.and_then(|rest| rest.strip_suffix(&format!(".{extension}")));
        if let Some(case) = case {
            let text = std::fs::read_to_string(&path).unwrap();
            let (head, body) = text.split_once("\n\n").unwrap();
            let status = head.lines().next().unwrap();
            snapshots.push((case.to_owned(), status.to_owned(), body.to_owned()));
        }
    }
    assert!(
        snapshots.len() >= 5,
        "{group}.{extension}: {}",
        snapshots.len()
    );
    snapshots
}

fn is_success(case: &str) -> bool {
    case.starts_with("success")
}

/// Concatenates the text of all elements with this local name, at any depth, as the Java client
/// does.
fn element_text(body: &str, local_name: &str) -> String {
    let mut reader = Reader::from_str(body);
    let (mut depth, mut text) = (0, String::new());
    loop {
        match reader.read_event().unwrap() {
            Event::Start(start) if start.local_name().as_ref() == local_name => depth += 1,
            Event::End(end) if end.local_name().as_ref() == local_name => depth -= 1,
            Event::Text(piece) if depth > 0 => text.push_str(&piece),
            Event::Eof => return text,
            _ => {}
        }
    }
}

/// Returns the local name of the root's first child, which is all that python-cas checks.
fn first_child(body: &str) -> String {
    let mut reader = Reader::from_str(body);
    let mut depth = 0;
    loop {
        match reader.read_event().unwrap() {
            Event::Start(start) if depth == 1 => return start.local_name().as_ref().to_owned(),
            Event::Start(_) => depth += 1,
            Event::Eof => panic!("the root element has no child: {body}"),
            _ => {}
        }
    }
}

#[test]
fn java_client_can_detect_failure_from_element_text() {
    for (case, _, body) in load_snapshots("validation", "xml") {
        let (user, failure) = (
            element_text(&body, "user"),
            element_text(&body, "authenticationFailure"),
        );
        if is_success(&case) {
            assert_eq!((user.as_str(), failure.trim()), ("casuser", ""), "{case}");
        } else {
            assert_eq!(user, "", "{case}");
            assert!(
                !failure.trim().is_empty(),
                "the Java client ignores a blank failure message: {case}"
            );
        }
    }
    for (case, _, body) in load_snapshots("proxy", "xml") {
        let (ticket, failure) = (
            element_text(&body, "proxyTicket"),
            element_text(&body, "proxyFailure"),
        );
        assert_eq!(ticket == "PT-ID", is_success(&case), "{case}");
        assert_eq!(failure.trim().is_empty(), is_success(&case), "{case}");
    }
}

#[test]
fn positional_and_substring_parsers_find_the_result() {
    for (case, status, body) in load_snapshots("validation", "xml") {
        // mod_auth_cas uses the user name verbatim, and load tests search for the start tag.
        let has_user = body.contains("<cas:user>casuser</cas:user>");
        let has_success = body.contains("<cas:authenticationSuccess>");
        assert_eq!(
            (has_user, has_success),
            (is_success(&case), is_success(&case)),
            "{case}"
        );
        let child = if is_success(&case) {
            "authenticationSuccess"
        } else {
            "authenticationFailure"
        };
        assert_eq!(first_child(&body), child, "{case}");
        let expected_status = if case == "INTERNAL_ERROR" {
            "503"
        } else {
            "200"
        };
        assert_eq!(status, expected_status, "{case}");
    }
}

#[test]
fn cas1_response_is_two_lines_starting_with_yes_or_no() {
    for (case, _, body) in load_snapshots("validation", "txt") {
        let expected = if is_success(&case) {
            "yes\ncasuser\n"
        } else {
            "no\n\n"
        };
        assert_eq!(body, expected, "{case}");
    }
}

#[test]
fn saml_status_ends_in_success_only_on_success() {
    for (case, _, body) in load_snapshots("saml", "xml") {
        let (_, value) = body.split_once("StatusCode Value=\"").unwrap();
        let value = value.split('"').next().unwrap();
        // mod_auth_cas compares the text after the first colon, and python-cas the end.
        let (_, code) = value.split_once(':').unwrap();
        assert_eq!(code == "Success", is_success(&case), "{case}");
        assert_eq!(value.ends_with("Success"), is_success(&case), "{case}");
        assert_eq!(
            element_text(&body, "StatusMessage").is_empty(),
            is_success(&case),
            "{case}"
        );
        assert_eq!(body.contains("Assertion "), is_success(&case), "{case}");
    }
}
