//! When a server hangs, logins fail over to the next one, and no password is sent twice.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use castor_ldap::{AuthenticationResult, Directory, LdapError, LdapServer, TlsMode};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::time::Instant;

use crate::password::{SUFFIX, free_address, start_openldap};
use crate::support::{DEADLINE, OLD_PASSWORD, account, issue_certificate, secret, settings};

/// The hanging server must reach these timeouts and the other must not, so the test waits for them once.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(10);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(8);

async fn authenticate(directory: &Directory) -> Result<AuthenticationResult, LdapError> {
    directory.authenticate("ada", &secret(OLD_PASSWORD)).await
}

#[tokio::test]
async fn logins_fail_over_when_the_first_server_hangs() {
    check_failover(TlsMode::Tls).await;
}

#[tokio::test]
async fn logins_fail_over_when_the_first_starttls_server_hangs() {
    check_failover(TlsMode::StartTls).await;
}

#[expect(
    clippy::disallowed_methods,
    reason = "tells which logins ran into the time-out"
)]
async fn check_failover(tls_mode: TlsMode) {
    let (one, two) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (first, second) = (free_address(), free_address());
    let tls = issue_certificate(one.path(), first.ip());
    for file in ["cert.pem", "key.pem"] {
        std::fs::copy(one.path().join(file), two.path().join(file)).unwrap();
    }
    let first_server = start_openldap(one.path(), first, tls_mode, "=xw").await;
    let _second_server = start_openldap(two.path(), second, tls_mode, "=xw").await;
    let mut ldap_settings = settings(first, tls_mode, &tls);
    ldap_settings.servers.push(LdapServer {
        port: second.port(),
        ..ldap_settings.servers[0].clone()
    });
    ldap_settings.user_search.bases = vec![SUFFIX.to_owned()];
    ldap_settings.account = account(&format!("cn=castor,{SUFFIX}"));
    ldap_settings.limits.operation_timeout = OPERATION_TIMEOUT;
    ldap_settings.limits.connect_timeout = CONNECT_TIMEOUT;
    let directory = Directory::new(ldap_settings);

    // Concurrent logins fill both pools with connections to the first server.
    let logins = (0..8).map(|_| {
        let directory = directory.clone();
        tokio::spawn(async move { authenticate(&directory).await })
    });
    for one in logins.collect::<Vec<_>>() {
        let response = one.await.unwrap();
        assert!(
            matches!(response, Ok(AuthenticationResult::Accepted(..))),
            "{response:?}"
        );
    }

    first_server.freeze().await;
    let mut delayed = 0;
    for number in 0..7 {
        let started = Instant::now();
        let response = authenticate(&directory).await;
        assert!(
            matches!(response, Ok(AuthenticationResult::Accepted(..))),
            "{number}: {response:?}"
        );
        delayed += usize::from(started.elapsed() >= OPERATION_TIMEOUT);
    }
    assert!(delayed <= 1, "{tls_mode:?}: {delayed} logins timed out");
}

/// The mock returns `ada` for every search, and accepts the search account. It counts other binds, and never responds
/// to them.
async fn start_server_that_ignores_user_binds(binds: &Arc<AtomicUsize>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let binds = Arc::clone(binds);
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let binds = Arc::clone(&binds);
            tokio::spawn(async move {
                let mut request = vec![0; 4096];
                while let Ok(length @ 1..) = stream.read(&mut request).await {
                    let request = &request[..length];
                    // The message ID and operation tag follow a length field of variable size.
                    let start = request.windows(2).position(|two| two == [2, 1]).unwrap();
                    let (number, kind) = (request[start + 2], request[start + 3]);
                    let end = |kind| [0x30, 12, 2, 1, number, kind, 7, 10, 1, 0, 4, 0, 4, 0];
                    let is_service = request.windows(6).any(|part| part == b"castor");
                    let response = match kind {
                        0x60 if is_service => end(0x61).to_vec(),
                        0x60 => {
                            binds.fetch_add(1, Ordering::SeqCst);
                            continue;
                        }
                        _ => {
                            let entry = b"\x64\x19\x04\x07uid=ada\x30\x0e\x30\x0c\x04\x03uid\x31\x05\x04\x03ada";
                            let length = entry.len() as u8 + 3;
                            let head = [0x30, length, 2, 1, number];
                            [&head[..], entry, &end(0x65)].concat()
                        }
                    };
                    if stream.write_all(&response).await.is_err() {
                        return;
                    }
                }
            });
        }
    });
    address
}

#[tokio::test]
async fn bind_is_not_retried_after_a_timeout() {
    let binds = Arc::new(AtomicUsize::new(0));
    let (first, second) = (
        start_server_that_ignores_user_binds(&binds).await,
        start_server_that_ignores_user_binds(&binds).await,
    );
    let folder = tempfile::tempdir().unwrap();
    let tls = issue_certificate(folder.path(), first.ip());
    let mut ldap_settings = settings(first, TlsMode::Plain, &tls);
    ldap_settings.servers.push(LdapServer {
        port: second.port(),
        ..ldap_settings.servers[0].clone()
    });
    ldap_settings.account = account("cn=castor");
    ldap_settings.user_search.bases = vec!["dc=example".to_owned()];
    let directory = Directory::new(ldap_settings);

    for attempts in 1..=2 {
        let directory = directory.clone();
        let login = tokio::spawn(async move { authenticate(&directory).await });
        while binds.load(Ordering::SeqCst) < attempts && !login.is_finished() {
            tokio::task::yield_now().await;
        }

        tokio::time::pause();
        tokio::time::advance(DEADLINE).await;
        tokio::time::resume();

        let response = login.await.unwrap();
        assert!(
            matches!(response, Err(LdapError::OperationTimeout { .. })),
            "{response:?}"
        );
        assert_eq!(binds.load(Ordering::SeqCst), attempts);
    }
}
