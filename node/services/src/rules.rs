//! Conditions on attributes. An attribute is present, absent or unknown, so a condition has three
//! results.
//!
//! Every rule that reads attributes evaluates an [`AttributeCondition`]: access rules, MFA
//! triggers, SSO participation, roles. Attributes that do not fit into a session are evaluated once
//! at login, and only the results are stored.

use std::collections::BTreeSet;
use std::ops::Not;

use castor_config::{Config, MAX_SESSION_ATTRIBUTE_BYTES, UserSelector};
use castor_user::name::{is_equivalent, to_nfc};
use castor_user::{UnknownAttribute, UnknownCause, User, is_reserved};

use super::credentials::credential_class;
use super::pattern::Pattern;

/// The attribute under which access rules see the login method, as in Apereo CAS.
const CREDENTIAL_TYPE: &str = "credentialType";
/// The length of a condition's digest in hex digits. In the stored results, `+` or `-` follows it.
const DIGEST_LEN: usize = 12;
/// Conditions beyond this limit evaluate to unknown.
const MAX_STORED_RESULTS: usize = 1_000;

/// The result of a condition, in Kleene's three-valued logic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Truth {
    /// It does not hold.
    False,
    /// Values are missing, or a match is undecidable.
    Unknown,
    /// It holds.
    True,
}

impl Truth {
    /// The conjunction.
    pub fn all(results: impl IntoIterator<Item = Self>) -> Self {
        !Self::any(results.into_iter().map(Self::not))
    }

    /// The disjunction. It stops at the first result that holds.
    pub fn any(results: impl IntoIterator<Item = Self>) -> Self {
        let mut best = Self::False;
        for result in results {
            if result == Self::True {
                return result;
            }
            best = best.max(result);
        }
        best
    }

    /// Returns whether the condition certainly holds. Use this for rules that grant something.
    pub fn is_certain(self) -> bool {
        self == Self::True
    }

    /// Returns whether the condition may hold. Use this for rules that restrict something.
    pub fn is_possible(self) -> bool {
        self != Self::False
    }
}

impl From<bool> for Truth {
    fn from(value: bool) -> Self {
        if value { Self::True } else { Self::False }
    }
}

impl Not for Truth {
    type Output = Self;

    fn not(self) -> Self {
        match self {
            Self::False => Self::True,
            Self::Unknown => Self::Unknown,
            Self::True => Self::False,
        }
    }
}

/// Holds if one value of an attribute passes a test.
#[derive(Clone, Copy, Debug)]
pub struct AttributeCondition<'a> {
    attribute: &'a str,
    test: ValueTest<'a>,
}

#[derive(Clone, Copy, Debug)]
enum ValueTest<'a> {
    /// The attribute name is compared case-insensitively.
    Matches(&'a Pattern),
    /// The attribute name must also match exactly.
    Equals(&'a str),
}

impl<'a> AttributeCondition<'a> {
    pub(crate) fn matches(attribute: &'a str, pattern: &'a Pattern) -> Self {
        Self {
            attribute,
            test: ValueTest::Matches(pattern),
        }
    }

    /// Returns the condition of an `attribute=value` entry in a user list.
    pub fn from_entry(entry: &'a UserSelector) -> Option<Self> {
        match entry {
            UserSelector::Name(_) => None,
            UserSelector::Attribute { attribute, value } => Some(Self {
                attribute,
                test: ValueTest::Equals(value),
            }),
        }
    }

    /// Returns the name of the attribute tested.
    pub fn attribute(self) -> &'a str {
        self.attribute
    }

    /// Evaluates the condition for a user.
    pub fn evaluate(self, user: &User) -> Truth {
        let name_matches = |name: &str| match self.test {
            ValueTest::Matches(_) => name.eq_ignore_ascii_case(self.attribute),
            ValueTest::Equals(_) => name == self.attribute,
        };
        let attributes = user.attributes_for_rule(self.attribute);
        let values = attributes
            .iter()
            .filter(|(name, _)| name_matches(name))
            .flat_map(|(_, values)| values);
        match Truth::any(values.map(|value| self.test(value))) {
            Truth::False if !is_reserved(self.attribute) => user
                .attributes
                .find_unknown(self.attribute)
                .map_or(Truth::False, |unknown| {
                    self.stored_result(&unknown.condition_results)
                }),
            result => result,
        }
    }

    /// Like `evaluate`, but also exposes the login method. Used by access and SSO participation
    /// rules.
    pub(crate) fn evaluate_with_method(self, user: &User) -> Truth {
        if !self.attribute.eq_ignore_ascii_case(CREDENTIAL_TYPE) {
            return self.evaluate(user);
        }
        self.test(credential_class(&user.login.method))
    }

    fn test(self, value: &str) -> Truth {
        match self.test {
            ValueTest::Matches(pattern) => {
                pattern.matches(value).map_or(Truth::Unknown, Truth::from)
            }
            ValueTest::Equals(expected) => (value == expected).into(),
        }
    }

    fn digest(self) -> String {
        let text = match self.test {
            ValueTest::Matches(pattern) => format!("~{}", pattern.fingerprint()),
            ValueTest::Equals(value) => format!("={}={value}", self.attribute),
        };
        blake3::hash(text.as_bytes())
            .to_hex()
            .chars()
            .take(DIGEST_LEN)
            .collect()
    }

    fn stored_result(self, results: &str) -> Truth {
        let digest = self.digest();
        let mut entries = results.as_bytes().chunks(DIGEST_LEN + 1);
        entries
            .find_map(|entry| entry.strip_prefix(digest.as_bytes()))
            .map_or(Truth::Unknown, |sign| (sign == b"+").into())
    }
}

/// Returns whether a list of user names and `attribute=value` entries includes the user.
pub fn is_listed(list: &[UserSelector], user: &User) -> Truth {
    Truth::any(list.iter().map(|entry| {
        match entry {
            UserSelector::Name(name) => has_name(user, name),
            UserSelector::Attribute { .. } => AttributeCondition::from_entry(entry)
                .map_or(Truth::False, |condition| condition.evaluate(user)),
        }
    }))
}

/// Compares a configured name with the user's name.
fn has_name(user: &User, listed: &str) -> Truth {
    let name = user.name.as_str();
    if listed == name || to_nfc(listed) == name {
        Truth::True
    } else if !is_equivalent(listed, name) {
        Truth::False
    } else if user
        .login
        .upstream()
        .is_some_and(|login| !login.has_account)
    {
        // An external IdP may have a different user with the listed spelling. An account source
        // cannot.
        Truth::Unknown
    } else {
        Truth::True
    }
}

/// Like `is_listed`, but `*` matches all users.
pub fn is_listed_or_wildcard(list: &[UserSelector], user: &User) -> Truth {
    let has_wildcard = list
        .iter()
        .any(|entry| matches!(entry, UserSelector::Name(name) if name == "*"));
    if has_wildcard {
        Truth::True
    } else {
        is_listed(list, user)
    }
}

/// Returns all conditions in the configuration.
pub fn configured_conditions(config: &Config) -> impl Iterator<Item = AttributeCondition<'_>> {
    let console = &config.console;
    let lists = [
        &config.factors.demanded_of,
        &config.passkeys.allowed,
        &console.admins,
        &console.viewers,
        &console.help_desk,
    ];
    lists
        .into_iter()
        .flatten()
        .filter_map(AttributeCondition::from_entry)
}

/// Removes the largest attributes until the rest fit in a session, and stores the results of the
/// `conditions` that test them.
pub fn fit_into_session<'a>(
    user: &mut User,
    conditions: impl Iterator<Item = AttributeCondition<'a>>,
) {
    let oversized = find_oversized(user);
    if oversized.is_empty() {
        return;
    }
    let mut results = vec![String::new(); oversized.len()];
    let mut seen = BTreeSet::new();
    for condition in conditions {
        let index = oversized
            .iter()
            .position(|name| name.eq_ignore_ascii_case(condition.attribute));
        if let Some(stored) = index.and_then(|index| results.get_mut(index))
            && seen.len() < MAX_STORED_RESULTS
            && seen.insert((index, condition.digest()))
        {
            match condition.evaluate(user) {
                Truth::True => stored.push_str(&(condition.digest() + "+")),
                Truth::False => stored.push_str(&(condition.digest() + "-")),
                Truth::Unknown => {}
            }
        }
    }
    let mut unknown = Vec::new();
    for (attribute, condition_results) in oversized.into_iter().zip(results) {
        // Log reference: logins/large-attribute | An attribute is too large | Remove it from `attributes`
        tracing::warn!(
            person = user.name.as_str(),
            attribute,
            "this attribute is left out: all attributes of a user can take 32 KiB, because every session carries them"
        );
        unknown.push(UnknownAttribute {
            name: attribute,
            cause: UnknownCause::TooLarge,
            condition_results,
        });
    }
    user.attributes.replace_with_unknown(unknown);
}

fn find_oversized(user: &User) -> Vec<String> {
    let mut sizes: Vec<(usize, &String)> = user
        .attributes
        .iter()
        .map(|(name, values)| {
            (
                name.len() + values.iter().map(String::len).sum::<usize>(),
                name,
            )
        })
        .collect();
    sizes.sort_unstable();
    let mut total = 0;
    let excess = sizes.into_iter().filter(|(size, _)| {
        total += size;
        total > MAX_SESSION_ATTRIBUTE_BYTES
    });
    excess.map(|(_, name)| name.clone()).collect()
}

#[cfg(test)]
mod tests {
    use castor_user::attributes;

    use super::*;
    use crate::pattern::MatchMode;

    fn pattern(source: &str) -> Pattern {
        Pattern::compile(source, MatchMode::Partial, false).unwrap()
    }

    fn user_with_groups(groups: usize) -> User {
        let groups = (0..groups).map(|n| format!("cn=group-{n},ou=groups,dc=example,dc=edu"));
        let attributes = vec![
            ("memberOf".to_owned(), groups.collect()),
            ("mail".to_owned(), vec!["j@example.edu".to_owned()]),
        ];
        crate::testing::stored_user("jane", attributes)
    }

    #[test]
    fn conditions_survive_removal_of_oversized_attribute() {
        let [matching, not_matching, added_later] =
            ["=group-4999,", "=guests,", "=group-1,"].map(pattern);
        let [matching, not_matching, added_later] = [&matching, &not_matching, &added_later]
            .map(|pattern| AttributeCondition::matches("MEMBEROF", pattern));
        let mut jane = user_with_groups(5_000);
        fit_into_session(&mut jane, [matching, not_matching, matching].into_iter());
        assert!(
            attributes::get(&jane.attributes, "memberOf").is_none()
                && attributes::get(&jane.attributes, "mail").is_some()
        );
        assert_eq!(
            [matching, not_matching, added_later].map(|condition| condition.evaluate(&jane)),
            [Truth::True, Truth::False, Truth::Unknown]
        );
    }

    #[test]
    fn source_outage_makes_unproven_conditions_unknown() {
        let [first, other] = ["=group-0,", "=guests,"].map(pattern);
        for (scope, present, absent) in [
            ("memberOf", Truth::Unknown, Truth::False),
            (UnknownAttribute::ALL, Truth::Unknown, Truth::Unknown),
            (UnknownAttribute::ABSENT, Truth::False, Truth::Unknown),
        ] {
            let mut jane = user_with_groups(1);
            jane.attributes
                .add_unknown(UnknownAttribute::new(scope, UnknownCause::SourceDown));
            assert_eq!(
                AttributeCondition::matches("memberOf", &first).evaluate(&jane),
                Truth::True
            );
            assert_eq!(
                AttributeCondition::matches("memberOf", &other).evaluate(&jane),
                present,
                "{scope}"
            );
            assert_eq!(
                AttributeCondition::matches("title", &other).evaluate(&jane),
                absent,
                "{scope}"
            );
        }
    }
}
