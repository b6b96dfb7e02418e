//! Tests the text of a token and the steps of its replacement. `tests/node/join.rs` has the tests with running nodes.

use proptest::{prop_assert, proptest};

use super::format::TokenError;
use super::*;

const NOW: u64 = 1_800_000_000_000;

fn token() -> Token {
    let rng = Rng::system();
    create_signing("test", &new_ring(NOW, &rng).unwrap(), NOW, &rng).unwrap()
}

#[test]
fn a_token_that_is_cut_anywhere_is_refused_as_truncated() {
    let line = token().format().unwrap();
    let line = line.trim_end();
    for end in 1..line.len() {
        assert_eq!(
            Token::parse(&line[..end]).err(),
            Some(TokenError::Damaged),
            "{end}"
        );
    }
    let wrapped = format!("{}\r\n {}", &line[..70], &line[70..]);
    assert_eq!(Token::parse(&wrapped).unwrap().cluster, "test");
    assert_eq!(
        Token::parse("castor-token-v2.x").err(),
        Some(TokenError::LaterRelease)
    );
}

#[test]
fn neighbouring_steps_of_a_replacement_trust_each_other_and_the_last_shares_nothing_with_the_first()
{
    let mut steps = vec![token()];
    for _ in 0..3 {
        let last = steps.last().unwrap().clone();
        steps.push(renew(last, NOW, &Rng::system()).unwrap().0);
    }
    let trusts = |one: &Token, other: &Token| match &other.identity {
        Identity::Signer { ca, .. } => one
            .trusted()
            .contains(&split_certificates(&ca.certificate)[0]),
        Identity::Node { .. } => false,
    };
    let keys = |token: &Token| {
        [&token.keyring, token.join_keyring.as_ref().unwrap()]
            .map(|ring| KeyRing::parse(ring).unwrap())
    };
    let shares = |one: &Token, other: &Token| {
        [0, 1].map(|ring| keys(one)[ring].shares_a_key_with(&keys(other)[ring]))
    };
    for pair in steps.windows(2) {
        assert!(trusts(&pair[0], &pair[1]) && trusts(&pair[1], &pair[0]));
        assert_eq!(shares(&pair[0], &pair[1]), [true, true]);
    }
    assert!(!trusts(&steps[3], &steps[0]));
    assert_eq!(shares(&steps[3], &steps[0]), [false, false]);
}

proptest! {
    #[test]
    fn any_text_is_refused_without_a_panic(text in "(castor-token-v1\\.)?\\PC{0,60}") {
        prop_assert!(Token::parse(&text).is_err());
    }
}
