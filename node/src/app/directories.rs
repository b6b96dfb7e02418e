//! Reports problems with directories in the node's status.
//!
//! A reload probes a new directory before using it. At startup there is no previous directory to
//! fall back on, so the node starts anyway, and is `degraded` until the directory responds.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::sleep;

use castor_authn::ldap::LdapAuthenticator;
use castor_ops::degraded::DegradedState;

const STATUS_KEY: &str = "directories";
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// The current problems of all account sources. Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct SourceProblems {
    degraded: DegradedState,
    table: Arc<Mutex<ProblemTable>>,
}

/// Messages are keyed by slot id, because a reload can add a directory with the same name.
#[derive(Debug, Default)]
struct ProblemTable {
    next_id: u64,
    messages: BTreeMap<u64, String>,
}

impl SourceProblems {
    pub(super) fn new(degraded: &DegradedState) -> Self {
        Self {
            degraded: degraded.clone(),
            table: Arc::default(),
        }
    }

    pub(super) fn new_slot(&self) -> ProblemSlot {
        let mut table = self.lock();
        table.next_id += 1;
        ProblemSlot {
            problems: self.clone(),
            id: table.next_id,
        }
    }

    fn lock(&self) -> MutexGuard<'_, ProblemTable> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Holds one problem of a source, and clears it when dropped.
#[derive(Debug)]
pub(super) struct ProblemSlot {
    problems: SourceProblems,
    id: u64,
}

impl ProblemSlot {
    /// Sets or clears the problem. A message is logged only when it changes.
    pub(super) fn set(&self, message: Option<String>) {
        let mut table = self.problems.lock();
        let previous = table.messages.remove(&self.id);
        if let Some(message) = message {
            if previous.as_ref() != Some(&message) {
                tracing::error!("{message}");
            }
            table.messages.insert(self.id, message);
        }
        let lines: Vec<&str> = table.messages.values().map(String::as_str).collect();
        let message = (!lines.is_empty()).then(|| lines.join("\n"));
        self.problems.degraded.set(STATUS_KEY, message);
    }

    /// Waits until the directory passes a probe or has verified a password.
    pub(super) async fn wait_until_usable(&self, directory: &LdapAuthenticator) {
        while !directory.has_checked_password() {
            if directory.may_poll() {
                match directory.probe().await {
                    Ok(()) => break,
                    Err(error) => self.set(Some(error.to_string())),
                }
            }
            sleep(RETRY_INTERVAL).await;
        }
        self.set(None);
    }
}

impl Drop for ProblemSlot {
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
    use castor_authn::{HandlerOutcome, PasswordCredential};

    /// Encodes a BER element with a short length.
    fn ber(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
        let content = parts.concat();
        [&[tag, content.len() as u8], &*content].concat()
    }

    /// Encodes the final response to a request.
    fn ldap_result(id: u8, tag: u8, code: u8) -> Vec<u8> {
        ber(
            0x30,
            &[&[2, 1, id], &ber(tag, &[&[10, 1, code, 4, 0, 4, 0]])],
        )
    }

    /// Encodes a search result for the user `ada`.
    fn search_entry(id: u8, is_enabled: bool) -> Vec<u8> {
        let attribute = |name: &str, value: &str| {
            let value = ber(0x31, &[&ber(4, &[value.as_bytes()])]);
            ber(0x30, &[&ber(4, &[name.as_bytes()]), &value])
        };
        let locked = attribute("nsAccountLock", if is_enabled { "false" } else { "true" });
        let attributes = ber(0x30, &[&attribute("uid", "ada"), &locked]);
        let entry = ber(0x64, &[&ber(4, &[b"uid=ada"]), &attributes]);
        ber(0x30, &[&[2, 1, id], &entry])
    }

    /// Starts a mock directory. `respond` receives the raw request. It returns whether the user
    /// found is enabled, `None` if there is none, or an LDAP error code.
    pub(in crate::app) async fn mock_directory(
        settings: &str,
        respond: impl Fn(&str) -> Result<Option<bool>, u8> + Send + Sync + 'static,
    ) -> LdapAuthenticator {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let respond = Arc::new(respond);
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let respond = Arc::clone(&respond);
                tokio::spawn(async move {
                    let mut request = [0; 4096];
                    while let Ok(length @ 1..) = stream.read(&mut request).await {
                        // Skip the extra bytes of a long-form length.
                        let length_bytes = usize::from(request[1].saturating_sub(0x80));
                        let (id, operation) =
                            (request[4 + length_bytes], request[5 + length_bytes]);
                        let result = respond(&String::from_utf8_lossy(&request[..length]));
                        let code = result.err().unwrap_or(0);
                        let response = match (operation, result) {
                            (0x60, _) => ldap_result(id, 0x61, code),
                            (_, Ok(Some(is_enabled))) => {
                                [search_entry(id, is_enabled), ldap_result(id, 0x65, 0)].concat()
                            }
                            _ => ldap_result(id, 0x65, code),
                        };
                        drop(stream.write_all(&response).await);
                    }
                });
            }
        });
        let settings =
            format!("urls = [\"ldap://{address}\"]\nbase = \"ou=nobody,dc=example\"\n{settings}");
        LdapAuthenticator::open(&toml::from_str(&settings).unwrap()).unwrap()
    }

    #[tokio::test]
    async fn wrong_base_degrades_node_until_fixed() {
        let gauge = IntGauge::new("g", "g").unwrap();
        let degraded = DegradedState::new(gauge.clone());
        let message = || degraded.lines().join("\n");
        let is_fixed = Arc::new(AtomicBool::new(false));
        let flag = Arc::clone(&is_fixed);
        let respond = move |_: &str| {
            if flag.load(Relaxed) {
                Ok(Some(true))
            } else {
                Err(32)
            }
        };
        let directory = mock_directory("", respond).await;
        let slot = SourceProblems::new(&degraded).new_slot();
        let waiting = slot.wait_until_usable(&directory);
        tokio::select! {
            () = waiting => panic!("the probe must fail while the base is wrong"),
            () = async { while gauge.get() == 0 { sleep(Duration::from_millis(5)).await } } => {}
        }
        for part in ["authn.ldap", "code 32", "check that base is an entry"] {
            assert!(message().contains(part), "{}", message());
        }
        let credential = PasswordCredential::new("ada", "secret").unwrap();
        let outcome = directory.authenticate(&credential).await;
        let HandlerOutcome::Unavailable(reason) = outcome else {
            panic!("{outcome:?}")
        };
        assert!(reason.contains("code 32"), "{reason}");
        let failures = directory
            .directory()
            .pool_statuses()
            .map(|(_, pool)| pool.failures);
        assert_eq!(failures, [2, 0]);

        is_fixed.store(true, Relaxed);
        slot.wait_until_usable(&directory).await;
        assert_eq!(gauge.get(), 0);
        slot.set(Some("many are missing".to_owned()));
        assert_eq!(gauge.get(), 1);
        drop(slot);
        assert_eq!(gauge.get(), 0, "dropping the slot clears its problem");
    }

    #[tokio::test]
    async fn successful_login_clears_failed_probe() {
        let gauge = IntGauge::new("g", "g").unwrap();
        let slot = SourceProblems::new(&DegradedState::new(gauge.clone())).new_slot();
        let respond = |request: &str| {
            if request.contains("ada") {
                Ok(Some(true))
            } else {
                Err(50)
            }
        };
        let directory = mock_directory("", respond).await;
        slot.set(directory.probe().await.err().map(|error| error.to_string()));
        assert_eq!(gauge.get(), 1);
        let credential = PasswordCredential::new("ada", "secret").unwrap();
        let outcome = directory.authenticate(&credential).await;
        assert!(
            matches!(outcome, HandlerOutcome::Accepted(..)),
            "{outcome:?}"
        );
        slot.wait_until_usable(&directory).await;
        assert_eq!(gauge.get(), 0);
    }

    #[tokio::test]
    async fn rejected_service_account_is_not_retried() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("password");
        std::fs::write(&file, "old").unwrap();
        let settings = format!(
            "bind_dn = \"cn=castor\"\nbind_password_file = \"{}\"",
            file.display()
        );
        let directory = mock_directory(&settings, |_| Err(49)).await;
        assert!(directory.may_poll());
        assert!(
            directory
                .probe()
                .await
                .unwrap_err()
                .to_string()
                .contains("code 49")
        );
        assert!(
            !directory.may_poll(),
            "retries could keep the service account locked"
        );
    }
}
