//! Changes the password of a person who knows the old one.
//!
//! The person changes it, with their own rights. Only when the password has expired, so that the person cannot sign in
//! any more, is the account that searches needed: it sends the old and the new password together. In both cases there is
//! exactly one attempt with the old password, because the directory may count each, and no request that may have arrived
//! is repeated.

use zeroize::Zeroizing;

use crate::connection::Connection;
use crate::directory::{Directory, Lookup, is_entry};
use crate::error::{Error, says};
use crate::message::{Entry, Outcome};
use crate::state::{self, Problem, Standing};

/// The result of a password change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NewPassword {
    /// The new password is in force.
    Taken,
    /// The old one is wrong, or the account is locked or disabled.
    Refused,
    /// The new password violates the directory's rules.
    NotGood(Weakness),
    /// This directory does not let people change passwords here; the text is for the log.
    NotHere(String),
}

/// Why a new password is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Weakness {
    /// It has too few characters.
    TooShort,
    /// It has too many characters.
    TooLong,
    /// It is the old one, or an earlier one.
    UsedBefore,
    /// The old one has not been in force for long enough.
    TooYoung,
    /// It is too easy to guess, or the directory does not say why.
    TooSimple,
}

/// Who changes the password.
enum Hand {
    /// Its owner, who has signed in on this connection.
    Own,
    /// The account that searches.
    Account,
}

impl Directory {
    /// Changes the password of a person who knows the old one, whether that is valid, has expired or must be
    /// changed.
    ///
    /// # Errors
    /// The directory does not answer, or does not check the password. After [`Error::Slow`], [`Error::Late`] or
    /// [`Error::Closed`] the new password may nevertheless be in force.
    pub async fn change_password(
        &self,
        user: &str,
        old: &Zeroizing<String>,
        new: &Zeroizing<String>,
    ) -> Result<NewPassword, Error> {
        if new.is_empty() {
            return Ok(NewPassword::NotGood(Weakness::TooShort));
        }
        // Some servers ignore everything after a zero byte.
        if new.contains('\0') {
            return Ok(NewPassword::NotGood(Weakness::TooSimple));
        }
        self.in_time(async {
            if self.may_search() {
                self.change_as_found(user, old, new).await
            } else {
                self.change_directly(user, old, new).await
            }
        })
        .await
    }

    async fn change_as_found(
        &self,
        user: &str,
        old: &Zeroizing<String>,
        new: &Zeroizing<String>,
    ) -> Result<NewPassword, Error> {
        let Lookup::Found(person) = self.find(user).await? else {
            return Ok(NewPassword::Refused);
        };
        let entry = &person.entry;
        let mut own = self.binds().get().await?;
        match prove(&mut own, &entry.dn, old).await? {
            Some(Hand::Own) => change(&mut own, Some(entry), old, new).await,
            Some(Hand::Account) => {
                drop(own);
                let mut account = self.searches().get().await?;
                Ok(match change(&mut account, Some(entry), old, new).await? {
                    // Some directories only answer that they are unwilling.
                    NewPassword::NotHere(says) if !says.contains("bind_dn") => {
                        NewPassword::NotHere(format!(
                            "{says}; grant bind_dn permission to change expired passwords"
                        ))
                    }
                    changed => changed,
                })
            }
            None => Ok(NewPassword::Refused),
        }
    }

    /// The same for directories in which people can be searched for only with their own rights.
    async fn change_directly(
        &self,
        user: &str,
        old: &Zeroizing<String>,
        new: &Zeroizing<String>,
    ) -> Result<NewPassword, Error> {
        let Some(name) = self.direct_name(user) else {
            return Ok(NewPassword::Refused);
        };
        let mut own = self.binds().get().await?;
        match prove(&mut own, &name, old).await? {
            Some(Hand::Own) => {}
            Some(Hand::Account) => {
                let says = "changing an expired password requires bind_dn";
                return Ok(NewPassword::NotHere(says.to_owned()));
            }
            None => return Ok(NewPassword::Refused),
        }
        match self.find_on(&mut own, user).await {
            Ok(Lookup::Found(person)) => {
                // Another person may have the same old password.
                let bound = own.who_am_i().await?;
                if !is_entry(&bound, &person.entry) {
                    return Ok(NewPassword::Refused);
                }
                change(&mut own, Some(&person.entry), old, new).await
            }
            // A person who must change the password may do nothing else before. Active Directory does not even let
            // them sign in.
            Err(Error::Refused { code: 50 | 53, .. }) => change(&mut own, None, old, new).await,
            Ok(Lookup::Nobody | Lookup::Several) => Ok(NewPassword::Refused),
            Err(error) => Err(error),
        }
    }
}

/// Checks the old password with one bind, and finds out who can then change it.
async fn prove(
    connection: &mut Connection,
    name: &str,
    old: &Zeroizing<String>,
) -> Result<Option<Hand>, Error> {
    let outcome = connection.bind(name, old).await?;
    match state::judge(&outcome) {
        Standing::Good(_) => Ok(Some(Hand::Own)),
        Standing::Refused(refusal) => {
            let is_over = matches!(
                refusal.problem,
                Problem::PasswordExpired | Problem::MustChange
            );
            Ok(
                (refusal.is_proven && is_over).then_some(match outcome.code {
                    0 => Hand::Own,
                    _ => Hand::Account,
                }),
            )
        }
        Standing::Unclear => Err(connection.refused(&outcome, "a login")),
    }
}

/// Changes the password of an entry, or of the account of this connection when the entry is
/// unknown.
async fn change(
    connection: &mut Connection,
    entry: Option<&Entry>,
    old: &Zeroizing<String>,
    new: &Zeroizing<String>,
) -> Result<NewPassword, Error> {
    let outcome = match entry {
        Some(entry) if is_active_directory(entry) => {
            let (old, new) = (quoted(old), quoted(new));
            let changed = connection.exchange(&entry.dn, "unicodePwd", &old, &new);
            changed.await?
        }
        entry => {
            let dn = entry.map(|entry| entry.dn.as_str());
            connection.new_password(dn, old, new).await?
        }
    };
    judge(&outcome).ok_or_else(|| connection.refused(&outcome, "the password change"))
}

/// Active Directory takes a new password only in an attribute of its own.
fn is_active_directory(entry: &Entry) -> bool {
    let has = |name| !entry.values(name).is_empty();
    // An account without the right to read the state of accounts still sees their numbers.
    has("sAMAccountName") && (has("userAccountControl") || has("objectSid"))
}

/// A password in Active Directory's format: in quotes, as UTF-16.
fn quoted(password: &str) -> Zeroizing<Vec<u8>> {
    let mut bytes = Zeroizing::new(Vec::with_capacity(2 * password.len() + 4));
    let letters = std::iter::once(u16::from(b'"'))
        .chain(password.encode_utf16())
        .chain([u16::from(b'"')]);
    for letter in letters {
        bytes.extend_from_slice(&letter.to_le_bytes());
    }
    bytes
}

/// Parts of the messages with which directories explain why they refuse a password.
const WEAKNESSES: [(&str, Weakness); 8] = [
    ("too short", Weakness::TooShort),
    ("too long", Weakness::TooLong),
    ("already used", Weakness::UsedBefore),
    ("history", Weakness::UsedBefore),
    ("reuse", Weakness::UsedBefore),
    ("too young", Weakness::TooYoung),
    ("too soon", Weakness::TooYoung),
    ("minimum age", Weakness::TooYoung),
];

/// What to do when a right is missing.
const RIGHTS: &str =
    "; allow users to change their own password, and bind_dn to change expired ones";

/// The result of a password change; `None` when the server did not check the password.
fn judge(outcome: &Outcome) -> Option<NewPassword> {
    let text = outcome.says.to_lowercase();
    let weakness = || {
        let found = WEAKNESSES.iter().find(|(mark, _)| text.contains(mark));
        found.map_or(Weakness::TooSimple, |(_, weakness)| *weakness)
    };
    let not_here = |remedy: &str| {
        let text = says(&outcome.says);
        NewPassword::NotHere(format!("code {}{text}{remedy}", outcome.code))
    };
    // Active Directory's message begins with a Windows error number: the old password is wrong, the account is locked, a
    // rule is violated, or a right is missing. For the last one Samba sends no number.
    match text.split(':').next() {
        Some("00000056" | "00000775") => return Some(NewPassword::Refused),
        Some("0000052d") => return Some(NewPassword::NotGood(weakness())),
        Some("00000005" | "error in module acl") => return Some(not_here(RIGHTS)),
        _ => {}
    }
    Some(match (outcome.code, state::policy_error(outcome)) {
        (0, _) => NewPassword::Taken,
        (_, Some(1)) | (49, _) => NewPassword::Refused,
        (_, Some(5)) => NewPassword::NotGood(Weakness::TooSimple),
        (_, Some(6)) => NewPassword::NotGood(Weakness::TooShort),
        (_, Some(7)) => NewPassword::NotGood(Weakness::TooYoung),
        (_, Some(8)) => NewPassword::NotGood(Weakness::UsedBefore),
        (_, Some(9)) => NewPassword::NotGood(Weakness::TooLong),
        (19, _) => NewPassword::NotGood(weakness()),
        (8 | 13, _) => not_here("; use ldaps:// or start_tls = true"),
        (_, Some(3)) | (50, _) => not_here(RIGHTS),
        (10, _) => not_here("; this server is read-only: add a writable one to urls"),
        (2 | 53, _) => not_here(""),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::POLICY;

    fn judged(code: u32, says: &str, policy: &[u8]) -> Option<NewPassword> {
        judge(&Outcome {
            code,
            says: says.to_owned(),
            controls: vec![(POLICY.to_owned(), policy.to_vec())],
            ..Outcome::default()
        })
    }

    #[test]
    fn active_directory_says_why_a_password_is_not_good() {
        let rule = "0000052D: Constraint violation - check_password_restrictions: the password";
        let not_good = NewPassword::NotGood;
        for (says, expected) in [
            (
                "00000056: Constraint violation - check_password_restrictions: The old password specified doesn't match!",
                NewPassword::Refused,
            ),
            (
                "00000775: Password change not permitted, account locked out! at ../../source4/dsdb/samdb/ldb_modules/password_hash.c:3929:setup_io",
                NewPassword::Refused,
            ),
            (
                &format!("{rule} is too short. It should be equal or longer than 7 characters!"),
                not_good(Weakness::TooShort),
            ),
            (
                &format!("{rule} does not meet the complexity criteria!"),
                not_good(Weakness::TooSimple),
            ),
            (
                &format!("{rule} was already used (in history)!"),
                not_good(Weakness::UsedBefore),
            ),
            (
                &format!("{rule} was already used (previous password)!"),
                not_good(Weakness::UsedBefore),
            ),
            (
                "0000052D: Constraint violation - check_password_restrictions: password is too young to change!",
                not_good(Weakness::TooYoung),
            ),
        ] {
            assert_eq!(judged(19, says, &[]), Some(expected), "{says}");
        }
    }

    #[test]
    fn other_directories_say_it_by_the_password_policy() {
        // 389 Directory Server writes every length with four bytes, OpenLDAP with one.
        let long = |error| {
            judged(
                19,
                "Failed to update password",
                &[0x30, 0x84, 0, 0, 0, 3, 0x81, 1, error],
            )
        };
        let short = |error| {
            judged(
                19,
                "Password fails quality checking policy",
                &[0x30, 3, 0x81, 1, error],
            )
        };
        for (error, weakness) in [
            (5, Weakness::TooSimple),
            (6, Weakness::TooShort),
            (7, Weakness::TooYoung),
            (8, Weakness::UsedBefore),
            (9, Weakness::TooLong),
        ] {
            assert_eq!(long(error), Some(NewPassword::NotGood(weakness)));
            assert_eq!(short(error), Some(NewPassword::NotGood(weakness)));
        }
        let not_good = NewPassword::NotGood;
        for (code, says, expected) in [
            (
                19,
                "invalid password syntax - password based off of user entry",
                not_good(Weakness::TooSimple),
            ),
            (
                19,
                "Too soon to change password",
                not_good(Weakness::TooYoung),
            ),
            (
                19,
                "Password reuse not permitted",
                not_good(Weakness::UsedBefore),
            ),
            (49, "Invalid oldPasswd value.\n", NewPassword::Refused),
        ] {
            assert_eq!(judged(code, says, &[]), Some(expected), "{says}");
        }
    }

    #[test]
    fn a_directory_that_does_not_let_people_do_it_says_so_to_the_log() {
        let forbidden = [0x30, 0x84, 0, 0, 0, 3, 0x81, 1, 3];
        for (code, says, policy, remedy) in [
            (
                50,
                "Insufficient access rights\n",
                &forbidden[..],
                "allow users to change",
            ),
            (
                13,
                "Operation requires a secure connection.\n",
                &[],
                "use ldaps://",
            ),
            (
                53,
                "unwilling to verify old password",
                &[],
                "unwilling to verify",
            ),
        ] {
            let Some(NewPassword::NotHere(text)) = judged(code, says, policy) else {
                panic!("{says}");
            };
            assert!(text.contains(remedy) && !text.contains('\n'), "{text}");
        }
        for trouble in [1, 3, 51, 52, 80] {
            assert_eq!(judged(trouble, "", &[]), None);
        }
    }

    #[test]
    fn active_directory_takes_a_password_in_quotes() {
        assert_eq!(*quoted("aé€"), *b"\"\0a\0\xe9\0\xac\x20\"\0");
        let long = "𝄞x".repeat(300);
        let bytes = quoted(&long);
        assert!(bytes.len() <= 2 * long.len() + 4, "no copy is left behind");
    }
}
