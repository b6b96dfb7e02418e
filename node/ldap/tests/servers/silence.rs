//! Tests with a server that takes requests and does not answer: people sign in at the next one, and no password is sent
//! twice.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use castor_ldap::{Directory, Error, Security, Server, SignIn};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::time::Instant;

use crate::password::{SUFFIX, free, start};
use crate::support::{OLD, account, identity, secret, settings};

/// Time for one answer.
const ANSWER: Duration = Duration::from_secs(2);

async fn sign_in(directory: &Directory) -> Result<SignIn, Error> {
    directory.sign_in("ada", &secret(OLD)).await
}

#[tokio::test]
#[expect(
    clippy::disallowed_methods,
    reason = "tells which logins ran into the time-out"
)]
async fn nobody_is_sent_away_when_the_first_of_two_servers_hangs() {
    for security in [Security::Tls, Security::StartTls] {
        let (one, two) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let (first, second) = (free(), free());
        let tls = identity(one.path(), first.ip());
        for file in ["cert.pem", "key.pem"] {
            std::fs::copy(one.path().join(file), two.path().join(file)).unwrap();
        }
        let first_server = start(one.path(), (first, security), "=xw").await;
        let _second_server = start(two.path(), (second, security), "=xw").await;
        let mut reached = settings(first, security, &tls);
        reached.servers.push(Server {
            port: second.port(),
            ..reached.servers[0].clone()
        });
        reached.place.bases = vec![SUFFIX.to_owned()];
        reached.account = account(&format!("cn=castor,{SUFFIX}"));
        reached.limits.answer = ANSWER;
        let directory = Directory::new(reached);

        // Eight people at the same time leave eight connections of each kind.
        let together = (0..8).map(|_| {
            let directory = directory.clone();
            tokio::spawn(async move { sign_in(&directory).await })
        });
        for one in together.collect::<Vec<_>>() {
            let answer = one.await.unwrap();
            assert!(matches!(answer, Ok(SignIn::Accepted(..))), "{answer:?}");
        }
        first_server.freeze().await;
        let mut delayed = 0;
        for number in 0..7 {
            let started = Instant::now();
            let answer = sign_in(&directory).await;
            assert!(
                matches!(answer, Ok(SignIn::Accepted(..))),
                "{number}: {answer:?}"
            );
            delayed += usize::from(started.elapsed() >= ANSWER);
        }
        assert!(delayed <= 1, "{security:?}: {delayed} logins timed out");
    }
}

/// A server that finds `ada` for everybody, lets the account that searches in, and leaves all other binds without an
/// answer; counts these.
async fn mute_about_passwords(binds: &Arc<AtomicUsize>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let at = listener.local_addr().unwrap();
    let binds = Arc::clone(binds);
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let binds = Arc::clone(&binds);
            tokio::spawn(async move {
                let mut request = vec![0; 4096];
                while let Ok(length @ 1..) = stream.read(&mut request).await {
                    let request = &request[..length];
                    // The number of the message and the kind of the request follow the length, which has one byte or more.
                    let start = request.windows(2).position(|two| two == [2, 1]).unwrap();
                    let (number, kind) = (request[start + 2], request[start + 3]);
                    let end = |kind| [0x30, 12, 2, 1, number, kind, 7, 10, 1, 0, 4, 0, 4, 0];
                    let is_service = request.windows(6).any(|part| part == b"castor");
                    let answer = match kind {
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
                    if stream.write_all(&answer).await.is_err() {
                        return;
                    }
                }
            });
        }
    });
    at
}

#[tokio::test]
async fn a_password_without_an_answer_is_not_sent_again() {
    let binds = Arc::new(AtomicUsize::new(0));
    let (first, second) = (
        mute_about_passwords(&binds).await,
        mute_about_passwords(&binds).await,
    );
    let folder = tempfile::tempdir().unwrap();
    let tls = identity(folder.path(), first.ip());
    let mut reached = settings(first, Security::Plain, &tls);
    reached.servers.push(Server {
        port: second.port(),
        ..reached.servers[0].clone()
    });
    reached.account = account("cn=castor");
    reached.place.bases = vec!["dc=example".to_owned()];
    reached.limits.answer = ANSWER;
    let directory = Directory::new(reached);
    for attempts in 1..=2 {
        let answer = sign_in(&directory).await;
        assert!(matches!(answer, Err(Error::Slow { .. })), "{answer:?}");
        assert_eq!(binds.load(Ordering::SeqCst), attempts);
    }
}
