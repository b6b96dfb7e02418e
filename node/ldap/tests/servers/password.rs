//! Tests password changes in a real OpenLDAP with a password policy.

use std::fs;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::process::Command;

use crate::support::{NEW, OLD, Running, account, change, identity, own_address, secret, settings};
use castor_ldap::{Directory, NewPassword, Security, SignIn, Weakness, dn};

const SLAPD: &str = "/usr/sbin/slapd";
pub(crate) const SUFFIX: &str = "dc=example,dc=edu";

/// Its configuration; `rights` are the rights that the account that searches has on passwords.
fn config(place: &Path, rights: &str) -> String {
    let place = place.display();
    format!(
        "include /etc/ldap/schema/core.schema\n\
         include /etc/ldap/schema/cosine.schema\n\
         include /etc/ldap/schema/inetorgperson.schema\n\
         modulepath /usr/lib/ldap\nmoduleload back_mdb\nmoduleload ppolicy\n\
         pidfile {place}/pid\nargsfile {place}/args\n\
         TLSCertificateFile {place}/cert.pem\nTLSCertificateKeyFile {place}/key.pem\n\
         database mdb\nsuffix \"{SUFFIX}\"\ndirectory {place}/data\n\
         overlay ppolicy\nppolicy_default \"cn=policy,{SUFFIX}\"\nppolicy_hash_cleartext\n\
         access to attrs=userPassword by self write by dn.exact=\"cn=castor,{SUFFIX}\" {rights}\n\
         \x20 by anonymous auth by * none\n\
         access to dn.base=\"{SUFFIX}\" by users read by * none\n\
         access to * by dn.exact=\"cn=castor,{SUFFIX}\" read by self read by * none\n"
    )
}

fn people() -> String {
    let mut ldif = format!(
        "dn: {SUFFIX}\nobjectClass: dcObject\nobjectClass: organization\no: Example\n\n\
         dn: cn=castor,{SUFFIX}\nobjectClass: organizationalRole\nobjectClass: simpleSecurityObject\n\
         userPassword: {OLD}\n\n\
         dn: cn=policy,{SUFFIX}\nobjectClass: device\nobjectClass: pwdPolicy\n\
         pwdAttribute: userPassword\npwdMaxAge: 7776000\npwdLockout: TRUE\npwdMaxFailure: 2\n\
         pwdMinLength: 8\npwdCheckQuality: 1\npwdInHistory: 3\npwdMustChange: TRUE\npwdSafeModify: TRUE\n\n\
         dn: cn=slow,{SUFFIX}\nobjectClass: device\nobjectClass: pwdPolicy\n\
         pwdAttribute: userPassword\npwdMinAge: 86400\n\n\
         dn: cn=grace,{SUFFIX}\nobjectClass: device\nobjectClass: pwdPolicy\n\
         pwdAttribute: userPassword\npwdMaxAge: 7776000\npwdGraceAuthnLimit: 2\n\n\
         dn: cn=fixed,{SUFFIX}\nobjectClass: device\nobjectClass: pwdPolicy\n\
         pwdAttribute: userPassword\npwdAllowUserChange: FALSE\n\n"
    );
    for (uid, state) in [
        ("ada", String::new()),
        ("bob", String::new()),
        ("eva", "pwdChangedTime: 20200101000000Z\n".to_owned()),
        (
            "gil",
            format!("pwdChangedTime: 20200101000000Z\npwdPolicySubentry: cn=grace,{SUFFIX}\n"),
        ),
        ("mia", "pwdReset: TRUE\n".to_owned()),
        ("sue", "pwdReset: TRUE\n".to_owned()),
        ("lou", "pwdAccountLockedTime: 000001010000Z\n".to_owned()),
        ("sam", format!("pwdPolicySubentry: cn=slow,{SUFFIX}\n")),
        ("fay", format!("pwdPolicySubentry: cn=fixed,{SUFFIX}\n")),
    ] {
        ldif.push_str(&format!(
            "dn: uid={uid},{SUFFIX}\nobjectClass: inetOrgPerson\nuid: {uid}\ncn: {uid}\nsn: Example\n\
             userPassword: {OLD}\n{state}\n"
        ));
    }
    ldif
}

/// Starts it; `rights` are those of the account that searches.
pub(crate) async fn start(
    folder: &Path,
    (at, security): (SocketAddr, Security),
    rights: &str,
) -> Running {
    let file = folder.join("slapd.conf");
    fs::create_dir(folder.join("data")).unwrap();
    fs::write(&file, config(folder, rights)).unwrap();
    fs::write(folder.join("people.ldif"), people()).unwrap();
    let filled = Command::new(SLAPD)
        .args(["-T", "add", "-f"])
        .arg(&file)
        .arg("-l")
        .arg(folder.join("people.ldif"))
        .output()
        .unwrap_or_else(|error| panic!("{SLAPD}: {error}; `make install-tools` installs it"));
    let says = String::from_utf8_lossy(&filled.stderr);
    assert!(filled.status.success(), "{says}");
    let mut server = Command::new(SLAPD);
    server.arg("-f").arg(file).args(["-d", "0", "-h"]);
    let scheme = match security {
        Security::Tls => "ldaps",
        Security::StartTls | Security::Plain => "ldap",
    };
    server.arg(format!("{scheme}://{at}"));
    let started = Running::start(server, &folder.join("log"), at).await;
    started.unwrap_or_else(|says| panic!("{says}"))
}

pub(crate) fn free() -> SocketAddr {
    let listener = TcpListener::bind((own_address(), 0)).unwrap();
    listener.local_addr().unwrap()
}

async fn signs_in(directory: &Directory, user: &str, password: &str) -> bool {
    let answer = directory.sign_in(user, &secret(password)).await.unwrap();
    matches!(answer, SignIn::Accepted(..))
}

#[tokio::test]
async fn whoever_knows_the_old_password_gets_a_new_one() {
    let folder = tempfile::tempdir().unwrap();
    let at = free();
    let tls = identity(folder.path(), at.ip());
    let _server = start(folder.path(), (at, Security::Tls), "=xw").await;
    let mut reached = settings(at, Security::Tls, &tls);
    reached.place.bases = vec![SUFFIX.to_owned()];
    reached.account = account(&format!("cn=castor,{SUFFIX}"));
    let directory = Directory::new(reached);

    let not_good = NewPassword::NotGood;
    for (user, new, expected) in [
        ("ada", "", not_good(Weakness::TooShort)),
        ("ada", "Quick\0Zebra", not_good(Weakness::TooSimple)),
        ("ada", "short", not_good(Weakness::TooShort)),
        ("ada", OLD, not_good(Weakness::UsedBefore)),
        ("ada", NEW, NewPassword::Taken),
        // Expired: the account that searches changes the password, under the same rules.
        ("eva", "short", not_good(Weakness::TooShort)),
        ("eva", NEW, NewPassword::Taken),
        ("mia", NEW, NewPassword::Taken),
        ("lou", NEW, NewPassword::Refused),
        ("nobody", NEW, NewPassword::Refused),
        ("*", NEW, NewPassword::Refused),
    ] {
        assert_eq!(change(&directory, user, OLD, new).await, expected, "{user}");
    }
    for user in ["ada", "eva", "mia"] {
        assert!(signs_in(&directory, user, NEW).await, "{user}");
        assert!(!signs_in(&directory, user, OLD).await, "{user}");
    }
    assert_eq!(
        change(&directory, "sam", OLD, NEW).await,
        NewPassword::Taken
    );
    let again = change(&directory, "sam", NEW, "Quick-Zebra-78").await;
    assert_eq!(again, not_good(Weakness::TooYoung));
    let NewPassword::NotHere(says) = change(&directory, "fay", OLD, NEW).await else {
        panic!("the policy forbids it");
    };
    assert!(says.starts_with("code 50"), "{says}");
}

#[tokio::test]
async fn a_wrong_old_password_counts_once() {
    let folder = tempfile::tempdir().unwrap();
    let at = free();
    let tls = identity(folder.path(), at.ip());
    // Two wrong passwords lock an account here.
    let _server = start(folder.path(), (at, Security::Tls), "=xw").await;
    let mut reached = settings(at, Security::Tls, &tls);
    reached.place.bases = vec![SUFFIX.to_owned()];
    reached.account = account(&format!("cn=castor,{SUFFIX}"));
    let directory = Directory::new(reached);
    for user in ["ada", "eva"] {
        let changed = change(&directory, user, "wrong", NEW).await;
        assert_eq!(changed, NewPassword::Refused, "{user}");
        assert_eq!(
            change(&directory, user, OLD, NEW).await,
            NewPassword::Taken,
            "{user}"
        );
    }
}

#[tokio::test]
async fn without_rights_of_the_account_people_change_what_they_can_sign_in_with() {
    let folder = tempfile::tempdir().unwrap();
    let at = free();
    let tls = identity(folder.path(), at.ip());
    let _server = start(folder.path(), (at, Security::Tls), "none").await;
    let reached = || {
        let mut reached = settings(at, Security::Tls, &tls);
        reached.place.bases = vec![SUFFIX.to_owned()];
        reached
    };
    let mut searching = reached();
    searching.account = account(&format!("cn=castor,{SUFFIX}"));
    let mut direct = reached();
    direct.direct = Some(dn::Template::parse(&format!("uid={{user}},{SUFFIX}")).unwrap());
    // Valid, to be changed, and expired with some sign-ins left.
    for (settings, users) in [
        (searching, &["ada", "mia", "gil"][..]),
        (direct, &["bob", "sue"]),
    ] {
        let directory = Directory::new(settings);
        for user in users {
            let changed = change(&directory, user, OLD, NEW).await;
            assert_eq!(changed, NewPassword::Taken, "{user}");
        }
        let expired = change(&directory, "eva", OLD, NEW).await;
        assert!(matches!(expired, NewPassword::NotHere(_)), "{expired:?}");
    }
}
