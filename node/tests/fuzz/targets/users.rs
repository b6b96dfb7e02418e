//! Fuzzes the parsing of the users file.

use castor_authn::PasswordCredential;
use castor_authn::file::UsersFile;
use castor_authn::password::{MAX_LANES, MAX_MEMORY_KIB, MAX_PASSES};
use castor_config::MAX_SESSION_ATTRIBUTE_BYTES;
use castor_util::clock::Rng;

/// The input is the text of a users file.
pub fn users(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else {
        return;
    };
    let max_bytes = 512 * bytes.len() + 65_536;
    match super::with_memory_limit(max_bytes, || UsersFile::parse(text, &Rng::seeded(1))) {
        Ok(users) => check_users(&users),
        Err(error) => {
            let message = error.to_string();
            let line = message
                .strip_prefix("line ")
                .and_then(|rest| rest.split_once(':'));
            let line = line.and_then(|(number, _)| number.parse().ok());
            let lines = 1..=text.matches('\n').count() + 1;
            assert!(line.is_some_and(|line| lines.contains(&line)), "{message}");
            assert!(
                !message.contains("$argon2"),
                "the message leaks a password hash: {message}"
            );
        }
    }
}

/// Checks that every user can be looked up, and that no password hash exceeds the cost limits.
fn check_users(users: &UsersFile) {
    for name in users.names() {
        let (principal, hash) = users.get(name).expect("every listed user can be looked up");
        assert_eq!(principal.name.as_str(), name);
        let entered_name =
            PasswordCredential::new(name, "x").map(|credential| credential.username().to_owned());
        assert_eq!(
            entered_name.as_deref(),
            Ok(name),
            "the stored name cannot be entered at login"
        );
        let cost = hash.cost();
        assert!(
            cost.memory_kib <= MAX_MEMORY_KIB
                && cost.passes <= MAX_PASSES
                && cost.lanes <= MAX_LANES,
            "{cost:?}"
        );
        let attributes = principal.attributes.iter();
        let sizes = attributes.map(|(name, values)| {
            assert!(!name.is_empty());
            name.len() + values.iter().map(String::len).sum::<usize>()
        });
        assert!(sizes.sum::<usize>() <= MAX_SESSION_ATTRIBUTE_BYTES);
    }
}
