//! Finds out which time zone and date style PostgreSQL gives to a new session.
//!
//! The driver sets both in its startup message. That hides the values of the server, the database
//! and the role, and an unprivileged role has no query that reveals them. This module therefore
//! starts a session without these parameters, as `psql` does, and reads what the server reports.

use std::net::IpAddr;
use std::path::PathBuf;

use bytes::{Buf as _, BytesMut};
use percent_encoding::percent_decode_str;
use sqlx::ConnectOptions as _;
use sqlx::postgres::{PgConnectOptions, PgSslMode};
use sqlx_core::net::tls::{self, CertificateInput, TlsConfig};
use sqlx_core::net::{self, BufferedSocket, Socket, SocketHost, SocketIntoBox};
use zeroize::Zeroizing;

use super::authentication::{self, ScramExchange};
use crate::BoxFuture;

const PROTOCOL_VERSION: u32 = 3 << 16;
const TLS_REQUEST: u32 = (1234 << 16) | 5679;
const MAX_MESSAGE_BYTES: usize = 64 << 10;
const MAX_MESSAGES: usize = 200;

/// The settings of a session whose client overrides none.
#[derive(Debug)]
pub(super) struct SessionDefaults {
    pub(super) time_zone: String,
    pub(super) date_style: String,
}

impl SessionDefaults {
    /// Starts a session, reads its settings, and ends it.
    pub(super) async fn fetch(options: &PgConnectOptions) -> Result<Self, sqlx::Error> {
        let hidden = HiddenOptions::from_options(options);
        let mut stream = MessageStream::connect(options, &hidden).await?;
        stream.send(None, &startup_message(options)).await?;

        let mut time_zone = None;
        let mut date_style = None;
        for _ in 0..MAX_MESSAGES {
            let (tag, body) = stream.receive().await?;
            match tag {
                b'R' => {
                    let user = options.get_username();
                    stream.authenticate(body, user, &hidden.password).await?;
                }
                b'S' => match String::from_utf8_lossy(&body).split_once('\0') {
                    Some(("TimeZone", value)) => time_zone = Some(value.replace('\0', "")),
                    Some(("DateStyle", value)) => date_style = Some(value.replace('\0', "")),
                    _ => {}
                },
                b'Z' => break,
                _ => {}
            }
        }
        stream.close().await;

        let (time_zone, date_style) = time_zone
            .zip(date_style)
            .ok_or_else(|| protocol_error("the server does not report it"))?;
        Ok(Self {
            time_zone,
            date_style,
        })
    }
}

/// The options that the driver exposes only as part of a URL.
#[derive(Default)]
struct HiddenOptions {
    password: Zeroizing<String>,
    address: Option<IpAddr>,
    root_certificate: Option<CertificateInput>,
    client_certificate: Option<CertificateInput>,
    client_key: Option<CertificateInput>,
}

impl HiddenOptions {
    fn from_options(options: &PgConnectOptions) -> Self {
        // The driver panics if the user name or the host would need escaping.
        let url = options.clone().username("u").host("h").to_url_lossy();
        let password = percent_decode_str(url.password().unwrap_or_default());
        let mut hidden = Self {
            password: Zeroizing::new(password.decode_utf8_lossy().into_owned()),
            ..Self::default()
        };

        for (name, value) in url.query_pairs() {
            let certificate = || match value.strip_prefix("file: ") {
                Some(path) => CertificateInput::File(path.into()),
                None => CertificateInput::Inline(value.as_bytes().to_vec()),
            };
            match name.as_ref() {
                "hostaddr" => hidden.address = value.parse().ok(),
                "sslrootcert" => hidden.root_certificate = Some(certificate()),
                "sslcert" => hidden.client_certificate = Some(certificate()),
                "sslkey" => hidden.client_key = Some(certificate()),
                _ => {}
            }
        }
        hidden
    }
}

/// A connection that exchanges messages of PostgreSQL's protocol.
struct MessageStream(BufferedSocket<Box<dyn Socket>>);

impl MessageStream {
    /// Connects to the same address as the driver. TLS is either off or fully verified.
    async fn connect(
        options: &PgConnectOptions,
        hidden: &HiddenOptions,
    ) -> Result<Self, sqlx::Error> {
        let host = options.get_host().trim_matches(['[', ']']);
        let port = options.get_port();
        let socket_folder = options.get_socket().cloned();
        let socket =
            match socket_folder.or_else(|| host.starts_with('/').then(|| PathBuf::from(host))) {
                Some(folder) => {
                    net::connect_uds(folder.join(format!(".s.PGSQL.{port}")), SocketIntoBox).await?
                }
                None => {
                    let address = hidden.address.map_or(SocketHost::Str(host), Into::into);
                    net::connect_tcp(address, port, SocketIntoBox).await?
                }
            };
        let mut stream = Self(BufferedSocket::new(socket));
        if matches!(options.get_ssl_mode(), PgSslMode::Disable) {
            return Ok(stream);
        }

        stream.send(None, &TLS_REQUEST.to_be_bytes()).await?;
        if *stream.0.read_buffered(1).await? != *b"S" {
            return Err(protocol_error("the server does not support TLS"));
        }

        let connector = tls::connector(TlsConfig {
            accept_invalid_certs: false,
            accept_invalid_hostnames: false,
            root_cert_path: hidden.root_certificate.as_ref(),
            client_cert_path: hidden.client_certificate.as_ref(),
            client_key_path: hidden.client_key.as_ref(),
        })
        .await?;
        // Dropping the buffer discards any plaintext that an attacker has appended to the response.
        let socket = stream.0.into_inner();
        // Without the box, the compiler cannot prove that the caller's future is `Send`.
        let handshake: BoxFuture<'_, _> =
            Box::pin(tls::handshake(socket, host, &connector, SocketIntoBox));
        Ok(Self(BufferedSocket::new(handshake.await?)))
    }

    /// Responds to an authentication request. The methods are those that the driver supports.
    async fn authenticate(
        &mut self,
        mut request: BytesMut,
        user: &str,
        password: &str,
    ) -> Result<(), sqlx::Error> {
        const SUCCESS: u32 = 0;
        const CLEARTEXT: u32 = 3;
        const MD5: u32 = 5;
        const SASL: u32 = 10;

        let response = Zeroizing::new(match request.try_get_u32() {
            Ok(SUCCESS) => return Ok(()),
            Ok(SASL) => return self.run_scram(password).await,
            Ok(CLEARTEXT) => format!("{password}\0"),
            Ok(MD5) => authentication::hash_md5(user, password, &request) + "\0",
            _ => return Err(protocol_error("the authentication method is not supported")),
        });
        self.send(Some(b'p'), response.as_bytes()).await
    }

    async fn run_scram(&mut self, password: &str) -> Result<(), sqlx::Error> {
        let invalid = || protocol_error("the server's SCRAM message is invalid");
        let exchange = ScramExchange::new();
        let first = exchange.first_message();
        let length = u32::try_from(first.len()).map_err(|_| invalid())?;
        let initial = [
            &b"SCRAM-SHA-256\0"[..],
            &length.to_be_bytes(),
            first.as_bytes(),
        ]
        .concat();
        self.send(Some(b'p'), &initial).await?;

        let challenge = self.receive_sasl_data().await?;
        let proof = exchange.respond(&challenge, password).ok_or_else(invalid)?;
        self.send(Some(b'p'), proof.message.as_bytes()).await?;

        let confirmation = self.receive_sasl_data().await?;
        proof
            .is_confirmed_by(&confirmation)
            .then_some(())
            .ok_or_else(invalid)
    }

    async fn receive_sasl_data(&mut self) -> Result<String, sqlx::Error> {
        let (_, body) = self.receive().await?;
        Ok(String::from_utf8_lossy(body.get(4..).unwrap_or_default()).into_owned())
    }

    /// Sends a message. Those before the start of a session have no tag.
    async fn send(&mut self, tag: Option<u8>, body: &[u8]) -> Result<(), sqlx::Error> {
        let length = u32::try_from(body.len() + 4);
        let length = length.map_err(|_| protocol_error("a message is too long"))?;
        for part in [tag.as_slice(), &length.to_be_bytes(), body] {
            self.0.write_buffer_mut().put_slice(part);
        }
        Ok(self.0.flush().await?)
    }

    /// Returns the tag and the body of the next message. An error message becomes an error.
    async fn receive(&mut self) -> Result<(u8, BytesMut), sqlx::Error> {
        let mut header = self.0.read_buffered(5).await?;
        let tag = header.get_u8();
        let length = (header.get_u32() as usize).checked_sub(4);
        let length = length.filter(|length| *length <= MAX_MESSAGE_BYTES);
        let length = length.ok_or_else(|| protocol_error("a message has an invalid length"))?;

        let body = self.0.read_buffered(length).await?;
        if tag == b'E' {
            let fields = String::from_utf8_lossy(&body);
            let message = fields.split('\0').find_map(|field| field.strip_prefix('M'));
            return Err(protocol_error(message.unwrap_or_default()));
        }
        Ok((tag, body))
    }

    /// Waits until the server has closed the connection, so that it no longer counts against the
    /// role's connection limit.
    async fn close(mut self) {
        if self.send(Some(b'X'), &[]).await.is_ok() {
            // The expected result is the end of the stream.
            let _ = self.0.read_buffered(1).await;
        }
    }
}

fn startup_message(options: &PgConnectOptions) -> Vec<u8> {
    let parameters = [
        ("user", Some(options.get_username())),
        ("database", options.get_database()),
        ("client_encoding", Some("UTF8")),
        ("application_name", options.get_application_name()),
        ("options", options.get_options()),
    ];

    let mut message = PROTOCOL_VERSION.to_be_bytes().to_vec();
    for (name, value) in parameters {
        if let Some(value) = value {
            message.extend(format!("{name}\0{value}\0").bytes());
        }
    }
    message.push(0);
    message
}

fn protocol_error(cause: &str) -> sqlx::Error {
    sqlx::Error::Protocol(format!("cannot read the server's time zone: {cause}"))
}
