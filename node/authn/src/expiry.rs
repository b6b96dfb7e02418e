//! When a password expires, according to the directory: from the answer to a bind, or from the entry. The entry also says when
//! the account itself ends.

use std::collections::BTreeSet;
use std::time::Duration;

use castor_ldap::Entry;
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;

use super::{ExpiryWarning, PasswordVersion, Rejection};

/// Attributes with the expiry of a password: FreeIPA's, and the one that Active Directory computes from all its
/// policies.
pub(super) const ATTRIBUTES: [&str; 2] = [
    "krbPasswordExpiration",
    "msDS-UserPasswordExpiryTimeComputed",
];

/// Attributes with the end of an account: FreeIPA's, Active Directory's, and that of Unix accounts.
pub(super) const ENDS: [&str; 3] = ["krbPrincipalExpiration", "accountExpires", "shadowExpire"];

/// Attributes and values of a password that an administrator has set, and that its owner must change: of OpenLDAP, of Active
/// Directory, and of 389 Directory Server.
pub(super) const RESETS: [(&str, &str); 3] = [
    ("pwdReset", "TRUE"),
    ("pwdLastSet", "0"),
    ("passwordExpirationTime", "19700101000000Z"),
];

/// Attributes that show a lockout: in Active Directory, OpenLDAP, 389 Directory Server and eDirectory.
pub(super) const LOCKS: [&str; 4] = [
    "msDS-User-Account-Control-Computed",
    "pwdAccountLockedTime",
    "accountUnlockTime",
    "lockedByIntruder",
];
/// Active Directory's flag for a lockout.
const UF_LOCKOUT: u32 = 0x10;

/// Attributes with the time of the last password change: of OpenLDAP, Active Directory, FreeIPA, 389 Directory Server, Samba and
/// Unix accounts.
const CHANGE_TIMES: [&str; 6] = [
    "pwdChangedTime",
    "pwdLastSet",
    "krbLastPwdChange",
    "pwdUpdateTime",
    "sambaPwdLastSet",
    "shadowLastChange",
];

/// Seconds from 1601, the epoch of Active Directory, to 1970.
const SINCE_1601: i64 = 11_644_473_600;

/// The attributes that this module reads. A directory returns most of them only on request.
pub(super) fn list_attributes() -> BTreeSet<&'static str> {
    let resets = RESETS.map(|(name, _)| name);
    BTreeSet::from_iter([&ATTRIBUTES[..], &ENDS, &LOCKS, &CHANGE_TIMES, &resets].concat())
}

/// Whether a user with the right password has to change it first. FreeIPA accepts an expired password, so this checks
/// the entry. Active Directory refuses it by itself, and its entry may be older than the password.
pub fn must_change(entry: &Entry, notice: Option<ExpiryWarning>, now: Timestamp) -> bool {
    let is_over = |text| free_ipa(text).is_some_and(|end| end <= now);
    // A user with grace sign-ins left is not asked, because each attempt would use one up.
    !matches!(notice, Some(ExpiryWarning::GraceLogins(_)))
        && entry.text(ATTRIBUTES[0]).is_some_and(is_over)
}

/// An entry without a change time has a version too, because the first change may add one.
pub(super) fn password_version(entry: &Entry) -> PasswordVersion {
    PasswordVersion::of(CHANGE_TIMES.map(|name| entry.text(name).unwrap_or_default()))
}

/// The notice for a user whose password expires soon.
pub(super) fn notice(
    entry: &Entry,
    told: Option<ExpiryWarning>,
    warn_before: Duration,
    now: Timestamp,
) -> Option<ExpiryWarning> {
    let in_entry = || {
        let left = end(entry)?.duration_since(now).as_secs();
        u64::try_from(left).ok().map(ExpiryWarning::ExpiresIn)
    };
    let is_near = |notice: &ExpiryWarning| match notice {
        ExpiryWarning::ExpiresIn(seconds) => *seconds < warn_before.as_secs(),
        ExpiryWarning::GraceLogins(_) => true,
    };
    told.or_else(in_entry).filter(is_near)
}

fn free_ipa(text: &str) -> Option<Timestamp> {
    let end = DateTime::strptime("%Y%m%d%H%M%SZ", text).ok()?;
    end.to_zoned(TimeZone::UTC).ok().map(|end| end.timestamp())
}

fn end(entry: &Entry) -> Option<Timestamp> {
    let [of_free_ipa, active_directory] = ATTRIBUTES;
    if let Some(text) = entry.text(of_free_ipa) {
        return free_ipa(text);
    }
    since_1601(entry.text(active_directory)?)
}

/// A time as Active Directory writes it; `None` for never.
fn since_1601(text: &str) -> Option<Timestamp> {
    // The highest number means never, and is too large for a date.
    let steps: i64 = text.parse().ok()?;
    let seconds = steps / 10_000_000 - SINCE_1601;
    Timestamp::from_second(seconds)
        .ok()
        .filter(|_| (1..i64::MAX).contains(&steps))
}

/// Whether the entry alone says that the password must be changed.
pub(super) fn is_reset(entry: &Entry, now: Timestamp) -> bool {
    let says = |(name, value): &(&str, &str)| {
        entry
            .text(name)
            .is_some_and(|text| text.eq_ignore_ascii_case(value))
    };
    RESETS.iter().any(says) || must_change(entry, None, now)
}

/// Why the directory would refuse the right password, as far as the entry shows it.
pub(super) fn find_password_problem(entry: &Entry, now: Timestamp) -> Option<Rejection> {
    let [flags, locked_since, locked_until, intruder] = LOCKS.map(|name| entry.text(name));
    let flags: u32 = flags.and_then(|text| text.parse().ok()).unwrap_or(0);
    // The epoch stands for a lockout without an end.
    let is_pending = |end| end > now || end == Timestamp::UNIX_EPOCH;
    if flags & UF_LOCKOUT != 0
        || locked_since.is_some()
        || locked_until.and_then(free_ipa).is_some_and(is_pending)
        || intruder.is_some_and(|text| text.eq_ignore_ascii_case("true"))
    {
        return Some(Rejection::Locked);
    }
    if is_reset(entry, now) {
        return Some(Rejection::MustChange);
    }
    let end = end(entry).or_else(|| free_ipa(entry.text("passwordExpirationTime")?))?;
    (end <= now).then_some(Rejection::PasswordExpired)
}

/// The notice for somebody who types no password. One that has expired does so in 0 seconds.
pub(super) fn notice_without_bind(
    entry: &Entry,
    warn_before: Duration,
    now: Timestamp,
) -> Option<ExpiryWarning> {
    let is_over = end(entry).is_some_and(|end| end <= now);
    notice(
        entry,
        is_over.then_some(ExpiryWarning::ExpiresIn(0)),
        warn_before,
        now,
    )
}

/// Whether the account has ended.
pub(super) fn has_ended(entry: &Entry, now: Timestamp) -> bool {
    let [of_free_ipa, active_directory, of_unix] = ENDS.map(|name| entry.text(name));
    let days = of_unix
        .and_then(|text| text.parse::<i64>().ok())
        .filter(|days| *days > 0);
    let ends = [
        of_free_ipa.and_then(free_ipa),
        active_directory.and_then(since_1601),
        days.and_then(|days| Timestamp::from_second(days.checked_mul(86_400)?).ok()),
    ];
    ends.into_iter().flatten().any(|end| end <= now)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(name: &str, value: &str) -> Entry {
        Entry {
            dn: String::new(),
            attributes: vec![(name.to_owned(), vec![value.as_bytes().to_vec()])],
        }
    }

    #[test]
    fn an_entry_shows_why_its_password_does_not_work() {
        use Rejection::{Locked, MustChange, PasswordExpired};
        let now = free_ipa("20260101000000Z").unwrap();
        for (name, value, problem) in [
            (LOCKS[0], "16", Some(Locked)),
            (LOCKS[0], "0", None),
            ("pwdAccountLockedTime", "20251231235900Z", Some(Locked)),
            ("accountUnlockTime", "20260101001000Z", Some(Locked)),
            ("accountUnlockTime", "20251231235900Z", None),
            ("pwdReset", "TRUE", Some(MustChange)),
            (ATTRIBUTES[1], "130000000000000000", Some(PasswordExpired)),
            ("passwordExpirationTime", "20270101000000Z", None),
        ] {
            assert_eq!(
                find_password_problem(&entry(name, value), now),
                problem,
                "{name}: {value}"
            );
        }
    }

    #[test]
    fn directories_write_the_same_end_in_their_ways() {
        // 2026-12-20 15:00:00 UTC.
        let end = Timestamp::from_second(1_797_778_800).unwrap();
        for entry in [
            entry("krbPasswordExpiration", "20261220150000Z"),
            entry("msDS-UserPasswordExpiryTimeComputed", "134422524000000000"),
        ] {
            let at = |seconds| Timestamp::from_second(end.as_second() + seconds).unwrap();
            let is_free_ipa = entry.text(ATTRIBUTES[0]).is_some();
            assert_eq!(must_change(&entry, None, at(0)), is_free_ipa);
            assert!(!must_change(&entry, None, at(-1)));
            assert!(!must_change(
                &entry,
                Some(ExpiryWarning::GraceLogins(1)),
                at(0)
            ));
            let week = Duration::from_secs(7 * 86_400);
            let told = |now| notice(&entry, None, week, now);
            assert_eq!(told(at(-3600)), Some(ExpiryWarning::ExpiresIn(3600)));
            assert_eq!(told(at(-8 * 86_400)), None);
        }
    }

    #[test]
    fn an_account_ends_on_its_day() {
        // 2026-12-20 15:00:00 UTC.
        let end = Timestamp::from_second(1_797_778_800).unwrap();
        let before = Timestamp::from_second(end.as_second() - 1).unwrap();
        for (name, value, ends) in [
            ("krbPrincipalExpiration", "20261220150000Z", true),
            ("accountExpires", "134422524000000000", true),
            ("accountExpires", "0", false),
            ("accountExpires", "9223372036854775807", false),
        ] {
            let entry = entry(name, value);
            assert_eq!(has_ended(&entry, end), ends, "{name} {value}");
            assert!(!has_ended(&entry, before), "{name} {value}");
        }
    }

    #[test]
    fn a_password_without_an_end_is_none_that_ended() {
        let now = Timestamp::from_second(1_797_778_800).unwrap();
        for never in ["0", "9223372036854775807", "-1", "x"] {
            let entry = entry("msDS-UserPasswordExpiryTimeComputed", never);
            assert!(!must_change(&entry, None, now), "{never}");
            assert_eq!(notice(&entry, None, Duration::MAX, now), None);
        }
    }
}
