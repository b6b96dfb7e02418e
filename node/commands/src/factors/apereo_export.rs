//! Parses second factors exported from Apereo CAS, either one file per device or one file for a
//! whole repository.
//!
//! Every device that cannot be imported is reported, without its secret.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use castor_factors::totp::TotpSecret;
use castor_factors::webauthn::WebauthnCredential;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use jiff::{Timestamp, Zoned};
use serde::Serialize;
use serde_json::{Value, json};

use crate::table::sanitize;
use castor_user::UserKey;
use castor_util::text::decode;

/// A repository export takes less than a kilobyte per device.
const MAX_FILE_BYTES: u64 = 64 << 20;
/// The limit for one directory.
const MAX_FILES: usize = 200_000;
/// Lists can be nested, because Java wraps a list together with its type name.
const MAX_DEPTH: usize = 4;
/// WebAuthn Level 3, section 5.4.3.
const MAX_USER_HANDLE_BYTES: usize = 64;
/// An object with any of these fields is a device.
const DEVICE_FIELDS: [&str; 3] = ["username", "secretKey", "credential"];

#[derive(Default)]
pub(super) struct ApereoMfaExport {
    /// The factors of each user, by normalized name.
    users: BTreeMap<UserKey, ExportedUser>,
    /// A message for each file or device that cannot be imported.
    pub(super) rejected: Vec<String>,
}

/// The factors of one user, in the format of the import API.
#[derive(Default, Serialize)]
pub(super) struct ExportedUser {
    #[serde(rename = "user")]
    name: String,
    #[serde(rename = "apps")]
    totp: Vec<ExportedTotp>,
    /// Older nodes do not know this field.
    #[serde(rename = "keys", skip_serializing_if = "Vec::is_empty")]
    security_keys: Vec<ExportedSecurityKey>,
}

#[derive(Serialize)]
struct ExportedTotp {
    name: String,
    since: Option<u64>,
    secret: String,
}

#[derive(Serialize)]
struct ExportedSecurityKey {
    name: String,
    since: Option<u64>,
    /// The user handle, in hexadecimal.
    handle: String,
    credential: WebauthnCredential,
}

impl ApereoMfaExport {
    /// Reads the given files, and the JSON files in the given directories.
    ///
    /// # Errors
    ///
    /// Fails if a directory is unreadable, or has no or too many JSON files.
    pub(super) fn read(paths: &[PathBuf]) -> anyhow::Result<Self> {
        let mut export = Self::default();
        for path in paths {
            for file in list_json_files(path)? {
                export.add_file(&file);
            }
        }
        Ok(export)
    }

    pub(super) fn has_security_keys(&self) -> bool {
        self.users
            .values()
            .any(|user| !user.security_keys.is_empty())
    }

    pub(super) fn users(&self) -> Vec<&ExportedUser> {
        self.users.values().collect()
    }

    fn add_file(&mut self, path: &Path) {
        let file_name = sanitize(&path.display().to_string());
        match read_devices(path) {
            Ok(devices) => devices
                .iter()
                .for_each(|device| self.add_device(&file_name, device)),
            Err(error) => self.rejected.push(format!("{file_name}: {error:#}")),
        }
    }

    fn add_device(&mut self, file: &str, device: &Value) {
        let is_key = device["credential"].is_object();
        let user = match trimmed_str(&device["username"]) {
            "" => trimmed_str(&device["userIdentity"]["name"]),
            user => user,
        };
        let result = match user {
            "" => Err(anyhow!("it has no username")),
            _ if is_key => {
                convert_security_key(device).and_then(|key| self.user_entry(user).add_key(key))
            }
            _ => convert_totp(device).map(|totp| self.user_entry(user).totp.push(totp)),
        };
        if let Err(reason) = result {
            let kind = if is_key {
                "a security key"
            } else {
                "a TOTP app"
            };
            let owner = match user {
                "" => String::new(),
                user => format!(", {kind} of {}", sanitize(user)),
            };
            self.rejected.push(format!("{file}{owner}: {reason}"));
        }
    }

    fn user_entry(&mut self, name: &str) -> &mut ExportedUser {
        self.users
            .entry(UserKey::new(name))
            .or_insert_with(|| ExportedUser {
                name: name.to_owned(),
                ..ExportedUser::default()
            })
    }
}

impl ExportedUser {
    /// Passkeys send the user handle at each login, so all keys of a user must have the same one.
    fn add_key(&mut self, key: ExportedSecurityKey) -> anyhow::Result<()> {
        let first = self.security_keys.first().unwrap_or(&key);
        if first.handle != key.handle {
            bail!(
                "its userIdentity.id differs from that of the user's first key: the user must \
                 register it again"
            );
        }
        self.security_keys.push(key);
        Ok(())
    }
}

fn trimmed_str(value: &Value) -> &str {
    value.as_str().map(str::trim).unwrap_or_default()
}

fn convert_totp(device: &Value) -> anyhow::Result<ExportedTotp> {
    let secret = trimmed_str(&device["secretKey"]);
    if device["records"].is_string() {
        bail!(
            "it is from a database, where devices can be encrypted: export them from the actuator \
             endpoint webAuthnDevices/export"
        );
    }
    if secret.contains('.') {
        bail!("its secretKey is encrypted: export it from gauthCredentialRepository/export");
    }
    TotpSecret::from_base32(secret).map_err(|error| anyhow!("its secretKey {error}"))?;
    Ok(ExportedTotp {
        name: trimmed_str(&device["name"]).to_owned(),
        since: parse_java_time(&device["registrationDate"]),
        secret: secret.to_owned(),
    })
}

fn convert_security_key(device: &Value) -> anyhow::Result<ExportedSecurityKey> {
    let exported = &device["credential"];
    let handle = URL_SAFE_NO_PAD.decode(trimmed_str(&device["userIdentity"]["id"]));
    let handle = handle
        .ok()
        .filter(|handle| (1..=MAX_USER_HANDLE_BYTES).contains(&handle.len()))
        .context("its userIdentity.id cannot be read")?;
    let credential = json!({
        "id": exported["credentialId"],
        "public_key": exported["publicKeyCose"],
        "sign_count": exported["signatureCount"].as_u64().unwrap_or_default(),
    });
    let credential: WebauthnCredential = serde_json::from_value(credential)
        .context("its credentialId, publicKeyCose or signatureCount cannot be read")?;
    credential.validate()?;
    Ok(ExportedSecurityKey {
        name: trimmed_str(&device["credentialNickname"]).to_owned(),
        since: parse_java_time(&device["registrationTime"]),
        handle: hex::encode(handle),
        credential,
    })
}

/// Returns the JSON files in a directory, or `path` itself if it is not a directory.
fn list_json_files(path: &Path) -> anyhow::Result<Vec<PathBuf>> {
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let folder_name = || path.display().to_string();
    let mut files = Vec::new();
    for entry in std::fs::read_dir(path).with_context(folder_name)? {
        let path = entry.with_context(folder_name)?.path();
        if path
            .extension()
            .is_some_and(|extension| extension.eq_ignore_ascii_case("json"))
        {
            files.push(path);
        }
        if files.len() > MAX_FILES {
            return Err(anyhow!("{} has more than {MAX_FILES} files", folder_name()));
        }
    }
    if files.is_empty() {
        return Err(anyhow!("{} has no JSON file", folder_name()));
    }
    files.sort();
    Ok(files)
}

/// Reads a file with one device, a list of devices, or a whole repository.
fn read_devices(path: &Path) -> anyhow::Result<Vec<Value>> {
    let bytes = castor_util::files::read_whole(path, MAX_FILE_BYTES)?;
    if bytes.starts_with(b"PK") {
        return Err(anyhow!(
            "this is a ZIP file: unpack it, and name the folder"
        ));
    }
    let value = serde_json::from_str::<Value>(&decode(&bytes)?);
    let value = value.context("it is not JSON")?;
    let mut devices = Vec::new();
    collect_devices(value, MAX_DEPTH, &mut devices);
    match devices.len() {
        0 => Err(anyhow!("there is no device in it")),
        _ => Ok(devices),
    }
}

fn collect_devices(value: Value, depth: usize, devices: &mut Vec<Value>) {
    let children: Vec<Value> = match value {
        Value::Array(values) => values,
        Value::Object(fields) if DEVICE_FIELDS.iter().any(|name| fields.contains_key(*name)) => {
            devices.push(Value::Object(fields));
            return;
        }
        // A repository maps user names to their devices.
        Value::Object(users) => users.into_iter().map(|(_, devices)| devices).collect(),
        _ => return,
    };
    if depth > 0 {
        for value in children {
            collect_devices(value, depth - 1, devices);
        }
    }
}

/// Converts a Java date, given as text or as Unix seconds, to Unix milliseconds.
fn parse_java_time(value: &Value) -> Option<u64> {
    if let Some(seconds) = value.as_f64() {
        let since_epoch = Duration::try_from_secs_f64(seconds).ok()?;
        return u64::try_from(since_epoch.as_millis()).ok();
    }
    let text = trimmed_str(value);
    let zoned = text.parse::<Zoned>().map(|zoned| zoned.timestamp());
    let timestamp = zoned.or_else(|_| text.parse::<Timestamp>()).or_else(|_| {
        let civil = text.parse::<DateTime>()?;
        Ok::<_, jiff::Error>(civil.to_zoned(TimeZone::UTC)?.timestamp())
    });
    u64::try_from(timestamp.ok()?.as_millisecond()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn export_from(devices: &[Value]) -> ApereoMfaExport {
        let mut export = ApereoMfaExport::default();
        devices
            .iter()
            .for_each(|device| export.add_device("a.json", device));
        export
    }

    #[test]
    fn devices_are_found_in_every_export_layout() {
        let folder = tempfile::tempdir().unwrap();
        let device = r#"{"@class": "org.apereo.cas.gauth.credential.GoogleAuthenticatorAccount",
            "scratchCodes": ["java.util.ArrayList", [14883628]], "id": 1, "secretKey": "JBSWY3DPEHPK3PXPJBSWY3DP",
            "validationCode": 5, "username": "Jane", "name": "phone", "registrationDate": "2018-06-20T09:47:31.761155Z"}"#;
        for (index, text) in [
            device.to_owned(),
            format!("[{device}]"),
            format!(r#"["java.util.ArrayList", [{device}]]"#),
            format!(r#"{{"jane": [{device}]}}"#),
        ]
        .iter()
        .enumerate()
        {
            std::fs::write(folder.path().join(format!("{index}.json")), text).unwrap();
        }
        let export = ApereoMfaExport::read(&[folder.path().to_owned()]).unwrap();
        assert_eq!(export.rejected, [""; 0]);
        assert!(!export.has_security_keys());
        let users = json!(export.users());
        assert_eq!(
            (export.users().len(), &users[0]["user"]),
            (1, &json!("Jane"))
        );
        assert_eq!(users[0]["apps"].as_array().unwrap().len(), 4);
        assert_eq!(users[0]["apps"][0]["since"], 1_529_488_051_761_u64);
        assert_eq!(users[0].get("keys"), None);
    }

    /// The fixture was not exported from a running server. It was written with webauthn-server-core
    /// 2.1.0 by classes modeled on Apereo's `CredentialRegistration` and `WebAuthnUtils`, using a
    /// throwaway key.
    #[test]
    fn security_key_fields_are_preserved() {
        let device = include_str!("../../../factors/testdata/apereo.json");
        let device: Value = serde_json::from_str(device).unwrap();
        let mut other = device.clone();
        other["userIdentity"]["id"] = json!("AAAA");
        let export = export_from(&[device.clone(), other]);
        assert!(export.has_security_keys());
        assert_eq!(export.rejected.len(), 1, "{:?}", export.rejected);
        let users = json!(export.users());
        let key = &users[0]["keys"][0];
        assert_eq!(users[0]["user"], "casuser");
        assert_eq!(users[0]["keys"].as_array().unwrap().len(), 1);
        assert_eq!(
            (&key["name"], &key["since"]),
            (&json!("Blue key"), &json!(1_796_026_530_123_u64))
        );
        assert_eq!(key["handle"].as_str().unwrap().len(), 64);
        assert_eq!(key["credential"]["sign_count"], 5);
        for (field, value) in [
            ("credentialId", json!("")),
            ("publicKeyCose", json!("pQEC")),
            ("publicKeyCose", Value::Null),
        ] {
            let mut damaged = device.clone();
            damaged["credential"][field] = value;
            assert!(export_from(&[damaged]).users().is_empty(), "{field}");
        }
    }

    #[test]
    fn rejected_devices_are_reported_without_secret() {
        for (device, expected) in [
            (json!({ "secretKey": "JBSWY3DPEHPK3PXP" }), "no username"),
            (
                json!({ "username": "joe", "secretKey": "eyJh.eyJi.c2ln" }),
                "encrypted",
            ),
            (
                json!({ "username": "joe", "secretKey": "JBSWY3DP" }),
                "80 bits",
            ),
            (json!({ "username": "joe" }), "80 bits"),
            (
                json!({ "username": "joe", "records": "eyJh.eyJi.c2ln" }),
                "webAuthnDevices/export",
            ),
            (
                json!({ "username": "joe", "credential": {} }),
                "userIdentity.id",
            ),
        ] {
            let mut export = export_from(&[device]);
            let reason = export.rejected.pop().unwrap();
            assert!(
                reason.contains(expected) && !reason.contains("JBSW"),
                "{reason}"
            );
            assert!(export.users().is_empty());
        }
        let folder = tempfile::tempdir().unwrap();
        let zip = folder.path().join("apps.zip");
        std::fs::write(&zip, b"PK\x03\x04").unwrap();
        assert!(
            read_devices(&zip)
                .unwrap_err()
                .to_string()
                .contains("unpack")
        );
        assert!(list_json_files(folder.path()).is_err());
    }

    #[test]
    fn java_time_formats_are_parsed() {
        for (value, expected_ms) in [
            (json!("1970-01-01T00:00:01Z"), Some(1_000)),
            (json!("1970-01-01T00:00:01Z[UTC]"), Some(1_000)),
            (json!("1970-01-01T00:01Z"), Some(60_000)),
            (json!("1970-01-01T00:01"), Some(60_000)),
            (json!(1.5), Some(1_500)),
            (json!(-1), None),
            (json!(""), None),
            (json!("gestern"), None),
            (Value::Null, None),
        ] {
            assert_eq!(parse_java_time(&value), expected_ms, "{value}");
        }
    }
}
