//! Finds out from the answer to a bind what state the account is in.
//!
//! OpenLDAP and 389 Directory Server say it in controls, Active Directory with a number in its message, eDirectory,
//! FreeIPA, OpenDJ and others in words. Each form has marks of its own, so that they cannot be confused.
//! [`Refusal::is_proven`] tells whether the password was right: only then may a person see the state, and a lock never
//! proves it.

use crate::message::{Entry, Outcome, POLICY};
use castor_ldap_syntax::ber::{Reader, SEQUENCE, integer};

/// Why a person cannot sign in.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Problem {
    /// The password is wrong, or no person has the name.
    WrongPassword,
    /// The password has expired.
    PasswordExpired,
    /// The password must be changed before anything else.
    MustChange,
    /// The account has ended.
    AccountEnded,
    /// The account is disabled.
    Disabled,
    /// Too many wrong passwords.
    Locked,
    /// Not at this hour.
    OutsideHours,
    /// Not from this machine.
    NotHere,
    /// The entry has no password.
    NoPassword,
    /// The server does not let the account in, for a reason that has no word here.
    NotAllowed,
}

/// A refusal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Refusal {
    /// The reason.
    pub problem: Problem,
    /// Whether the password was right.
    pub is_proven: bool,
}

/// A notice for a person who can sign in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Notice {
    /// The password expires in this many seconds.
    ExpiresIn(u64),
    /// The password has expired, and can be used this many more times.
    LastTimes(u64),
}

/// The meaning of an answer to a bind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// The password is right.
    Good(Option<Notice>),
    /// The sign-in is refused.
    Refused(Refusal),
    /// The server did not check the password: the attempt does not count against the person.
    Unclear,
}

/// The older controls of 389 Directory Server: the password has expired, or expires in this many
/// seconds.
const EXPIRED: &str = "2.16.840.1.113730.3.4.4";
const EXPIRING: &str = "2.16.840.1.113730.3.4.5";

/// The text before Active Directory's number.
const MARK: &str = "AcceptSecurityContext error, data ";

/// Messages with which 389 Directory Server and FreeIPA refuse before they check the password.
const TEXTS: [(&str, Problem); 8] = [
    ("inactivated", Problem::Disabled),
    ("permanently locked", Problem::Locked),
    ("too many failed", Problem::Locked),
    ("retry limit", Problem::Locked),
    ("principal) is expired", Problem::AccountEnded),
    ("account is expired", Problem::AccountEnded),
    ("account has expired", Problem::AccountEnded),
    ("password is expired", Problem::PasswordExpired),
];

/// What eDirectory's numbers mean (NDS errors).
const NUMBERS: [(&str, Problem); 7] = [
    ("(-197)", Problem::Locked),
    ("(-217)", Problem::NotAllowed),
    ("(-218)", Problem::OutsideHours),
    ("(-219)", Problem::NotHere),
    ("(-220)", Problem::AccountEnded),
    ("(-222)", Problem::PasswordExpired),
    ("(-223)", Problem::PasswordExpired),
];

/// Words with which a server is unwilling to check anybody's password, or this way of sending it.
const OF_SERVER: [&str; 21] = [
    "writability",
    "anonymous",
    "unauthenticated",
    "simple bind",
    "simple authentication",
    "disallowed",
    "minimum ssf",
    "confidential",
    "encrypt",
    "secure connection",
    "over ssl",
    "tls",
    "shutting down",
    "read-only",
    "read only",
    "unavailable",
    "not available",
    "restricted",
    "maintenance",
    "backend",
    "referral",
];

/// The answer of the password policy: seconds until the password expires, remaining sign-ins,
/// error.
#[derive(Debug, Default, PartialEq, Eq)]
struct Policy {
    expires_in: Option<u64>,
    left: Option<u64>,
    error: Option<i64>,
}

fn policy(value: &[u8]) -> Option<Policy> {
    let mut policy = Policy::default();
    let mut parts = Reader::new(value).inside(SEQUENCE).ok()?;
    if let Some(warning) = parts.optional(0xa0).ok()? {
        let (tag, number) = Reader::new(warning).next_element().ok()?;
        let number = u64::try_from(integer(number).ok()?).ok();
        match tag {
            0x80 => policy.expires_in = number,
            0x81 => policy.left = number,
            _ => return None,
        }
    }
    if let Some(error) = parts.optional(0x81).ok()? {
        policy.error = integer(error).ok();
    }
    Some(policy)
}

/// The error of the password policy in an answer.
pub(crate) fn policy_error(outcome: &Outcome) -> Option<i64> {
    outcome.control(POLICY).and_then(policy)?.error
}

/// Whether an entry says that its account is disabled.
pub fn is_disabled(entry: &Entry) -> bool {
    let control = entry
        .text("userAccountControl")
        .and_then(|text| text.parse::<u32>().ok());
    let is_true = |name: &str| {
        entry
            .text(name)
            .is_some_and(|text| text.eq_ignore_ascii_case("true"))
    };
    control.is_some_and(|control| control & 2 != 0)
        || is_true("nsAccountLock")
        // eDirectory's, and OpenDJ's.
        || is_true("loginDisabled")
        || is_true("ds-pwp-account-disabled")
        // OpenLDAP's value for a permanent lock.
        || entry.text("pwdAccountLockedTime") == Some("000001010000Z")
}

/// Evaluates the answer to a bind with a password that was not empty.
pub fn judge(outcome: &Outcome) -> Standing {
    let policy = outcome.control(POLICY).and_then(policy).unwrap_or_default();
    let refused = |problem, is_proven| Standing::Refused(Refusal { problem, is_proven });
    match outcome.code {
        0 if policy.error == Some(2) => refused(Problem::MustChange, true),
        0 if outcome.control(EXPIRED).is_some() && policy.left.is_none() => {
            refused(Problem::MustChange, true)
        }
        0 => {
            let seconds = || {
                let text = std::str::from_utf8(outcome.control(EXPIRING)?).ok()?;
                text.trim().parse().ok()
            };
            let left = policy.left.map(Notice::LastTimes);
            let expires = || policy.expires_in.or_else(seconds).map(Notice::ExpiresIn);
            Standing::Good(left.or_else(expires))
        }
        49 => match (active_directory(&outcome.says), by_text(&outcome.says)) {
            (Some((problem, is_proven)), _) => refused(problem, is_proven),
            // Checked before the controls, because FreeIPA sends them without having checked the
            // password.
            (None, Some(problem)) => refused(problem, false),
            (None, None) => match policy.error {
                Some(0) => refused(Problem::PasswordExpired, true),
                Some(1) => refused(Problem::Locked, false),
                Some(2) => refused(Problem::MustChange, true),
                _ if outcome.says.contains("password expired!") => {
                    refused(Problem::PasswordExpired, true)
                }
                _ => refused(Problem::WrongPassword, false),
            },
        },
        // Some servers answer this when no person has the name.
        32 => refused(Problem::WrongPassword, false),
        19 => refused(Problem::Locked, false),
        48 | 53 => match unwilling(&outcome.says) {
            Some(Problem::NotAllowed) if outcome.code == 48 => refused(Problem::NoPassword, false),
            Some(problem) => refused(problem, false),
            None => Standing::Unclear,
        },
        _ => Standing::Unclear,
    }
}

fn by_text(says: &str) -> Option<Problem> {
    let says = says.to_lowercase();
    let mut texts = TEXTS.iter().chain(&NUMBERS);
    let found = texts.find(|(text, _)| says.contains(text));
    found.map(|(_, problem)| *problem)
}

/// What is wrong with an account that a server is unwilling to let in, whoever made the server; `None` if the reason is
/// not the account.
fn unwilling(says: &str) -> Option<Problem> {
    if let Some(problem) = by_text(says) {
        return Some(problem);
    }
    let says = says.to_lowercase();
    let has = |words: &[&str]| words.iter().any(|word| says.contains(word));
    if has(&OF_SERVER) {
        return None;
    }
    let is_of_password = has(&["password"]);
    Some(match () {
        () if has(&["lock", "intruder", "too many", "idle"]) => Problem::Locked,
        () if is_of_password && has(&["expired"]) => Problem::PasswordExpired,
        () if is_of_password && has(&["reset", "must", "change"]) => Problem::MustChange,
        () if has(&["expired", " ended"]) => Problem::AccountEnded,
        () if has(&["disabled", "inactiv", "deactivated", "suspended"]) => Problem::Disabled,
        () => Problem::NotAllowed,
    })
}

fn active_directory(says: &str) -> Option<(Problem, bool)> {
    let (_, rest) = says.split_once(MARK)?;
    let number = rest.split(|c: char| !c.is_ascii_hexdigit()).next()?;
    Some(match number {
        "530" => (Problem::OutsideHours, true),
        "531" => (Problem::NotHere, true),
        "532" => (Problem::PasswordExpired, true),
        "533" => (Problem::Disabled, true),
        "701" => (Problem::AccountEnded, true),
        "773" => (Problem::MustChange, true),
        "775" => (Problem::Locked, false),
        _ => (Problem::WrongPassword, false),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(code: u32, says: &str, controls: &[(&str, &[u8])]) -> Standing {
        let controls = controls.iter();
        judge(&Outcome {
            code,
            says: says.to_owned(),
            controls: controls
                .map(|(name, value)| ((*name).to_owned(), value.to_vec()))
                .collect(),
            ..Outcome::default()
        })
    }

    fn refused(problem: Problem, is_proven: bool) -> Standing {
        Standing::Refused(Refusal { problem, is_proven })
    }

    #[test]
    fn the_password_policy_is_understood() {
        let with = |code, value: &[u8]| answer(code, "", &[(POLICY, value)]);
        assert_eq!(with(0, &[0x30, 0]), Standing::Good(None));
        let expiring = [0x30, 5, 0xa0, 3, 0x80, 1, 100];
        assert_eq!(
            with(0, &expiring),
            Standing::Good(Some(Notice::ExpiresIn(100)))
        );
        // The last of the grace sign-ins counts as one, not as none.
        let last = [0x30, 5, 0xa0, 3, 0x81, 1, 0];
        assert_eq!(with(0, &last), Standing::Good(Some(Notice::LastTimes(0))));
        assert_eq!(
            with(0, &[0x30, 3, 0x81, 1, 2]),
            refused(Problem::MustChange, true)
        );
        assert_eq!(
            with(49, &[0x30, 3, 0x81, 1, 0]),
            refused(Problem::PasswordExpired, true)
        );
        assert_eq!(
            with(49, &[0x30, 3, 0x81, 1, 1]),
            refused(Problem::Locked, false)
        );
        assert_eq!(with(49, &[0x30, 0]), refused(Problem::WrongPassword, false));
        assert_eq!(with(49, &[0xff, 9]), refused(Problem::WrongPassword, false));
    }

    #[test]
    fn active_directory_says_it_in_a_number() {
        for (data, problem, is_proven) in [
            ("525", Problem::WrongPassword, false),
            ("52e", Problem::WrongPassword, false),
            ("530", Problem::OutsideHours, true),
            ("531", Problem::NotHere, true),
            ("532", Problem::PasswordExpired, true),
            ("533", Problem::Disabled, true),
            ("701", Problem::AccountEnded, true),
            ("773", Problem::MustChange, true),
            ("775", Problem::Locked, false),
        ] {
            let says = format!(
                "80090308: LdapErr: DSID-0C09044E, comment: AcceptSecurityContext error, data {data}, v2580\0"
            );
            assert_eq!(
                answer(49, &says, &[]),
                refused(problem, is_proven),
                "{data}"
            );
        }
    }

    #[test]
    fn other_servers_say_it_in_their_own_ways() {
        let expired: &[(&str, &[u8])] = &[(EXPIRED, b"0")];
        assert_eq!(answer(0, "", expired), refused(Problem::MustChange, true));
        assert_eq!(
            answer(49, "password expired!", expired),
            refused(Problem::PasswordExpired, true)
        );
        // FreeIPA sends these without having checked the password.
        let policy: &[(&str, &[u8])] = &[(POLICY, &[0x30, 3, 0x81, 1, 0]), (EXPIRED, b"0")];
        assert_eq!(
            answer(49, "Password is expired.", policy),
            refused(Problem::PasswordExpired, false)
        );
        assert_eq!(
            answer(49, "", expired),
            refused(Problem::WrongPassword, false)
        );
        assert_eq!(
            answer(0, "", &[(EXPIRING, b"86400")]),
            Standing::Good(Some(Notice::ExpiresIn(86_400)))
        );
        for (code, says, problem) in [
            (
                19,
                "Exceed password retry limit. Please try later.",
                Problem::Locked,
            ),
            (
                53,
                "Account inactivated. Contact system administrator.",
                Problem::Disabled,
            ),
            (53, "Entry permanently locked.\n", Problem::Locked),
            (53, "Too many failed logins.\n", Problem::Locked),
            (
                53,
                "Account (Kerberos principal) is expired",
                Problem::AccountEnded,
            ),
            (49, "Password is expired.", Problem::PasswordExpired),
            (32, "", Problem::WrongPassword),
            (
                53,
                "NDS error: log account expired (-220)",
                Problem::AccountEnded,
            ),
            (49, "NDS error: login lockout (-197)", Problem::Locked),
            (
                53,
                "NDS error: bad login time (-218)",
                Problem::OutsideHours,
            ),
            (
                53,
                "Rejecting a bind request because the account has been administratively disabled",
                Problem::Disabled,
            ),
            (
                53,
                "The account has been locked as a result of too many failed authentication attempts",
                Problem::Locked,
            ),
            (
                53,
                "Rejecting a bind request because that user's password is expired",
                Problem::PasswordExpired,
            ),
            (53, "The user account has expired", Problem::AccountEnded),
            (53, "", Problem::NotAllowed),
            (53, "The account was suspended", Problem::Disabled),
            (48, "inappropriate authentication", Problem::NoPassword),
            (48, "The account is disabled", Problem::Disabled),
        ] {
            assert_eq!(answer(code, says, &[]), refused(problem, false), "{says}");
        }
        // None of these codes means a wrong password.
        for code in [1, 3, 8, 13, 51, 52, 80, 4_096] {
            assert_eq!(answer(code, "trouble", &[]), Standing::Unclear, "{code}");
        }
        for (code, says) in [
            (
                53,
                "Rejecting a bind request because the server has a writability mode of 'disabled'",
            ),
            (53, "Minimum SSF not met."),
            (48, "anonymous bind disallowed"),
            (53, "The server is shutting down"),
        ] {
            assert_eq!(answer(code, says, &[]), Standing::Unclear, "{says}");
        }
    }
}
