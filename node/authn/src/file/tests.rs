//! Tests who can sign in with a users file, and what a wrong or changed file does.

use std::collections::BTreeSet;

use super::*;
use crate::password::{hash, tests::CHEAP};

fn file(extra: &str) -> String {
    let hashed = hash("good", CHEAP, &Rng::seeded(3)).unwrap();
    format!(
        "[[user]]\nname = \"mlee7\"\npassword = \"{hashed}\"\n\
         attributes = {{ mail = [\"a@b\", \"c@d\"], displayName = \"M. Lee\", uid = 7 }}\n\
         [[user]]\nname = \"gone\"\npassword = \"{hashed}\"\ndisabled = true\n{extra}"
    )
}

fn key() -> NameKey {
    NameKey::drawn(&Rng::seeded(5))
}

fn authenticator(text: &str) -> (tempfile::TempDir, FileAuthenticator) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("users.toml");
    std::fs::write(&path, text).unwrap();
    let pool = Arc::new(HashPool::start(1, 8).unwrap());
    let opened = FileAuthenticator::open(path, pool, key(), Rng::seeded(4)).unwrap();
    (dir, opened)
}

#[test]
fn the_example_of_the_documents_is_read() {
    let page = include_str!("../../../../docs/operating/users.md");
    let (_, example) = page.split_once("```toml\n[[user]]").unwrap();
    let (example, _) = example.split_once("```").unwrap();
    let users = Users::parse(&format!("[[user]]{example}"), &Rng::seeded(3)).unwrap();
    let (person, _) = users.get("mlee7").unwrap();
    assert_eq!(person.attributes.len(), 2);
    assert!(users.by_name["left"].disabled);
}

async fn ask(authenticator: &FileAuthenticator, name: &str, password: &str) -> Verdict {
    let credential = Credential::new(name, password).unwrap();
    authenticator.authenticate(&credential).await
}

#[tokio::test]
async fn processor_time_of_hashes_is_counted_whoever_signs_in() {
    let (_dir, users) = authenticator(&file(""));
    let metrics = prometheus::Registry::new();
    let users: Arc<dyn Authenticator> = Arc::new(users);
    let chain = crate::Chain::new(vec![users], vec![], &metrics).unwrap();
    let spent = || {
        let families = metrics.gather();
        let mut families = families.iter();
        let found = families.find(|one| one.name() == "castor_authn_hash_cpu_seconds_total");
        found.unwrap().get_metric()[0].get_counter().get_value()
    };
    let mut before = spent();
    assert!(before.abs() < f64::EPSILON);
    for name in ["mlee7", "nobody", "gone"] {
        let credential = Credential::new(name, "bad").unwrap();
        chain.authenticate(&credential).await;
        let after = spent();
        // A cheap hash takes tens of microseconds of processor time, far less than the time for which a thread waits.
        assert!(after > before && after - before < 1.0, "{name}: {after}");
        before = after;
    }
}

#[tokio::test]
async fn users_are_told_apart_for_the_audit_only() {
    let (_dir, users) = authenticator(&file(""));
    let Verdict::Accepted(principal, _) = ask(&users, "mlee7", "good").await else {
        panic!("refused")
    };
    let get = |name: &str| {
        let found = principal.attributes.iter().find(|(n, _)| n == name);
        found.unwrap().1.clone()
    };
    assert_eq!(get("mail"), ["a@b", "c@d"]);
    assert_eq!(get("uid"), ["7"]);
    for (name, password, rejection) in [
        ("mlee7", "bad", Rejection::WrongPassword),
        ("nobody", "good", Rejection::UnknownUser),
        ("MLEE7", "good", Rejection::UnknownUser),
        ("gone", "bad", Rejection::WrongPassword),
    ] {
        let verdict = ask(&users, name, password).await;
        assert_eq!(verdict, Verdict::Rejected(rejection), "{name}");
    }
    // Only the right password tells that the account is disabled.
    let verdict = ask(&users, "gone", "good").await;
    assert_eq!(verdict, Verdict::Told(Rejection::Disabled));
}

#[test]
fn unknown_names_take_the_costs_in_the_file() {
    let dear = Cost { passes: 3, ..CHEAP };
    let dear_hash = hash("good", dear, &Rng::seeded(3)).unwrap();
    let text = file(&format!(
        "[[user]]\nname = \"root\"\npassword = \"{dear_hash}\""
    ));
    let users = Users::parse(&text, &Rng::seeded(1)).unwrap();
    let names = (0..100).map(|number| format!("nobody{number}"));
    let costs: BTreeSet<Cost> = names
        .map(|name| users.costs.dummy(&name, &key()).cost())
        .collect();
    assert_eq!(costs, [CHEAP, dear].into());
}

/// Names of the users who have left after the file was replaced by `text`.
async fn left(users: &FileAuthenticator, text: &str) -> Vec<String> {
    std::fs::write(users.path(), text).unwrap();
    let _ = users.reload();
    tokio::time::advance(REMOVED_AFTER).await;
    let left = users.leavers();
    users.forget_leavers(&left);
    left.into_iter().collect()
}

#[tokio::test(start_paused = true)]
async fn a_name_that_is_missing_for_a_moment_or_perhaps_illegible_has_not_left() {
    let both = file("");
    let (_dir, users) = authenticator(&both);
    let rest = both.replace("mlee7", "zoe1");
    let reload = |text: &str| {
        std::fs::write(users.path(), text).unwrap();
        let _ = users.reload();
    };
    reload(&rest);
    assert!(!users.leavers().contains("mlee7"), "it may still be copied");
    reload(&both);
    tokio::time::advance(REMOVED_AFTER).await;
    assert!(!users.leavers().contains("mlee7"), "it was");
    reload(&format!("{rest}[[user]]\npassword = 7\n"));
    tokio::time::advance(REMOVED_AFTER).await;
    assert!(!users.leavers().contains("mlee7"), "whose is that entry?");
    reload(&rest);
    assert!(users.leavers().contains("mlee7"));
}

#[tokio::test(start_paused = true)]
async fn who_is_disabled_or_removed_has_left_whatever_else_is_wrong() {
    let wrong = "[[user]]\nname = \"x\npassword = 7\n";
    let other = file("")
        .replace("gone", "b")
        .replace("disabled = true\n", "");
    let (_dir, users) = authenticator(&other);
    assert!(left(&users, &other).await.is_empty());
    assert_eq!(
        left(&users, &format!("{other}disabled = true\n{wrong}")).await,
        ["b"]
    );
    // The missing name may belong to the entry that could not be read.
    assert_eq!(left(&users, &other).await, ["x"]);
    // An entry that cannot be read ends no session, unless it may disable.
    assert!(
        left(&users, &other.replace("name = \"b\"", "name = \"b"))
            .await
            .is_empty()
    );
    assert!(left(&users, &other).await.is_empty());
    let spoilt = format!("{other}disabled = treu\n");
    assert_eq!(left(&users, &spoilt).await, ["b"]);
    assert!(left(&users, &other).await.is_empty());
    // Some programs empty a file before they write it again.
    assert!(left(&users, "").await.is_empty());
    assert_eq!(left(&users, &other.replace("mlee7", "c")).await, ["mlee7"]);
}

#[tokio::test]
async fn whose_entry_is_wrong_cannot_sign_in() {
    let (_dir, users) = authenticator(&file(""));
    std::fs::write(users.path(), file("").replace("uid = 7", "uid = 7.5")).unwrap();
    let error = users.reload().unwrap_err().to_string();
    assert!(
        error.contains("users.toml: line 2: the attributes"),
        "{error}"
    );
    assert!(!error.contains("mlee7"), "{error}");
    let verdict = ask(&users, "mlee7", "good").await;
    assert_eq!(verdict, Verdict::Rejected(Rejection::Disabled));
    let latin = file("")
        .replace("M. Lee", "Zo\u{eb}")
        .replace('\u{eb}', "\0");
    let latin: Vec<u8> = latin
        .bytes()
        .map(|b| if b == 0 { 0xeb } else { b })
        .collect();
    std::fs::write(users.path(), latin).unwrap();
    let error = users.reload().unwrap_err().to_string();
    assert!(
        error.contains("users.toml: line 4: is not UTF-8"),
        "{error}"
    );
    assert_eq!(users.problems(), Some(error));
}

#[tokio::test]
async fn a_bad_entry_is_named_and_costs_nobody_else() {
    let (_dir, users) = authenticator(&file(""));
    std::fs::write(users.path(), file("[[user]]\nname = 7\n")).unwrap();
    let error = users.reload().unwrap_err().to_string();
    assert!(error.contains("users.toml: line 10"), "{error}");
    assert!(matches!(
        ask(&users, "mlee7", "good").await,
        Verdict::Accepted(..)
    ));
    std::fs::write(users.path(), "").unwrap();
    assert_eq!(users.reload(), Ok(0));
    assert!(matches!(
        ask(&users, "mlee7", "good").await,
        Verdict::Rejected(_)
    ));
}

#[test]
fn mistakes_are_told_with_their_line() {
    let hashed = hash("x", CHEAP, &Rng::seeded(3)).unwrap();
    for (extra, part) in [
        (
            "[[user]]\nname = \"a\"\npassword = \"plain\"".to_owned(),
            "line 11: the password is not",
        ),
        (
            format!("[[user]]\nname = \"mlee7\"\npassword = \"{hashed}\""),
            "line 10: this user name is in the file twice",
        ),
        (
            format!("[[user]]\nname = \" a\"\npassword = \"{hashed}\""),
            "line 10: invalid user name",
        ),
        (
            format!("[[user]]\nname = \"a\"\npassword = \"{hashed}\"\nattributes = {{ a = 1.5 }}"),
            "line 10: the attributes of this user: a must be",
        ),
        ("[[users]]".to_owned(), "unknown field"),
        (
            format!("[[user]]\nname = \"{hashed}\"\npassword = \"good\""),
            "the password is not",
        ),
        (
            format!("[[user]]\nname = \"a\"\npassword = \"x\"\ndisabled = \"{hashed}\""),
            "a password hash is in the wrong place",
        ),
        (
            "[[user]]\nname = \"a\"".to_owned(),
            "missing field `password`",
        ),
    ] {
        let error = Users::parse(&file(&extra), &Rng::seeded(1)).unwrap_err();
        assert!(error.0.contains(part), "{extra}: {error}");
        assert!(
            !error.0.contains("argon2id$"),
            "no hash in a message: {error}"
        );
    }
}

/// A line that is appended to the file belongs to its last table.
#[test]
fn disabling_somebody_below_their_attributes_counts_and_is_told() {
    let hashed = hash("good", CHEAP, &Rng::seeded(3)).unwrap();
    let text = format!(
        "[[user]]\nname = \"ada\"\npassword = \"{hashed}\"\n[user.attributes]\nmail = \"a@b\"\ndisabled = true\n"
    );
    let users = parse(&text, None, &Rng::seeded(1)).unwrap();
    assert!(users.by_name["ada"].disabled);
    assert!(users.mistakes[0].to_string().contains("move it above"));
}

/// Twelve people, and those of them who have left after each change.
struct Staff {
    _dir: tempfile::TempDir,
    users: FileAuthenticator,
    place: PathBuf,
}

impl Staff {
    fn text(numbers: impl IntoIterator<Item = u32>) -> String {
        let hashed = hash("good", CHEAP, &Rng::seeded(3)).unwrap();
        let user = |number| format!("[[user]]\nname = \"u{number}\"\npassword = \"{hashed}\"\n");
        numbers.into_iter().map(user).collect()
    }

    fn new() -> Self {
        let (dir, users) = authenticator(&Self::text(1..=12));
        let place = dir.path().join("state/people");
        users.remember_in(place.clone());
        Self {
            _dir: dir,
            users,
            place,
        }
    }

    /// The same file at the next start of the node.
    fn restart(&mut self) {
        let pool = Arc::new(HashPool::start(1, 1).unwrap());
        let path = self.users.path().to_owned();
        self.users = FileAuthenticator::open(path, pool, key(), Rng::seeded(9)).unwrap();
        self.users.remember_in(self.place.clone());
    }

    async fn left(&self, text: &str) -> Vec<String> {
        left(&self.users, text).await
    }

    fn missing(&self) -> usize {
        self.users.missing().names.len()
    }
}

#[tokio::test(start_paused = true)]
async fn while_many_are_missing_nobody_has_left_but_the_disabled() {
    let mut staff = Staff::new();
    let half = Staff::text(1..=5);
    assert!(staff.left(&half).await.is_empty());
    assert_eq!((staff.missing(), staff.users.missing().of), (7, 12));
    let misses = ["U6", "u5", "u13"].map(|name| staff.users.misses(name));
    assert_eq!(misses, [true, false, false]);
    staff.restart();
    assert_eq!(staff.missing(), 7, "a restart forgets nothing");
    let disabled = format!("{half}disabled = true\n");
    assert_eq!(staff.left(&disabled).await, ["u5"]);
    assert_eq!(staff.missing(), 7);
    // Most are back.
    assert_eq!(staff.left(&Staff::text(2..=12)).await, ["u1"]);
    assert_eq!(staff.missing(), 0);

    // An operator confirms it, and the sessions end at once.
    assert!(staff.left(&half.replace("u1\"", "u2b\"")).await.is_empty());
    staff.users.forget_missing();
    for leavers in [7, 0] {
        assert_eq!(staff.users.leavers().len(), leavers);
        staff.restart();
        assert_eq!(staff.missing(), 0);
        let left = staff.users.leavers();
        assert_eq!(left.len(), leavers, "a restart forgets nothing");
        staff.users.forget_leavers(&left);
    }
}

#[tokio::test(start_paused = true)]
async fn a_confirmation_counts_in_a_file_that_ends_in_the_middle_of_an_entry() {
    let mut staff = Staff::new();
    let cut = format!("{}[[user]]\nname = \"u", Staff::text(1..=5));
    assert!(staff.left(&cut).await.is_empty());
    // A node that starts has no previous entries.
    staff.restart();
    assert_eq!(staff.missing(), 7);
    staff.users.forget_missing();
    assert_eq!(staff.users.leavers().len(), 7);
}

#[tokio::test(start_paused = true)]
async fn who_is_removed_alone_has_left_whoever_else_is_missing() {
    let mut staff = Staff::new();
    assert!(staff.left(&Staff::text(1..=6)).await.is_empty());
    assert_eq!(staff.left(&Staff::text(2..=6)).await, ["u1"]);
    // A tool that changes the file and restarts the node.
    std::fs::write(staff.users.path(), Staff::text(3..=6)).unwrap();
    staff.users.reload().unwrap();
    staff.restart();
    assert_eq!(staff.users.leavers(), ["u2".to_owned()].into());
    assert_eq!(staff.missing(), 6);

    let (_dir, users) = authenticator(&Staff::text(1..=1));
    assert_eq!(left(&users, "# Nobody is left.\n").await, ["u1"]);
}

#[tokio::test(start_paused = true)]
async fn a_file_that_was_cut_off_in_an_entry_ends_no_session() {
    let staff = Staff::new();
    let all = Staff::text(1..=12);
    let end = all.rfind("$argon2id").unwrap() + 20;
    let cut = &all[..end].replace("name = \"u11\"", "name = \"v\"");
    assert!(staff.left(cut).await.is_empty());
    assert_eq!(staff.left(&Staff::text(1..=11)).await, ["u12", "v"]);
    // Removed one after the other within a moment, as by a tool.
    for last in (1..=10).rev() {
        std::fs::write(staff.users.path(), Staff::text(1..=last)).unwrap();
        staff.users.reload().unwrap();
    }
    assert_eq!(staff.missing(), 10);
}

#[tokio::test(start_paused = true)]
async fn who_was_removed_while_the_node_was_stopped_has_left() {
    let mut staff = Staff::new();
    std::fs::write(staff.users.path(), Staff::text(2..=12)).unwrap();
    staff.restart();
    tokio::time::advance(REMOVED_AFTER).await;
    assert_eq!(staff.users.leavers(), ["u1".to_owned()].into());
}

#[tokio::test]
async fn users_behind_a_truncation_can_still_log_in() {
    for end in [
        "[[us",
        "[[user]]\nname = \"u6\"\n",
        "[[user]]\nname = \"u6\"\npassword = \"$argon2",
    ] {
        let (_dir, users) = authenticator(&Staff::text(1..=12));
        let text = format!("{}disabled = true\n{end}", Staff::text(2..=5));
        std::fs::write(users.path(), text).unwrap();
        for _ in 0..2 {
            let error = users.reload().unwrap_err().to_string();
            assert!(
                error.contains("stays in use from here on, for 7 of"),
                "{end}: {error}"
            );
            let can_log_in =
                ["u1", "u2", "u5", "u6", "u12"].map(|name| users.person(name).is_some());
            assert_eq!(can_log_in, [false, true, false, true, true], "{end}");
        }
    }
}

#[tokio::test]
async fn the_password_version_changes_with_the_hash() {
    let mut versions = Vec::new();
    for password in ["old", "old", "new"] {
        let hashed = hash(password, CHEAP, &Rng::seeded(3)).unwrap();
        let (_dir, users) = authenticator(&format!(
            "[[user]]\nname = \"ada\"\npassword = \"{hashed}\"\n"
        ));
        let verdict = ask(&users, "ada", password).await;
        assert_eq!(verdict, users.admit("ada").await);
        let Verdict::Accepted(_, details) = verdict else {
            panic!("refused")
        };
        versions.push(details.password);
    }
    assert!(versions[0] == versions[1] && versions[1] != versions[2]);
}
