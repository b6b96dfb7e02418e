//! Accepts names and passwords in any Unicode normalization form.
//!
//! Some keyboards send `é` as one character, others as a letter followed by an accent. A hash does not show in which form the
//! password was hashed, so each form is tried, starting with the typed one. The number of hashes depends only on the typed text.

use std::collections::HashMap;
use std::sync::Arc;

use unicode_normalization::UnicodeNormalization as _;

use zeroize::Zeroizing;

use super::password::{Busy, HashPool, Verifier};
use castor_user::UserKey;
use castor_user::name::is_equivalent;

/// Most bytes that one byte can become in either form.
const GROWTH_MAX: usize = 3;

/// Finds names that were typed in another spelling.
#[derive(Debug, Default)]
pub struct Spellings {
    /// The names as written, by their folded form.
    written: HashMap<String, Vec<String>>,
}

impl Spellings {
    /// Collects these names.
    pub fn new<'a>(names: impl Iterator<Item = &'a str>) -> Self {
        let mut written: HashMap<String, Vec<String>> = HashMap::new();
        for name in names {
            let folded = String::from(UserKey::of(name));
            if folded != name {
                written.entry(folded).or_default().push(name.to_owned());
            }
        }
        Self { written }
    }

    /// The name that was probably meant by one that is spelt differently; `None` if several are possible. `is_written`
    /// tells whether a name exists as typed.
    pub fn meant(
        &self,
        typed: &str,
        ignore_case: bool,
        is_written: impl Fn(&str) -> bool,
    ) -> Option<String> {
        let folded = String::from(UserKey::of(typed));
        let others = self.written.get(&folded).into_iter().flatten();
        let itself = is_written(&folded).then_some(&folded);
        let mut meant = others
            .chain(itself)
            .filter(|name| ignore_case || is_equivalent(name, typed));
        let first = meant.next()?;
        meant.next().is_none().then(|| first.clone())
    }
}

/// Whether a password matches a hash, in whichever form it was hashed. With `to_the_end` all forms are tried, so that
/// the time does not show whether one matched.
///
/// # Errors
/// [`Busy`] at once if the queue is full.
pub async fn verify(
    pool: &HashPool,
    hash: &Arc<impl Verifier>,
    typed: &Zeroizing<String>,
    to_the_end: bool,
) -> Result<bool, Busy> {
    let mut fits = false;
    for password in forms(typed) {
        fits |= pool.verify(Arc::clone(hash), password).await?;
        if fits && !to_the_end {
            break;
        }
    }
    Ok(fits)
}

/// All forms in which the password may have been hashed, without duplicates.
fn forms(typed: &Zeroizing<String>) -> Vec<Zeroizing<String>> {
    let mut forms = vec![typed.clone()];
    if typed.is_ascii() {
        return forms;
    }
    for form in [in_full(typed, typed.nfc()), in_full(typed, typed.nfd())] {
        if !forms.contains(&form) {
            forms.push(form);
        }
    }
    forms
}

/// The form in which a password is sent to a directory.
pub fn composed_secret(typed: &Zeroizing<String>) -> Zeroizing<String> {
    in_full(typed, typed.nfc())
}

/// Reserves the memory in advance: a text that moves while it grows would leave copies that are not wiped.
fn in_full(typed: &str, letters: impl Iterator<Item = char>) -> Zeroizing<String> {
    let mut text = Zeroizing::new(String::with_capacity(typed.len() * GROWTH_MAX));
    text.extend(letters);
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Authenticator as _;
    use crate::Credential;
    use crate::Verdict;
    use crate::costs::NameKey;
    use crate::file::FileAuthenticator;
    use crate::password::{hash, tests::CHEAP};
    use castor_user::UserName;
    use castor_user::name::to_skeleton;
    use castor_util::clock::Rng;

    const COMPOSED: &str = "Ren\u{e9}e";
    const APART: &str = "Rene\u{301}e";

    fn meant(names: &[&str], typed: &str, ignore_case: bool) -> Option<String> {
        let spellings = Spellings::new(names.iter().copied());
        spellings.meant(typed, ignore_case, |name| names.contains(&name))
    }

    #[test]
    fn what_a_directory_may_take_for_one_name_is_counted_as_one() {
        for name in [
            "ada l",
            " Ada  L",
            "\u{ff41}da l",
            "\u{e0}d\u{e4} l",
            "a\u{ad}d\u{200b}a l",
        ] {
            assert_eq!(to_skeleton(name), "ada l", "{name:?}");
        }
        assert_ne!(to_skeleton("ada"), to_skeleton("eda"));
    }

    #[test]
    fn the_same_letters_are_the_same_name() {
        for (written, typed) in [(COMPOSED, APART), (APART, COMPOSED)] {
            for ignore_case in [false, true] {
                let found = meant(&[written, "renee"], typed, ignore_case);
                assert_eq!(found.as_deref(), Some(written));
            }
        }
        assert_eq!(meant(&[COMPOSED], "Renee", true), None);
    }

    #[test]
    fn case_counts_unless_it_is_said_otherwise() {
        for (written, typed) in [
            ("mlee7", "MLee7"),
            ("MLee7", "mlee7"),
            (COMPOSED, "RENE\u{301}E"),
            ("ΟΔΥΣΣΕΥΣ", "οδυσσευς"),
            ("οδυσσευς", "ΟΔΥΣΣΕΥΣ"),
        ] {
            assert_eq!(meant(&[written], typed, false), None, "{typed}");
            assert_eq!(meant(&[written], typed, true).as_deref(), Some(written));
        }
        assert_eq!(meant(&["anna", "Anna"], "ANNA", true), None, "which one?");
    }

    #[tokio::test]
    async fn a_password_has_its_hash_in_every_form_and_a_refusal_costs_the_same() {
        let pool = HashPool::in_place();
        for made_of in [COMPOSED, APART] {
            let text = hash(made_of, CHEAP, &Rng::seeded(1)).unwrap();
            let stored = Arc::new(crate::password::StoredHash::parse(&text).unwrap());
            for typed in [COMPOSED, APART] {
                let typed = Zeroizing::new(typed.to_owned());
                for to_the_end in [false, true] {
                    let fits = verify(&pool, &stored, &typed, to_the_end).await;
                    assert_eq!(fits, Ok(true));
                }
            }
            let other = Zeroizing::new("Renee".to_owned());
            assert_eq!(verify(&pool, &stored, &other, false).await, Ok(false));
        }
        let tried = |typed: &str| forms(&Zeroizing::new(typed.to_owned())).len();
        assert_eq!((tried("Renee"), tried(COMPOSED), tried(APART)), (1, 2, 2));
        assert_eq!(tried(&format!("{COMPOSED}{APART}")), 3);
    }

    #[tokio::test]
    async fn a_person_signs_in_from_every_device_under_the_name_in_the_file() {
        let hashed = hash(COMPOSED, CHEAP, &Rng::seeded(3)).unwrap();
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("users.toml");
        let text = format!("[[user]]\nname = \"{COMPOSED}\"\npassword = \"{hashed}\"\n");
        std::fs::write(&path, text).unwrap();
        for ignore_case in [false, true] {
            let (pool, key) = (Arc::new(HashPool::in_place()), Rng::seeded(4));
            let key = NameKey::drawn(&key);
            let users = FileAuthenticator::open(path.clone(), pool, key, Rng::seeded(5));
            let users = users.unwrap().ignoring_case(ignore_case);
            let other_case = APART.to_uppercase();
            for (name, signs_in) in [(COMPOSED, true), (APART, true), (&other_case, ignore_case)] {
                let credential = Credential::new(name, APART).unwrap();
                let verdict = users.authenticate(&credential).await;
                let person = match verdict {
                    Verdict::Accepted(person, _) => Some(person.name),
                    _ => None,
                };
                assert_eq!(
                    person.as_ref().map(UserName::as_str),
                    signs_in.then_some(COMPOSED),
                    "{name}"
                );
                assert_eq!(users.person(name).is_some(), signs_in, "{name}");
            }
        }
    }

    proptest::proptest! {
        #[test]
        fn no_form_outgrows_its_room(text in "\\PC{0,200}") {
            for letters in [text.nfc().collect::<String>(), text.nfd().collect()] {
                proptest::prop_assert!(letters.len() <= text.len() * GROWTH_MAX);
            }
        }
    }
}
