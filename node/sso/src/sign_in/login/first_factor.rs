//! Sets up the first second factor of somebody, at the sign-in that needs it.
//!
//! Until a right code proves that the phone has the secret, nothing is stored. The secret follows from a cookie, so a page that
//! is opened again shows the same one, and the phone collects no dead entries.

use castor_factors::recovery::{CODE_BYTES, CODES, Code};
use castor_factors::totp::Secret;
use castor_proto::seal::Purpose;
use zeroize::Zeroizing;

use super::attempt::Half;
use crate::factors::kinds::Add;
use crate::factors::{Factors, Record, Shown};
use crate::mail::What;
use crate::sign_in::request::RequestContext;
use castor_ops::audit::Action;
use castor_services::factors::Factor;
use castor_user::UserName;

impl RequestContext<'_> {
    /// A secret and recovery codes for somebody who has no factor yet. `browser` is the value of the cookie.
    pub(super) fn new_setup(
        &self,
        browser: &str,
        user: &UserName,
        record: &Record,
    ) -> (String, Vec<String>) {
        let ring = self.sso.tickets.keyring();
        // *Security*: another pass of the help desk leads to another secret, because the phone with the last one may be lost.
        let pass = serde_json::to_vec(&record.pass).unwrap_or_default();

        let mut hasher = blake3::Hasher::new_derive_key("castor 2026 first second factor v1");
        hasher.update(ring.current().subkey(Purpose::LoginFlow));
        for part in [browser.as_bytes(), user.as_str().as_bytes(), &pass] {
            hasher.update(&part.len().to_be_bytes()).update(part);
        }
        let mut random = hasher.finalize_xof();
        let mut secret = Zeroizing::new([0; 20]);
        let mut codes = Zeroizing::new([0; CODES * CODE_BYTES]);
        random.fill(&mut *secret);
        random.fill(&mut *codes);
        let codes = Code::set(&codes);
        let codes = codes.iter().map(|code| code.text().to_string());
        (Secret::new(&secret).base32().to_string(), codes.collect())
    }

    /// Registers the first factor of a person, with its recovery codes.
    pub(super) async fn register(
        &self,
        factors: &Factors,
        half: &Half,
        recovery: &[String],
        (factor, add): (Factor, Add),
    ) -> Shown {
        let who = &half.user.name;
        let codes: Vec<Code> = recovery
            .iter()
            .filter_map(|code| Code::read(code))
            .collect();
        let key = factors.recovery_key(who);
        let hashes: Vec<_> = codes.iter().map(|code| code.hash(&key)).collect();
        let identity = self.identify(&half.user).await;
        let change = |record: &mut Record| {
            // The last attempt may have been stored although it could not say so.
            let is_done = !hashes.is_empty() && record.recovery == hashes;
            // Somebody else with the password may have been faster, or the help desk has given another pass.
            let is_first = record.factors().is_empty() && record.pass == half.pass;
            let is_added = is_first && add(record).is_ok();
            if is_added {
                record.pass = None;
                record.recovery.clone_from(&hashes);
                record.codes_for = None;
                record.owner = identity.id().unwrap_or_default().to_owned();
            }
            is_added || is_done
        };
        match factors.change(who, who.as_str(), change).await {
            Ok(true) => {
                let what = factor.names().recorded;
                self.audit(Action::SecondFactorRegistered, Some(who.as_str()), what);
                let person = (who, &*half.user.attributes);
                self.tell(person, What::Added(factor), &self.client.request_id);
                Shown::Right
            }
            Ok(false) => Shown::Wrong,
            Err(error) => {
                tracing::warn!(%error, "a second factor could not be registered");
                Shown::NotNow
            }
        }
    }
}
