//! Tells the status of the node what is wrong with its directories.
//!
//! A reload tries out a new directory before it counts. When a node starts, there is no earlier one that could stay in force: it
//! starts nevertheless, and is `degraded` until the directory answers.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::sleep;

use castor_authn::ldap::LdapAuthenticator;
use castor_ops::degraded::Degraded;

/// The subject in the status.
const ABOUT: &str = "directories";
/// How long after a failure a directory is asked again.
const AGAIN: Duration = Duration::from_secs(5);

/// What is wrong with all directories; cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct Troubles {
    degraded: Degraded,
    known: Arc<Mutex<DirectoryProblems>>,
}

/// What is wrong, by the number of the directory. A reload can bring another one with the same name.
#[derive(Debug, Default)]
struct DirectoryProblems {
    next: u64,
    says: BTreeMap<u64, String>,
}

impl Troubles {
    pub(super) fn new(degraded: &Degraded) -> Self {
        Self {
            degraded: degraded.clone(),
            known: Arc::default(),
        }
    }

    /// The place for one more directory.
    pub(super) fn of_one(&self) -> Trouble {
        let mut known = self.known();
        known.next += 1;
        Trouble {
            all: self.clone(),
            number: known.next,
        }
    }

    fn known(&self) -> MutexGuard<'_, DirectoryProblems> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// What is wrong with one directory, until this is dropped.
#[derive(Debug)]
pub(super) struct Trouble {
    all: Troubles,
    number: u64,
}

impl Trouble {
    /// Replaces what is wrong; `None` if nothing is. The log has it once.
    pub(super) fn set(&self, says: Option<String>) {
        let mut known = self.all.known();
        let before = known.says.remove(&self.number);
        if let Some(says) = says {
            if before.as_ref() != Some(&says) {
                tracing::error!("{says}");
            }
            known.says.insert(self.number, says);
        }
        let lines: Vec<&str> = known.says.values().map(String::as_str).collect();
        let says = (!lines.is_empty()).then(|| lines.join("\n"));
        self.all.degraded.set(ABOUT, says);
    }

    /// Waits until the directory shows people, or has judged a password.
    pub(super) async fn until_it_answers(&self, directory: &LdapAuthenticator) {
        while !directory.judges_passwords() {
            if directory.may_ask() {
                match directory.try_out().await {
                    Ok(()) => break,
                    Err(says) => self.set(Some(says)),
                }
            }
            sleep(AGAIN).await;
        }
        self.set(None);
    }
}

impl Drop for Trouble {
    fn drop(&mut self) {
        self.set(None);
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

    use prometheus::IntGauge;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;
    use castor_authn::Authenticator as _;
    use castor_authn::{Credential, Verdict};

    /// A part of an LDAP message.
    fn part(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
        let content = parts.concat();
        [&[tag, content.len() as u8], &*content].concat()
    }

    /// The last answer to a request, with a code.
    fn done(id: u8, tag: u8, code: u8) -> Vec<u8> {
        part(
            0x30,
            &[&[2, 1, id], &part(tag, &[&[10, 1, code, 4, 0, 4, 0]])],
        )
    }

    /// Somebody with the name `ada`.
    fn entry(id: u8, is_enabled: bool) -> Vec<u8> {
        let attribute = |name: &str, value: &str| {
            let value = part(0x31, &[&part(4, &[value.as_bytes()])]);
            part(0x30, &[&part(4, &[name.as_bytes()]), &value])
        };
        let locked = attribute("nsAccountLock", if is_enabled { "false" } else { "true" });
        let attributes = part(0x30, &[&attribute("uid", "ada"), &locked]);
        let entry = part(0x64, &[&part(4, &[b"uid=ada"]), &attributes]);
        part(0x30, &[&[2, 1, id], &entry])
    }

    /// A directory. `answer` gets the text of a request, and returns whether the person whom it finds is enabled, or the code of a
    /// refusal.
    pub(in crate::app) async fn directory(
        settings: &str,
        answer: impl Fn(&str) -> Result<Option<bool>, u8> + Send + Sync + 'static,
    ) -> LdapAuthenticator {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let at = listener.local_addr().unwrap();
        let answer = Arc::new(answer);
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let answer = Arc::clone(&answer);
                tokio::spawn(async move {
                    let mut request = [0; 4096];
                    while let Ok(length @ 1..) = stream.read(&mut request).await {
                        // The length has more bytes when its first one says so.
                        let more = usize::from(request[1].saturating_sub(0x80));
                        let (id, operation) = (request[4 + more], request[5 + more]);
                        let found = answer(&String::from_utf8_lossy(&request[..length]));
                        let code = found.err().unwrap_or(0);
                        let said = match (operation, found) {
                            (0x60, _) => done(id, 0x61, code),
                            (_, Ok(Some(is_enabled))) => {
                                [entry(id, is_enabled), done(id, 0x65, 0)].concat()
                            }
                            _ => done(id, 0x65, code),
                        };
                        drop(stream.write_all(&said).await);
                    }
                });
            }
        });
        let settings =
            format!("urls = [\"ldap://{at}\"]\nbase = \"ou=nobody,dc=example\"\n{settings}");
        LdapAuthenticator::open(&toml::from_str(&settings).unwrap()).unwrap()
    }

    #[tokio::test]
    async fn a_wrong_base_degrades_the_node_until_the_directory_answers() {
        let gauge = IntGauge::new("g", "g").unwrap();
        let degraded = Degraded::new(gauge.clone());
        let says = || degraded.lines().join("\n");
        let is_mended = Arc::new(AtomicBool::new(false));
        let now = Arc::clone(&is_mended);
        let answer = move |_: &str| {
            if now.load(Relaxed) {
                Ok(Some(true))
            } else {
                Err(32)
            }
        };
        let directory = directory("", answer).await;
        let trouble = Troubles::new(&degraded).of_one();
        let waiting = trouble.until_it_answers(&directory);
        tokio::select! {
            () = waiting => panic!("it does not answer"),
            () = async { while gauge.get() == 0 { sleep(Duration::from_millis(5)).await } } => {}
        }
        for part in ["authn.ldap", "code 32", "check that base is an entry"] {
            assert!(says().contains(part), "{}", says());
        }
        let credential = Credential::new("ada", "secret").unwrap();
        let verdict = directory.authenticate(&credential).await;
        let Verdict::Unavailable(why) = verdict else {
            panic!("{verdict:?}")
        };
        assert!(why.contains("code 32"), "{why}");
        let failures = directory
            .directory()
            .pool_statuses()
            .map(|(_, pool)| pool.failures);
        assert_eq!(failures, [2, 0]);

        is_mended.store(true, Relaxed);
        trouble.until_it_answers(&directory).await;
        assert_eq!(gauge.get(), 0);
        trouble.set(Some("many are missing".to_owned()));
        assert_eq!(gauge.get(), 1);
        drop(trouble);
        assert_eq!(gauge.get(), 0, "a reload has removed the directory");
    }

    #[tokio::test]
    async fn a_directory_that_judges_passwords_is_good_whatever_else_it_refuses() {
        let gauge = IntGauge::new("g", "g").unwrap();
        let trouble = Troubles::new(&Degraded::new(gauge.clone())).of_one();
        let answer = |request: &str| match request.contains("ada") {
            true => Ok(Some(true)),
            false => Err(50),
        };
        let directory = directory("", answer).await;
        trouble.set(directory.try_out().await.err());
        assert_eq!(gauge.get(), 1);
        let credential = Credential::new("ada", "secret").unwrap();
        let verdict = directory.authenticate(&credential).await;
        assert!(matches!(verdict, Verdict::Accepted(..)), "{verdict:?}");
        trouble.until_it_answers(&directory).await;
        assert_eq!(gauge.get(), 0);
    }

    #[tokio::test]
    async fn a_refused_password_of_the_account_is_not_tried_again_and_again() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("password");
        std::fs::write(&file, "old").unwrap();
        let settings = format!(
            "bind_dn = \"cn=castor\"\nbind_password_file = \"{}\"",
            file.display()
        );
        let directory = directory(&settings, |_| Err(49)).await;
        assert!(directory.may_ask());
        assert!(directory.try_out().await.unwrap_err().contains("code 49"));
        assert!(!directory.may_ask(), "the account could stay locked");
    }
}
