//! A proxy that has checked a Kerberos ticket or a certificate, and says in headers who it is.
//!
//! *Security*: anybody can send a header, and a proxy passes on what it does not set. So headers count only together with a secret,
//! which the proxy adds after its check.

use castor_config::upstream;
use http::HeaderMap;

use crate::exchange::{Claims, Failure, Message, invalid};
use crate::provider::{Provider, secret};

const SECRET_HEADER: &str = "Castor-Proxy-Secret";
/// Fewest characters of the secret.
const SECRET_MIN: usize = 24;

pub(crate) struct Header {
    settings: upstream::Header,
    /// Digests are compared in constant time.
    secret: blake3::Hash,
}

/// The value of a header; an error if it is there several times.
fn only<'a>(headers: &'a HeaderMap, name: &str) -> Result<Option<&'a str>, Failure> {
    let mut values = headers.get_all(name).iter();
    let first = values.next();
    if values.next().is_some() {
        let says = format!(
            "the header {name} is repeated; configure the reverse proxy to set it, not append it"
        );
        return Err(invalid(says));
    }
    let text = first.and_then(|value| std::str::from_utf8(value.as_bytes()).ok());
    // Apache writes the second for a variable that is not set.
    Ok(text.filter(|text| !["", "(null)"].contains(text)))
}

impl Header {
    pub(crate) fn open(settings: &upstream::Header) -> Result<Self, String> {
        let secret = secret("header.secret_file", &settings.secret_file)?;
        if secret.len() < SECRET_MIN {
            return Err(format!(
                "header.secret_file: {}: has fewer than {SECRET_MIN} characters; fill it with `openssl rand -hex 32`",
                settings.secret_file.display()
            ));
        }
        Ok(Self {
            settings: settings.clone(),
            secret: blake3::hash(secret.as_bytes()),
        })
    }

    pub(crate) fn accept(
        &self,
        provider: &Provider,

        message: &Message<'_>,
    ) -> Result<Claims, Failure> {
        let Some((headers, peer)) = message.connection else {
            return Err(invalid("header authentication works only at /login/NAME"));
        };
        let mut proxies = self.settings.proxies.iter();
        if let Some(peer) = peer.filter(|peer| !proxies.any(|proxy| proxy.contains(*peer))) {
            return Err(invalid(format!(
                "header.proxies: the request came from {peer}, which is not listed"
            )));
        }
        let sent = only(headers, SECRET_HEADER)?.map(|sent| blake3::hash(sent.as_bytes()));
        if sent != Some(self.secret) {
            return Err(invalid(format!(
                "the header {SECRET_HEADER} is missing or wrong"
            )));
        }
        let mut claims = Claims::default();
        for name in provider.named() {
            let value = only(headers, name)?.filter(|_| !name.eq_ignore_ascii_case(SECRET_HEADER));
            let attribute = value.map(|value| (name.to_owned(), vec![value.to_owned()]));
            claims.attributes.extend(attribute);
        }
        Ok(claims)
    }
}
