//! Tests the token format and the replacement steps. Tests with running nodes are in
//! `tests/node/join.rs`.

use proptest::{prop_assert, proptest};

use super::format::JoinTokenError;
use super::*;

const NOW: WallMs = WallMs::from_millis(1_800_000_000_000);

fn signing_token() -> JoinToken {
    let rng = Rng::system();
    create_signing("test", &generate_keyring(NOW, &rng).unwrap(), NOW, &rng).unwrap()
}

#[test]
fn truncated_token_is_rejected() {
    let line = signing_token().format().unwrap();
    let line = line.trim_end();
    for end in 1..line.len() {
        assert_eq!(
            JoinToken::parse(&line[..end]).err(),
            Some(JoinTokenError::Damaged),
            "{end}"
        );
    }
    let wrapped = format!("{}\r\n {}", &line[..70], &line[70..]);
    assert_eq!(JoinToken::parse(&wrapped).unwrap().cluster, "test");
    assert_eq!(
        JoinToken::parse("castor-token-v2.x").err(),
        Some(JoinTokenError::LaterRelease)
    );
}

#[test]
fn adjacent_renewal_steps_trust_each_other() {
    let mut steps = vec![signing_token()];
    for _ in 0..3 {
        let last = steps.last().unwrap().clone();
        steps.push(renew(last, NOW, &Rng::system()).unwrap().0);
    }
    let trusts = |first: &JoinToken, other: &JoinToken| match &other.identity {
        TokenIdentity::Signer { ca, .. } => first
            .trusted_cas()
            .contains(&split_certificates(&ca.certificate)[0]),
        TokenIdentity::Node { .. } => false,
    };
    let keys = |token: &JoinToken| {
        [&token.keyring, token.join_keyring.as_ref().unwrap()]
            .map(|ring| KeyRing::parse(ring).unwrap())
    };
    let shares = |first: &JoinToken, other: &JoinToken| {
        [0, 1].map(|ring| keys(first)[ring].shares_a_key_with(&keys(other)[ring]))
    };
    for pair in steps.windows(2) {
        assert!(trusts(&pair[0], &pair[1]) && trusts(&pair[1], &pair[0]));
        assert_eq!(shares(&pair[0], &pair[1]), [true, true]);
    }
    assert!(!trusts(&steps[3], &steps[0]));
    assert_eq!(shares(&steps[3], &steps[0]), [false, false]);
}

fn new_args() -> NewTokenArgs {
    NewTokenArgs {
        cluster: "test".to_owned(),
        dir: None,
        token_file: None,
        node: None,
        seed: Vec::new(),
        files: None,
    }
}

#[test]
fn single_node_token_carries_no_other_credentials() {
    use base64::Engine as _;
    let mut signing = signing_token();
    let line = signing.format().unwrap().to_string();
    let TokenIdentity::Signer { ca, .. } = signing.identity.clone() else {
        panic!("expected a signing token")
    };
    let other = signing
        .credential_for(&NodeName::parse("cas1").unwrap(), None, NOW)
        .unwrap();
    let https_key = rcgen::KeyPair::generate().unwrap().serialize_pem();
    let (common, token_file) = (
        tempfile::tempdir().unwrap(),
        tempfile::NamedTempFile::new().unwrap(),
    );
    for (content, is_refused) in [
        (line.clone(), true),
        (format!("TOKEN={}\n  {}", &line[..10], &line[10..]), true),
        (
            base64::engine::general_purpose::STANDARD.encode(&line),
            true,
        ),
        (format!("{https_key}{}", ca.key), true),
        (
            format!(
                "key: {}",
                base64::engine::general_purpose::STANDARD.encode(&ca.key)
            ),
            true,
        ),
        (format!("{}{}", other.certificate, other.key), true),
        (format!("{}{https_key}", ca.certificate), false),
        ("A token begins with castor-token-v1.".to_owned(), false),
    ] {
        std::fs::write(common.path().join("notes"), &content).unwrap();
        signing.files.insert("notes".to_owned(), content.clone());
        std::fs::write(&token_file, signing.format().unwrap()).unwrap();
        assert_eq!(
            read_without_secrets(token_file.path())
                .unwrap()
                .files
                .contains_key("notes"),
            !is_refused
        );
        // Without --files, the new token inherits the files of the signing token.
        for files in [Some(common.path().to_owned()), None] {
            let args = NewTokenArgs {
                token_file: Some(token_file.path().to_owned()),
                node: NodeName::parse("cas4").ok(),
                files,
                ..new_args()
            };
            match create(&args, NOW, &Rng::system()) {
                Ok(token) => assert!(!is_refused && token.files["notes"] == content, "{content}"),
                Err(error) => assert!(
                    is_refused && format!("{error:?}").contains("notes contains"),
                    "{error:?}"
                ),
            }
        }
    }
}

#[test]
fn rejected_file_leaves_no_token_in_directory() {
    let (dir, ca) = (
        tempfile::tempdir().unwrap(),
        create_ca("test", NOW).unwrap(),
    );
    for (name, text) in [
        ("ca.pem", ca.certificate),
        ("ca.key", ca.key),
        ("keyring", signing_token().keyring),
    ] {
        std::fs::write(dir.path().join(name), text).unwrap();
    }
    let args = NewTokenArgs {
        dir: Some(dir.path().to_owned()),
        files: Some(dir.path().to_owned()),
        ..new_args()
    };
    assert!(
        matches!(create(&args, NOW, &Rng::system()), Err(CommandError::Usage(message)) if message.contains("ca.key"))
    );
    assert!(!dir.path().join(JOIN_KEYRING).exists());
}

proptest! {
    #[test]
    fn arbitrary_text_is_rejected_without_panic(text in "(castor-token-v1\\.)?\\PC{0,60}") {
        prop_assert!(JoinToken::parse(&text).is_err());
    }
}
