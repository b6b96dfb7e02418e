//! Tests with a real Active Directory: Samba's domain controller.

use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use crate::support::{NEW, OLD, Running, account, change, identity, own_address, secret, settings};
use castor_ldap::state::{Problem, Refusal};
use castor_ldap::{
    Directory, Groups, Lookup, NewPassword, Security, Settings, SignIn, Weakness, dn, filter,
};
use rustls::ClientConfig;

const DOMAIN: &str = "dc=example,dc=test";
const FILTER: &str = "(&(objectClass=user)(|(sAMAccountName={user})(userPrincipalName={user})))";

/// A domain for one test: its ports cannot be chosen, but its address can.
struct Samba {
    _server: Running,
    address: IpAddr,
    tls: Arc<ClientConfig>,
}

fn config(place: &Path, address: IpAddr) -> String {
    let place = place.display();
    format!(
        "[global]\nnetbios name = DC1\nrealm = EXAMPLE.TEST\nworkgroup = EXAMPLE\n\
         server role = active directory domain controller\nserver services = ldap\n\
         interfaces = {address}/8\nbind interfaces only = yes\n\
         private dir = {place}/private\nstate directory = {place}/state\n\
         cache directory = {place}/cache\nlock directory = {place}/lock\n\
         pid directory = {place}/run\nncalrpc dir = {place}/run/ncalrpc\n\
         binddns dir = {place}/bind\nlog file = {place}/samba.log\n\
         tls keyfile = {place}/key.pem\ntls certfile = {place}/cert.pem\ntls cafile =\n\
         [netlogon]\npath = {place}/sysvol/example.test/scripts\n\
         [sysvol]\npath = {place}/sysvol\n"
    )
}

fn run(command: &mut Command) -> Result<(), String> {
    let done = command.output().map_err(|error| error.to_string())?;
    if done.status.success() {
        return Ok(());
    }
    let says = String::from_utf8_lossy(&done.stderr);
    Err(says.lines().last().unwrap_or_default().to_owned())
}

/// Creates the files of a domain with its people, and returns its configuration.
fn make(folder: &Path, address: IpAddr) -> Result<PathBuf, String> {
    for name in ["private", "state", "cache", "lock", "run", "bind", "sysvol"] {
        fs::create_dir(folder.join(name)).unwrap();
    }
    let file = folder.join("smb.conf");
    fs::write(&file, config(folder, address)).unwrap();
    let domain = "--realm=EXAMPLE.TEST --domain=EXAMPLE --host-name=DC1 --server-role=dc";
    run(Command::new("samba-tool")
        .args(["domain", "provision", "--dns-backend=NONE", "--quiet"])
        .args(domain.split(' '))
        .arg(format!("--host-ip={address}"))
        .arg(format!("--adminpass={OLD}"))
        .arg(format!("--configfile={}", file.display())))?;
    let people = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/tests/servers/active_directory.py"
    );
    // The system's Python, which has Samba's modules.
    let mut python = Command::new("/usr/bin/python3");
    run(python.arg(people).arg(&file).arg(OLD))?;
    Ok(file)
}

impl Samba {
    /// Creates a domain and starts it; returns the reason when that is not possible.
    async fn start(folder: &Path) -> Result<Self, String> {
        let is_there = |path: &str| Path::new(path).exists();
        if !is_there("/usr/sbin/samba") || !is_there("/usr/share/samba/setup") {
            return Err("Samba is missing; `make install-tools` installs it".to_owned());
        }
        if fs::metadata("/proc/self").unwrap().uid() != 0 {
            return Err("Samba needs root; `make unit` skips this test without it".to_owned());
        }
        let address = own_address();
        let tls = identity(folder, address);
        let file = make(folder, address)?;
        let mut server = Command::new("/usr/sbin/samba");
        server.arg("--interactive");
        server.arg(format!("--configfile={}", file.display()));
        let at = SocketAddr::new(address, 636);
        let server = Running::start(server, &folder.join("log"), at).await?;
        Ok(Self {
            _server: server,
            address,
            tls,
        })
    }

    /// The settings that the documentation recommends.
    fn settings(&self) -> Settings {
        let at = SocketAddr::new(self.address, 636);
        let mut settings = settings(at, Security::Tls, &self.tls);
        settings.account = account("castor@example.test");
        settings.place.bases = vec![DOMAIN.to_owned()];
        settings.place.filter = filter::Template::parse(FILTER).unwrap();
        settings
    }
}

fn refused(problem: Problem, is_proven: bool) -> SignIn {
    SignIn::Refused(Refusal { problem, is_proven })
}

async fn sign_in(directory: &Directory, user: &str, password: &str) -> SignIn {
    directory.sign_in(user, &secret(password)).await.unwrap()
}

async fn tells_the_state_of_accounts(samba: &Samba) {
    let directory = Directory::new(samba.settings());
    for (user, problem) in [
        ("eva", Problem::PasswordExpired),
        ("mia", Problem::MustChange),
        ("dora", Problem::Disabled),
        ("hanna", Problem::OutsideHours),
        ("wanda", Problem::NotHere),
        ("enda", Problem::AccountEnded),
    ] {
        assert_eq!(sign_in(&directory, user, OLD).await, refused(problem, true));
        let wrong = sign_in(&directory, user, "wrong").await;
        assert_eq!(wrong, refused(Problem::WrongPassword, false), "{user}");
    }
    for _ in 0..3 {
        sign_in(&directory, "lou", "wrong").await;
    }
    let locked = refused(Problem::Locked, false);
    assert_eq!(sign_in(&directory, "lou", OLD).await, locked);
    assert_eq!(sign_in(&directory, "nobody", OLD).await, SignIn::Nobody);
}

async fn finds_people_and_groups(samba: &Samba) {
    let mut settings = samba.settings();
    settings.servers[0].security = Security::StartTls;
    settings.servers[0].port = 389;
    settings.groups = Some(Groups {
        base: DOMAIN.to_owned(),
        filter: filter::Template::parse("(member:1.2.840.113556.1.4.1941:={dn})").unwrap(),
        attribute: "cn".to_owned(),
        member: "member".to_owned(),
        nested: 0,
    });
    let directory = Directory::new(settings);
    let two = directory
        .with("sAMAccountName", None::<&str>)
        .await
        .unwrap();
    assert_eq!(two.len(), 2, "more than was asked for is no trouble");
    let one = directory.with("sAMAccountName", Some("ada")).await.unwrap();
    assert_eq!(one.len(), 1);
    for name in ["ada", "ADA@example.test"] {
        let SignIn::Accepted(person, None) = sign_in(&directory, name, OLD).await else {
            panic!("{name}");
        };
        assert_eq!(person.entry.text("mail"), Some("ada@mail.example.test"));
        let groups: Vec<&[u8]> = person.groups.iter().map(Vec::as_slice).collect();
        assert_eq!(groups, [&b"faculty"[..], b"mathematics", b"university"]);
    }
}

async fn tells_every_value(samba: &Samba) {
    let mut settings = samba.settings();
    settings.place.filter = filter::Template::parse("(cn={user})").unwrap();
    // Samba sends all values at once unless fewer are requested.
    settings.attributes = vec!["member;range=0-999".to_owned()];
    let Ok(Lookup::Found(group)) = Directory::new(settings).look_up("everybody").await else {
        panic!("the group is there");
    };
    assert_eq!(group.entry.values("member").len(), 1_600);
}

async fn lets_people_sign_in_by_their_own_name(samba: &Samba) {
    for name in ["{user}@example.test", "EXAMPLE\\{user}"] {
        for account in [None, account("castor@example.test")] {
            let mut settings = samba.settings();
            settings.account = account;
            settings.direct = Some(dn::Template::parse(name).unwrap());
            let directory = Directory::new(settings);
            let answer = sign_in(&directory, "ada", OLD).await;
            assert!(matches!(answer, SignIn::Accepted(..)), "{name}: {answer:?}");
        }
    }
}

async fn changes_passwords(samba: &Samba) {
    let directory = Directory::new(samba.settings());
    let not_good = NewPassword::NotGood;
    for (user, old, new, expected) in [
        ("ada", "wrong", NEW, NewPassword::Refused),
        ("ada", OLD, "Ab1", not_good(Weakness::TooShort)),
        (
            "ada",
            OLD,
            "onlysmallletters",
            not_good(Weakness::TooSimple),
        ),
        ("ada", OLD, OLD, not_good(Weakness::UsedBefore)),
        ("ada", OLD, NEW, NewPassword::Taken),
        ("eva", "wrong", NEW, NewPassword::Refused),
        ("eva", OLD, "Ab1", not_good(Weakness::TooShort)),
        ("eva", OLD, NEW, NewPassword::Taken),
        ("mia", OLD, NEW, NewPassword::Taken),
        ("dora", OLD, NEW, NewPassword::Refused),
        ("lou", OLD, NEW, NewPassword::Refused),
    ] {
        let changed = change(&directory, user, old, new).await;
        assert_eq!(changed, expected, "{user} {new}");
    }
    for user in ["ada", "eva", "mia"] {
        let answer = sign_in(&directory, user, NEW).await;
        assert!(matches!(answer, SignIn::Accepted(..)), "{user}: {answer:?}");
    }
    // The change uses only the person's own rights, and never changes another person who has the
    // same password.
    for (found, expected) in [
        ("(sAMAccountName=castor)", NewPassword::Refused),
        (FILTER, NewPassword::Taken),
    ] {
        let mut settings = samba.settings();
        settings.account = None;
        settings.place.filter = filter::Template::parse(found).unwrap();
        settings.direct = Some(dn::Template::parse("{user}@example.test").unwrap());
        let changed = change(&Directory::new(settings), "bob", OLD, NEW).await;
        assert_eq!(changed, expected, "{found}");
    }
}

#[tokio::test]
async fn people_of_an_active_directory() {
    let folder = tempfile::tempdir().unwrap();
    let samba = Samba::start(folder.path()).await.unwrap();
    tells_the_state_of_accounts(&samba).await;
    finds_people_and_groups(&samba).await;
    tells_every_value(&samba).await;
    lets_people_sign_in_by_their_own_name(&samba).await;
    changes_passwords(&samba).await;
}
