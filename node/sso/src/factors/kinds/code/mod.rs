//! Codes: an app shows another one every 30 seconds. Each is accepted once in the whole cluster.

use castor_factors::totp::{self, Checked, Secret};
use minijinja::{Value, context};
use serde::{Deserialize, Serialize};
use zeroize::Zeroize as _;

use super::{
    AccountPage, Add, Answer, Asking, Judged, Kind, Later, NotProved, Seed, Thing, unused,
};
use crate::factors::record::{NotAdded, Record, tidy};
use crate::factors::{Factors, Shown};
use castor_cluster::tickets::{Deciders, UsedOnce};
use castor_config::Config;
use castor_util::clock;
use castor_util::words::hexadecimal;

/// Apps that show codes.
#[derive(Debug)]
pub struct Apps;

/// An app that shows codes.
#[derive(Clone, Serialize, Deserialize)]
pub struct App {
    /// Tells it from the others; for ever the same.
    pub id: String,
    /// What the person calls it.
    pub name: String,
    /// When it was registered, in milliseconds since 1970.
    pub since: u64,
    /// Base32, or [`TOKEN`] with a serial number.
    secret: String,
}

/// How the field `secret` of an app begins that stands for a hardware token; its serial number follows. Base32 has no colon, so
/// no release takes it for a secret.
const TOKEN: &str = "token:";

impl App {
    /// What stands for a hardware token in the record of the person who has it.
    pub(in crate::factors) fn of_token(id: String, serial: &str, since: u64) -> Self {
        Self {
            id,
            name: tidy(&format!("Token {serial}"), "Token"),
            since,
            secret: format!("{TOKEN}{serial}"),
        }
    }

    /// The serial number of the hardware token that this stands for.
    pub fn token(&self) -> Option<&str> {
        self.secret.strip_prefix(TOKEN)
    }

    /// `None` if the secret is damaged.
    fn secret(&self) -> Option<Secret> {
        Secret::read(&self.secret).ok()
    }
}

impl Drop for App {
    fn drop(&mut self) {
        self.secret.zeroize();
    }
}

impl std::fmt::Debug for App {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "App({:?})", self.name)
    }
}

/// An app that another server knew.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KnownApp {
    /// What the person calls it.
    pub name: String,
    /// When it was registered there, in milliseconds since 1970; `None` if that is not known.
    pub since: Option<u64>,
    /// What it shares with the server, in Base32.
    pub secret: String,
}

impl Drop for KnownApp {
    fn drop(&mut self) {
        self.secret.zeroize();
    }
}

impl KnownApp {
    /// Registers it for somebody who comes from there. The error says why that is impossible.
    pub(in crate::factors) fn register(
        &self,
        factors: &Factors,
        record: &mut Record,
    ) -> Result<(), String> {
        let secret = Secret::read(&self.secret).map_err(|error| error.to_string())?;
        let since = self.since.unwrap_or_else(|| factors.tickets.date_now());
        let added = record.add_app(factors.new_app(&self.name, since, &secret));
        added.map(drop).map_err(|error| error.to_string())
    }
}

impl Record {
    /// Whether all codes of the person come from hardware tokens.
    pub fn has_only_tokens(&self) -> bool {
        !self.apps.is_empty() && self.apps.iter().all(|app| app.token().is_some())
    }

    /// Registers an app, and returns its name. One that is there already stays as it is: a form can arrive twice.
    ///
    /// # Errors
    /// [`NotAdded::Full`]
    pub fn add_app(&mut self, mut app: App) -> Result<String, NotAdded> {
        let mut apps = self.apps.iter();
        if let Some(known) = apps.find(|known| known.secret == app.secret) {
            return Ok(known.name.clone());
        }
        if self.apps.len() >= Apps.most() {
            return Err(NotAdded::Full(Apps.most()));
        }
        app.name = unused(&Apps, self, &app.name);
        let name = app.name.clone();
        self.apps.push(app);
        Ok(name)
    }
}

impl Kind for Apps {
    fn is_possible(&self, _: &Config) -> bool {
        true
    }

    fn needs_script(&self) -> bool {
        false
    }

    fn counts_once(&self) -> bool {
        true
    }

    fn most(&self) -> usize {
        10
    }

    fn things<'r>(&self, record: &'r Record) -> Vec<Thing<'r>> {
        let thing = |app: &'r App| Thing {
            id: &app.id,
            name: &app.name,
            since: app.since,
        };
        record.apps.iter().map(thing).collect()
    }

    fn name_of<'r>(&self, record: &'r mut Record, id: &str) -> Option<&'r mut String> {
        let app = record.apps.iter_mut().find(|app| app.id == id)?;
        Some(&mut app.name)
    }

    fn remove(&self, record: &mut Record, id: &str) -> Option<String> {
        let place = record.apps.iter().position(|app| app.id == id)?;
        Some(record.apps.remove(place).name.clone())
    }

    fn account_page(&self) -> AccountPage {
        &[("app.html", include_str!("account.html"))]
    }

    fn pack(&self, seed: &Seed) -> Vec<u8> {
        seed.secret.as_bytes().to_vec()
    }

    fn unpack(&self, packed: &[u8]) -> Option<Seed> {
        let secret = Secret::read(std::str::from_utf8(packed).ok()?).ok()?;
        Some(Seed {
            secret: secret.base32().to_string().into(),
            ..Seed::default()
        })
    }

    fn question(&self, page: &Asking<'_>) -> Option<Value> {
        let are_tokens = page.record.has_only_tokens();
        (!page.record.apps.is_empty()).then(|| context! { are_tokens })
    }

    fn offer(&self, page: &Asking<'_>) -> Option<Value> {
        let secret = Secret::read(&page.seed.secret).ok()?;
        let address = secret.address(&issuer(page), page.person.as_str());
        let picture = totp::picture(&address);
        Some(context! {
            picture => picture.map(|picture| Value::from_safe_string(picture.to_string())),
            secret => &*secret.grouped(),
            address => &*address,
        })
    }

    /// Judges recovery codes and the pass of the help desk, too, which people type in place of a code.
    fn judge<'a>(
        &'a self,
        factors: &'a Factors,
        page: &Asking<'a>,
        answer: Answer<'a>,
    ) -> Later<'a, Judged> {
        let record = page.record;
        Box::pin(factors.check(record, answer.text, answer.event))
    }

    /// The code is used up like every other one.
    fn prove<'a>(
        &'a self,
        factors: &'a Factors,
        page: &Asking<'a>,
        answer: Answer<'a>,
    ) -> Later<'a, Result<Add, NotProved>> {
        let secret = Secret::read(&page.seed.secret);
        Box::pin(async move {
            let secret = secret.map_err(|_| Shown::NotNow)?;
            let app = factors.new_app(answer.name, factors.tickets.date_now(), &secret);
            let alone = std::slice::from_ref(&app);
            match factors
                .check_code(alone, answer.text, answer.event, &Deciders::Voters)
                .await
            {
                Shown::Right => {}
                not_right => return Err(not_right.into()),
            }
            let add = move |record: &mut Record| record.add_app(app.clone());
            Ok(Box::new(add) as Add)
        })
    }
}

/// The name that apps show above the codes. Test and production of one institution have the same title.
fn issuer(page: &Asking<'_>) -> String {
    let config = page.config;
    if let Some(issuer) = &config.factors.issuer {
        return issuer.clone();
    }
    let public = config.http.public_url.as_ref();
    let place = public.and_then(|url| Some(url.url()?.without_scheme()));
    let place = place.or(page.host).unwrap_or_default();
    // Nearly all servers are there.
    totp::issuer(
        &config.web.title,
        place.strip_suffix("/cas").unwrap_or(place),
    )
}

impl Factors {
    /// An app with an id of its own.
    pub fn new_app(&self, name: &str, since: u64, secret: &Secret) -> App {
        App {
            id: hexadecimal(&self.rng.bytes::<16>()),
            name: tidy(name, "App"),
            since,
            secret: secret.base32().to_string(),
        }
    }

    /// Judges the code of one of these apps, and uses it up.
    pub(in crate::factors) async fn check_code(
        &self,
        apps: &[App],
        typed: &str,
        attempt: &str,
        deciders: &Deciders,
    ) -> Shown {
        let now = clock::timestamp(self.tickets.date_now());
        let mut shown = Shown::Wrong;
        for app in apps {
            if let Some(serial) = app.token() {
                match self
                    .check_token((serial, &app.id), typed, attempt, deciders)
                    .await
                {
                    Shown::Wrong => continue,
                    judged => return judged,
                }
            }
            let Some(secret) = app.secret() else { continue };
            match totp::check(&secret, typed, now) {
                Checked::Wrong => {}
                // *Security*: the code of a later moment is not used up yet, and nobody may learn that it was guessed.
                Checked::ClockOff { minutes, .. } if minutes > 0 => {}
                Checked::ClockOff { minutes, .. } => shown = Shown::ClockOff(minutes),
                Checked::Right { step } => {
                    return match self
                        .tickets
                        .use_once(app.id.as_bytes(), step, attempt, deciders)
                        .await
                    {
                        UsedOnce::Won => Shown::Right,
                        UsedOnce::Lost => Shown::Wrong,
                        UsedOnce::Undecided => Shown::NotNow,
                    };
                }
            }
        }
        shown
    }
}
