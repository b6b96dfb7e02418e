//! `[http]`: the listener for browsers and applications.

use std::path::PathBuf;

use super::schema::{Reader, section};
use super::types::{ByteSize, Cidr, HeaderField, Listen, PathPrefix, Period, PublicUrl};

section! {
    /// The listener for browsers and applications.
    pub struct Http("http") {
        /// Address for CAS requests. Without `http.tls.certificate` it must be a loopback address
        /// or a Unix socket. The socket has mode 0660 and the group of the service; the proxy's
        /// user must belong to that group.
        listen: Listen = "127.0.0.1:8443", Restart;
        /// A second address for the same requests, for nginx. It is open only while the node is ready
        /// and reaches the majority of the cluster. List it first in nginx, and `http.listen` as
        /// `backup`: an isolated node is then [the last resort](../operating/nginx.md#why-it-is-so).
        primary_listen: Option<Listen> = "", Restart;
        /// Path of the CAS endpoints and of the cookies. With `/`, browsers send the session cookie
        /// to every application on the same host, so Castor needs a host of its own.
        prefix: PathPrefix = "/cas", Restart;
        /// URL that people see in the browser, ending in `http.prefix`. If unset, Castor takes the
        /// host from the request's `Host` header; set it when the proxy changes that header.
        public_url: Option<PublicUrl> = "", Shared;
        /// Addresses of the proxies in front. From these Castor accepts `X-Forwarded-For`,
        /// `X-Forwarded-Proto` and `http.request_id_header`. A proxy on a Unix socket is always
        /// trusted.
        trusted_proxies: Vec<Cidr> = "", Shared;
        /// Name of the header in which the proxy sends a request id. The proxy must overwrite it in
        /// every request, and keep the id when it sends a request again: a repeated validation then
        /// gets the same answer. If unset, every request gets a random id.
        request_id_header: Option<HeaderField> = "", Shared;
        /// Longest time for the TLS handshake, and for a client to send the head of a request.
        header_timeout: Period = "5s" in "100ms"..="5m", Restart;
        /// Longest time for the body of a request and its answer. After that the answer is 503.
        request_timeout: Period = "10s" in "1s"..="5m", Restart;
        /// Longest time that a connection stays open without a request. Make it longer than the
        /// proxy's own limit, so that the proxy closes connections and not Castor.
        idle_timeout: Period = "75s" in "1s"..="1h", Restart;
        /// How long a node that drains still lets people sign in. Its health check fails from the first
        /// moment, so make this longer than a proxy needs to notice that: by default enough for one
        /// that asks every 5 s. Without other nodes there is no delay.
        drain_delay: Period = "6s" in "0s"..="1m", Shared;
        /// Largest number of open connections. Further ones wait in the system's queue.
        max_connections: usize = "10000" in "1"..="1000000", Restart;
        /// Largest request body. The answer to a larger one is 413.
        max_body: ByteSize = "64KiB" in "4KiB"..="16MiB", Restart;
        /// Whether programs may sign in with the REST protocol at `/v1`. Everybody who reaches it
        /// can try passwords, and its URLs contain session ids: allow it in the proxy only for the
        /// hosts that need it.
        rest: bool = "false", Shared;
    }
    sections {
        /// TLS of the listener.
        tls: HttpTls,
    }
}

section! {
    /// TLS of the listener for browsers and applications.
    pub struct HttpTls("http.tls") {
        /// PEM file with the certificate, followed by the intermediate certificates. A changed file
        /// takes effect without a restart.
        certificate: Option<PathBuf> = "", Restart;
        /// PEM file with the private key. A changed file takes effect without a restart.
        key: Option<PathBuf> = "", Restart;
    }
}

impl Http {
    /// Notes values that do not fit together.
    pub(super) fn check(&self, reader: &mut Reader<'_>) {
        match (&self.tls.certificate, &self.tls.key) {
            (Some(_), None) => reader.note_key(
                "http.tls.certificate",
                "needs its private key; set http.tls.key",
            ),
            (None, Some(_)) => reader.note_key(
                "http.tls.key",
                "needs its certificate; set http.tls.certificate",
            ),
            (None, None) if !self.listen.is_local() => reader.note_key(
                "http.listen",
                &format!(
                    "{} would be plain text on the network; set http.tls.certificate and \
                     http.tls.key, or listen on 127.0.0.1 or a Unix socket",
                    self.listen
                ),
            ),
            (None, None) | (Some(_), Some(_)) => {}
        }
        match &self.primary_listen {
            Some(primary) if *primary == self.listen => reader.note_key(
                "http.primary_listen",
                "is the same as http.listen; choose another port, such as 8446",
            ),
            Some(primary) if self.tls.certificate.is_none() && !primary.is_local() => reader.note_key(
                "http.primary_listen",
                &format!("{primary} would be plain text on the network; use the address of http.listen with another port"),
            ),
            _ => {}
        }
        if let Some(url) = &self.public_url
            && url.path() != self.prefix.0
        {
            reader.note_key(
                "http.public_url",
                &format!(
                    "must end in http.prefix, which is {:?}; change one of them",
                    self.prefix.of_cookies()
                ),
            );
        }
    }
}
