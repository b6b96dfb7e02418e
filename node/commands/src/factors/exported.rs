//! Reads the second factors that Apereo CAS has exported: a file for each device, or the file of a whole store.
//!
//! Promises: whatever cannot be taken is named, without its secret. Does not: change anything.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use castor_factors::totp::Secret;
use castor_factors::webauthn::Credential;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use jiff::{Timestamp, Zoned};
use serde_json::{Value, json};

use crate::table::harmless;
use castor_user::UserKey;
use castor_util::text::decode;
use castor_util::words::hexadecimal;

/// Largest file that is read. One of a whole repository has less than a kilobyte for each device.
const FILE_MAX: u64 = 64 << 20;
/// Most files of a folder.
const FILES_MAX: usize = 200_000;
/// Most lists within lists: Java writes the type of a list around it.
const DEPTH_MAX: usize = 4;
/// Longest name that a key has for a person, in bytes (WebAuthn Level 3, section 5.4.3).
const HANDLE_MAX: usize = 64;
/// Members of which every device has one.
const OF_DEVICES: [&str; 3] = ["username", "secretKey", "credential"];

/// What the files have.
#[derive(Default)]
pub(super) struct Exported {
    /// The factors of each person, by their name in one spelling.
    people: BTreeMap<UserKey, Person>,
    /// What cannot be taken, and why.
    pub(super) refused: Vec<String>,
}

#[derive(Default)]
struct Person {
    name: String,
    apps: Vec<Value>,
    keys: Vec<Value>,
}

impl Exported {
    /// Reads files, and all JSON files of folders.
    ///
    /// # Errors
    /// A folder cannot be read, or has no such file.
    pub(super) fn read(paths: &[PathBuf]) -> anyhow::Result<Self> {
        let mut found = Self::default();
        for path in paths {
            for file in files(path)? {
                found.add(&file);
            }
        }
        Ok(found)
    }

    /// Whether there are security keys.
    pub(super) fn has_keys(&self) -> bool {
        self.people.values().any(|person| !person.keys.is_empty())
    }

    /// The people, as a node takes them.
    pub(super) fn people(&self) -> Vec<Value> {
        let as_json = |person: &Person| {
            let mut value = json!({ "user": person.name, "apps": person.apps });
            // A node of an earlier release knows no keys.
            if !person.keys.is_empty() {
                value["keys"] = json!(person.keys);
            }
            value
        };
        self.people.values().map(as_json).collect()
    }

    fn add(&mut self, path: &Path) {
        let shown = harmless(&path.display().to_string());
        match devices(path) {
            Ok(devices) => devices
                .iter()
                .for_each(|device| self.add_device(&shown, device)),
            Err(error) => self.refused.push(format!("{shown}: {error:#}")),
        }
    }

    fn add_device(&mut self, file: &str, device: &Value) {
        let is_key = device["credential"].is_object();
        let user = match text(&device["username"]) {
            "" => text(&device["userIdentity"]["name"]),
            user => user,
        };
        let read = match user {
            "" => Err("it has no username".to_owned()),
            _ if is_key => key(device),
            _ => app(device),
        };
        let taken = read.and_then(|factor| {
            let person = self
                .people
                .entry(UserKey::of(user))
                .or_insert_with(|| Person {
                    name: user.to_owned(),
                    ..Person::default()
                });
            if is_key {
                return person.add_key(factor);
            }
            person.apps.push(factor);
            Ok(())
        });
        if let Err(why) = taken {
            let what = if is_key {
                "a security key"
            } else {
                "a TOTP app"
            };
            let of = match user {
                "" => String::new(),
                user => format!(", {what} of {}", harmless(user)),
            };
            self.refused.push(format!("{file}{of}: {why}"));
        }
    }
}

impl Person {
    /// Passkeys say at each sign-in what they call the person, and all have to say the same.
    fn add_key(&mut self, key: Value) -> Result<(), String> {
        let first = self.keys.first().unwrap_or(&key);
        if first["handle"] != key["handle"] {
            return Err(
                "its userIdentity.id differs from that of the user's first key: the user must \
                 register it again"
                    .to_owned(),
            );
        }
        self.keys.push(key);
        Ok(())
    }
}

fn text(value: &Value) -> &str {
    value.as_str().map(str::trim).unwrap_or_default()
}

/// An app as a node takes it.
fn app(device: &Value) -> Result<Value, String> {
    let secret = text(&device["secretKey"]);
    if device["records"].is_string() {
        return Err(
            "it is from a database, where devices can be encrypted: export them from the actuator \
             endpoint webAuthnDevices/export"
                .to_owned(),
        );
    }
    if secret.contains('.') {
        return Err(
            "its secretKey is encrypted: export it from gauthCredentialRepository/export"
                .to_owned(),
        );
    }
    Secret::read(secret).map_err(|error| format!("its secretKey {error}"))?;
    let since = moment(&device["registrationDate"]);
    Ok(json!({ "name": text(&device["name"]), "since": since, "secret": secret }))
}

/// A security key as a node takes it.
fn key(device: &Value) -> Result<Value, String> {
    let known = &device["credential"];
    let handle = URL_SAFE_NO_PAD.decode(text(&device["userIdentity"]["id"]));
    let handle = handle
        .ok()
        .filter(|handle| (1..=HANDLE_MAX).contains(&handle.len()))
        .ok_or("its userIdentity.id cannot be read")?;
    let credential = json!({
        "id": known["credentialId"],
        "public_key": known["publicKeyCose"],
        "sign_count": known["signatureCount"].as_u64().unwrap_or_default(),
    });
    let credential: Credential = serde_json::from_value(credential)
        .map_err(|_| "its credentialId, publicKeyCose or signatureCount cannot be read")?;
    credential.check().map_err(|error| error.to_string())?;
    Ok(json!({
        "name": text(&device["credentialNickname"]),
        "since": moment(&device["registrationTime"]),
        "handle": hexadecimal(&handle),
        "credential": credential,
    }))
}

/// The JSON files that were named.
fn files(path: &Path) -> anyhow::Result<Vec<PathBuf>> {
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let shown = || path.display().to_string();
    let mut files = Vec::new();
    for entry in std::fs::read_dir(path).with_context(shown)? {
        let path = entry.with_context(shown)?.path();
        if path
            .extension()
            .is_some_and(|end| end.eq_ignore_ascii_case("json"))
        {
            files.push(path);
        }
        if files.len() > FILES_MAX {
            return Err(anyhow!("{} has more than {FILES_MAX} files", shown()));
        }
    }
    if files.is_empty() {
        return Err(anyhow!("{} has no JSON file", shown()));
    }
    files.sort();
    Ok(files)
}

/// The devices in a file: one, a list, or those of a store.
fn devices(path: &Path) -> anyhow::Result<Vec<Value>> {
    let bytes = castor_util::files::read_whole(path, FILE_MAX)?;
    if bytes.starts_with(b"PK") {
        return Err(anyhow!(
            "this is a ZIP file: unpack it, and name the folder"
        ));
    }
    let value = serde_json::from_str::<Value>(&decode(&bytes)?);
    let value = value.context("it is not JSON")?;
    let mut devices = Vec::new();
    collect(value, DEPTH_MAX, &mut devices);
    match devices.len() {
        0 => Err(anyhow!("there is no device in it")),
        _ => Ok(devices),
    }
}

fn collect(value: Value, depth: usize, devices: &mut Vec<Value>) {
    let inside: Vec<Value> = match value {
        Value::Array(values) => values,
        Value::Object(members) if OF_DEVICES.iter().any(|name| members.contains_key(*name)) => {
            devices.push(Value::Object(members));
            return;
        }
        // A store has the devices of each person below the name.
        Value::Object(people) => people.into_iter().map(|(_, devices)| devices).collect(),
        _ => return,
    };
    if depth > 0 {
        for value in inside {
            collect(value, depth - 1, devices);
        }
    }
}

/// A date as Java writes it, as text or in seconds since 1970, in milliseconds since then.
fn moment(value: &Value) -> Option<u64> {
    if let Some(seconds) = value.as_f64() {
        let since = Duration::try_from_secs_f64(seconds).ok()?;
        return u64::try_from(since.as_millis()).ok();
    }
    let text = text(value);
    let zoned = text.parse::<Zoned>().map(|zoned| zoned.timestamp());
    let moment = zoned.or_else(|_| text.parse::<Timestamp>()).or_else(|_| {
        let civil = text.parse::<DateTime>()?;
        Ok::<_, jiff::Error>(civil.to_zoned(TimeZone::UTC)?.timestamp())
    });
    u64::try_from(moment.ok()?.as_millisecond()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn taken(devices: &[Value]) -> Exported {
        let mut found = Exported::default();
        devices
            .iter()
            .for_each(|device| found.add_device("a.json", device));
        found
    }

    #[test]
    fn devices_are_found_in_every_form_of_export() {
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
        let found = Exported::read(&[folder.path().to_owned()]).unwrap();
        assert_eq!(found.refused, [""; 0]);
        assert!(!found.has_keys());
        let people = found.people();
        assert_eq!((people.len(), &people[0]["user"]), (1, &json!("Jane")));
        assert_eq!(people[0]["apps"].as_array().unwrap().len(), 4);
        assert_eq!(people[0]["apps"][0]["since"], 1_529_488_051_761_u64);
        assert_eq!(people[0].get("keys"), None);
    }

    /// The file was written with webauthn-server-core 2.1.0 by classes rebuilt after the sources of Apereo CAS
    /// (`CredentialRegistration`, `WebAuthnUtils`), not by a running server. Its key was made for it.
    #[test]
    fn a_security_key_keeps_what_it_needs() {
        let device = include_str!("../../../factors/testdata/apereo.json");
        let device: Value = serde_json::from_str(device).unwrap();
        let mut other = device.clone();
        other["userIdentity"]["id"] = json!("AAAA");
        let found = taken(&[device.clone(), other]);
        assert!(found.has_keys());
        assert_eq!(found.refused.len(), 1, "{:?}", found.refused);
        let people = found.people();
        let key = &people[0]["keys"][0];
        assert_eq!(people[0]["user"], "casuser");
        assert_eq!(people[0]["keys"].as_array().unwrap().len(), 1);
        assert_eq!(
            (&key["name"], &key["since"]),
            (&json!("Blue key"), &json!(1_796_026_530_123_u64))
        );
        assert_eq!(key["handle"].as_str().unwrap().len(), 64);
        assert_eq!(key["credential"]["sign_count"], 5);
        for (member, value) in [
            ("credentialId", json!("")),
            ("publicKeyCose", json!("pQEC")),
            ("publicKeyCose", Value::Null),
        ] {
            let mut damaged = device.clone();
            damaged["credential"][member] = value;
            assert!(taken(&[damaged]).people().is_empty(), "{member}");
        }
    }

    #[test]
    fn what_cannot_be_taken_is_named_without_its_secret() {
        for (device, part) in [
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
            let mut found = taken(&[device]);
            let why = found.refused.pop().unwrap();
            assert!(why.contains(part) && !why.contains("JBSW"), "{why}");
            assert!(found.people().is_empty());
        }
        let folder = tempfile::tempdir().unwrap();
        let zip = folder.path().join("apps.zip");
        std::fs::write(&zip, b"PK\x03\x04").unwrap();
        assert!(devices(&zip).unwrap_err().to_string().contains("unpack"));
        assert!(files(folder.path()).is_err());
    }

    #[test]
    fn dates_are_read_as_java_writes_them() {
        for (value, moment_ms) in [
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
            assert_eq!(moment(&value), moment_ms, "{value}");
        }
    }
}
