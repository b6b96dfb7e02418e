//! Parses PSKC files (RFC 6030) that are unencrypted, or encrypted with a transport key or a
//! passphrase.
//!
//! Vendors use namespaces inconsistently, so elements are matched by local name only. That is
//! acceptable because the file comes from an operator, and no access decision is made here.

use std::num::NonZeroU32;

use anyhow::{Context as _, anyhow, bail};
use aws_lc_rs::cipher::{
    AES_128, AES_192, AES_256, DecryptionContext, PaddedBlockDecryptingKey, UnboundCipherKey,
};
use aws_lc_rs::{hmac, pbkdf2};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use castor_factors::totp::TotpSecret;
use castor_saml::xml::{self, Element, XmlLimits};
use zeroize::Zeroizing;

use super::seed_file::{LabeledToken, RawTokenFields};
use castor_api::tokens::NewHardwareToken;

const MAX_PBKDF2_ITERATIONS: u32 = 10_000_000;

/// The secret that decrypts a PSKC file.
pub(super) enum TransportSecret {
    /// The file must be unencrypted.
    None,
    /// An AES key that the vendor sends separately.
    Key(Zeroizing<Vec<u8>>),
    Passphrase(Zeroizing<String>),
}

/// Returns `None` for a non-hex character or an odd length.
pub(super) fn decode_hex(text: &str) -> Option<Zeroizing<Vec<u8>>> {
    let mut bytes = Zeroizing::new(vec![0; text.len() / 2]);
    hex::decode_to_slice(text, &mut bytes).ok()?;
    Some(bytes)
}

impl TransportSecret {
    pub(super) fn from_hex_key(text: &str) -> anyhow::Result<Self> {
        let compact: Zeroizing<String> =
            Zeroizing::new(text.chars().filter(|c| !c.is_whitespace()).collect());
        let key = decode_hex(compact.strip_prefix("0x").unwrap_or(&compact));
        let key = key.filter(|key| [16, 24, 32].contains(&key.len()));
        key.map(Self::Key)
            .context("--key-file: the key must have 32, 48 or 64 hexadecimal digits")
    }
}

fn child<'e>(element: &'e Element, name: &str) -> Option<&'e Element> {
    element.elements().find(|child| child.local_name() == name)
}

fn descendant<'e>(element: &'e Element, path: &[&str]) -> Option<&'e Element> {
    path.iter()
        .try_fold(element, |element, name| child(element, name))
}

fn text_at<'e>(element: &'e Element, path: &[&str]) -> &'e str {
    let target = descendant(element, path);
    target
        .and_then(|target| target.text().ok())
        .unwrap_or_default()
}

fn decode_base64(text: &str) -> anyhow::Result<Zeroizing<Vec<u8>>> {
    let compact: Zeroizing<String> =
        Zeroizing::new(text.chars().filter(|c| !c.is_whitespace()).collect());
    let bytes = STANDARD.decode(compact.as_bytes());
    bytes
        .map(Zeroizing::new)
        .map_err(|_| anyhow!("a value is not Base64"))
}

/// Parses all tokens, each labeled with its serial number.
///
/// # Errors
///
/// Fails if the text is not PSKC, or cannot be decrypted.
pub(super) fn parse(
    text: &str,
    transport_secret: &TransportSecret,
) -> anyhow::Result<Vec<LabeledToken>> {
    // Drop the XML declaration, which may name the encoding that the file had before it was
    // decoded.
    let text = text.trim_start_matches(['\u{feff}', ' ', '\n', '\r', '\t']);
    let body = match text.strip_prefix("<?xml") {
        Some(declared) => declared.split_once("?>").map_or("", |(_, body)| body),
        None => text,
    };
    let root = xml::parse(body.trim().as_bytes(), &XmlLimits::METADATA);
    let root = root.map_err(|error| anyhow!("is not a PSKC file: {error}"))?;
    if root.local_name() != "KeyContainer" {
        bail!("is not a PSKC file: it begins with {}", root.local_name());
    }
    let keys = ContainerKeys::new(&root, transport_secret)?;
    let packages = root
        .elements()
        .filter(|element| ["KeyPackage", "Device"].contains(&element.local_name()));
    let tokens = packages.map(|package| {
        let serial = match text_at(package, &["DeviceInfo", "SerialNo"]) {
            "" => child(package, "Key").and_then(|key| key.attribute("Id")),
            serial => Some(serial),
        };
        let serial = serial.unwrap_or_default();
        (serial.to_owned(), parse_key_package(package, serial, &keys))
    });
    let tokens: Vec<_> = tokens.collect();
    if tokens.is_empty() {
        bail!("has no token");
    }
    Ok(tokens)
}

fn parse_key_package(
    package: &Element,
    serial: &str,
    keys: &ContainerKeys,
) -> anyhow::Result<NewHardwareToken> {
    let key = child(package, "Key").context("has no key")?;
    if serial.is_empty() {
        bail!("has no serial number");
    }
    let kind = key.attribute("Algorithm").unwrap_or_default();
    let format = descendant(key, &["AlgorithmParameters", "ResponseFormat"]);
    let format = format.or_else(|| descendant(key, &["Usage", "ResponseFormat"]));
    let format = |name| {
        format
            .and_then(|format| format.attribute(name))
            .unwrap_or_default()
    };
    if !["", "DECIMAL"].contains(&format("Encoding")) {
        bail!("its codes are not decimal numbers");
    }
    if package
        .elements()
        .filter(|element| element.local_name() == "Key")
        .count()
        > 1
    {
        bail!("has several keys, but Castor supports only one per token");
    }
    if descendant(key, &["Data", "TimeInterval", "EncryptedValue"]).is_some() {
        bail!(
            "its time step is encrypted: ask the vendor for a file in which only the secret is \
             encrypted"
        );
    }
    let fields = RawTokenFields {
        counter: text_at(key, &["Data", "Counter", "PlainValue"]),
        serial,
        kind: kind.rsplit([':', '#']).next().unwrap_or_default(),
        digits: format("Length"),
        period: text_at(key, &["Data", "TimeInterval", "PlainValue"]),
        algorithm: text_at(key, &["AlgorithmParameters", "Suite"]),
        drift_steps: text_at(key, &["Data", "TimeDrift", "PlainValue"]),
    };
    let secret = descendant(key, &["Data", "Secret"]).context("has no secret");
    let secret = secret.and_then(|secret| keys.read_secret(secret));
    let secret = secret.and_then(|bytes| {
        let secret = TotpSecret::from_bytes(&bytes);
        secret.map_err(|error| anyhow!("the secret {error}"))
    });
    fields.to_token(secret)
}

/// The keys that protect the secrets in a `KeyContainer`.
#[derive(Default)]
struct ContainerKeys {
    encryption: Option<Zeroizing<Vec<u8>>>,
    /// Verifies `ValueMAC`, which also detects a wrong key.
    mac: Option<hmac::Key>,
}

impl ContainerKeys {
    fn new(root: &Element, transport_secret: &TransportSecret) -> anyhow::Result<Self> {
        let Some(encryption) = child(root, "EncryptionKey") else {
            return Ok(Self::default());
        };
        let derivation = descendant(encryption, &["DerivedKey", "KeyDerivationMethod"]);
        let key = match (derivation, transport_secret) {
            (Some(derivation), TransportSecret::Passphrase(passphrase)) => {
                derive_key(derivation, passphrase)?
            }
            (Some(_), _) => {
                bail!("is encrypted with a passphrase: pass it with --passphrase-file");
            }
            (None, TransportSecret::Key(key)) => key.clone(),
            (None, _) => {
                bail!(
                    "is encrypted with a transport key that the vendor sends separately: pass it \
                     with --key-file"
                );
            }
        };
        let mut keys = Self {
            encryption: Some(key.clone()),
            mac: None,
        };
        if let Some(method) = child(root, "MACMethod") {
            let algorithm = method.attribute("Algorithm").unwrap_or_default();
            let mac_key = match child(method, "MACKey") {
                Some(element) => keys.decrypt(element)?.1,
                None => key,
            };
            keys.mac = Some(hmac::Key::new(parse_mac_algorithm(algorithm)?, &mac_key));
        }
        Ok(keys)
    }

    /// Decodes a `Secret` element, decrypting it if necessary.
    fn read_secret(&self, secret: &Element) -> anyhow::Result<Zeroizing<Vec<u8>>> {
        if let Some(plain) = child(secret, "PlainValue") {
            return decode_base64(plain.text().unwrap_or_default());
        }
        let element = child(secret, "EncryptedValue").context("has no secret")?;
        let (encrypted, plain) = self.decrypt(element)?;
        if let (Some(key), Some(mac)) = (&self.mac, child(secret, "ValueMAC")) {
            let mac = decode_base64(mac.text().unwrap_or_default())?;
            hmac::verify(key, &encrypted, &mac).map_err(|_| anyhow!(WRONG_KEY))?;
        }
        Ok(plain)
    }

    /// Returns the ciphertext and the plaintext.
    fn decrypt(&self, element: &Element) -> anyhow::Result<(Vec<u8>, Zeroizing<Vec<u8>>)> {
        let key = self.encryption.as_ref();
        let key = key.context("is encrypted, and the file does not say how")?;
        let method = child(element, "EncryptionMethod");
        let method = method.and_then(|method| method.attribute("Algorithm"));
        let method = method.unwrap_or_default();
        let algorithm = match method.rsplit('#').next().unwrap_or_default() {
            "aes128-cbc" => &AES_128,
            "aes192-cbc" => &AES_192,
            "aes256-cbc" => &AES_256,
            _ => {
                bail!(
                    "is encrypted with {method}; Castor supports only AES-CBC. Ask the vendor for \
                     such a file"
                );
            }
        };
        let bytes = decode_base64(text_at(element, &["CipherData", "CipherValue"]))?;
        let (iv, rest) = bytes
            .split_first_chunk::<16>()
            .context("an encrypted value is too short")?;
        let mut rest = Zeroizing::new(rest.to_vec());
        let open = || {
            let key = UnboundCipherKey::new(algorithm, key)?;
            let key = PaddedBlockDecryptingKey::cbc_iso10126(key)?;
            let plain = key.decrypt(&mut rest, DecryptionContext::Iv128(iv.into()))?;
            Ok::<_, aws_lc_rs::error::Unspecified>(Zeroizing::new(plain.to_vec()))
        };
        let mut open = open;
        let plain = open().map_err(|_| anyhow!(WRONG_KEY))?;
        Ok((bytes.to_vec(), plain))
    }
}

const WRONG_KEY: &str =
    "cannot be decrypted: the key or the passphrase is wrong, or the file is damaged";

fn parse_mac_algorithm(name: &str) -> anyhow::Result<hmac::Algorithm> {
    match name.rsplit(['#', '-']).next().unwrap_or_default() {
        "sha1" => Ok(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY),
        "sha256" => Ok(hmac::HMAC_SHA256),
        "sha512" => Ok(hmac::HMAC_SHA512),
        _ => bail!("uses {name}, which Castor does not support"),
    }
}

fn derive_key(method: &Element, passphrase: &str) -> anyhow::Result<Zeroizing<Vec<u8>>> {
    let params = child(method, "PBKDF2-params")
        .context("does not specify how to derive the key from the passphrase")?;
    let salt = decode_base64(text_at(params, &["Salt", "Specified"]))?;
    let number = |name, default: u32| match text_at(params, &[name]) {
        "" => Some(default),
        number => number.parse().ok(),
    };
    let iterations =
        number("IterationCount", 1000).filter(|iterations| *iterations <= MAX_PBKDF2_ITERATIONS);
    let iterations = iterations
        .and_then(NonZeroU32::new)
        .context("has a wrong IterationCount")?;
    let length = number("KeyLength", 16).filter(|length| [16, 24, 32].contains(length));
    let length = length.context("has a wrong KeyLength")?;
    let prf = child(params, "PRF").and_then(|prf| prf.attribute("Algorithm"));
    let prf = match prf.map(|name| name.rsplit(['#', '-']).next().unwrap_or_default()) {
        None | Some("sha1") => pbkdf2::PBKDF2_HMAC_SHA1,
        Some("sha256") => pbkdf2::PBKDF2_HMAC_SHA256,
        Some("sha512") => pbkdf2::PBKDF2_HMAC_SHA512,
        Some(name) => bail!("uses {name}, which Castor does not support"),
    };
    let mut key = Zeroizing::new(vec![0; length as usize]);
    pbkdf2::derive(prf, iterations, &salt, passphrase.as_bytes(), &mut key);
    Ok(key)
}

#[cfg(test)]
mod tests;
