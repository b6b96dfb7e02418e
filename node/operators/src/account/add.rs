//! Adds apps and security keys.
//!
//! No node keeps what the answer has to fit: the page carries it, sealed for this session. A form that is sent twice registers
//! the same thing, so it does no harm.

use axum::response::Response;
use castor_proto::seal::Purpose;
use castor_proto::seal::aead::SealedValue;
use http::StatusCode;
use minijinja::{Value, context};
use zeroize::Zeroizing;

use super::{SignedInRequest, passkeys};
use castor_factors::webauthn::WebauthnError;
use castor_ops::audit::{Action, Reason, Why};
use castor_services::factors::Factor;
use castor_sso::factors::kinds::{self, Answer, Asking, NotProved, Seed};
use castor_sso::factors::record::{NotAdded, tidy};
use castor_sso::factors::{Factors, Record, Shown};
use castor_sso::mail::What;
use castor_sso::sign_in::sites::ACCOUNT;
use castor_web::pages::ErrorKind;
use castor_web::paths::LOGIN;
use castor_web::{client_ip, form, messages};

/// The end of the place that registers a thing.
pub(super) const CONFIRM: &str = "-confirm";

impl SignedInRequest {
    /// What somebody has who can add a thing from here; the refusal is the answer.
    fn may_add(&self, factor: Factor) -> Result<Record, Box<Response>> {
        let record = self.record()?;
        let context = self.context();
        if !record.is_guarded() && context.has_duo() {
            // *Security*: a first factor that is set up with the password alone would get round Duo.
            if !self.session.tgt.principal.login.has_verified_factor() {
                let (prefix, service) = (context.sso.prefix(), form::encode(ACCOUNT.service));
                let duo = Factor::Duo.id();
                let login = format!("{prefix}{LOGIN}?service={service}&authn_method={duo}");
                return Err(Box::new(context.redirect(&login)));
            }
        } else if !record.is_guarded() && !context.may_set_up() {
            return Err(Box::new(self.refused("", "account_not_here", &[])));
        }
        if record.is_full(factor) {
            return Err(Box::new(self.refused("", "account_full", &[])));
        }
        Ok(record)
    }

    /// Whether the factors under the name of the person are theirs. Whoever has some has shown one to come in.
    async fn is_owner(&self, record: &Record) -> bool {
        record.is_guarded() || self.context().is_owner(&self.session).await
    }

    /// The page that adds a thing, and why the last answer was refused.
    fn offer(
        &self,
        factor: Factor,
        record: &Record,
        seed: &Seed,
        wrong: Option<&NotProved>,
    ) -> Response {
        let (kind, thing) = (kinds::of(factor), factor.names().thing);
        let config = self.site.sso.config.load();
        let host = client_ip::host(&self.head.headers);
        let page = Asking {
            config: &config,
            host: host.as_deref(),
            person: self.person(),
            record,
            seed,
        };
        let Some(offer) = kind.offer(&page) else {
            return self.refused("", &format!("account_{thing}_off"), &[]);
        };
        let (why, minutes) = match wrong {
            None => (None, 0),
            Some(NotProved::Answer(Shown::ClockOff(minutes))) => {
                (Some("clock"), minutes.unsigned_abs())
            }
            Some(NotProved::Answer(Shown::NotNow)) => (Some("not_now"), 0),
            Some(NotProved::Key(WebauthnError::NotVerified)) => (Some("not_verified"), 0),
            Some(NotProved::Key(WebauthnError::UnknownAlgorithm)) => (Some("algorithm"), 0),
            Some(_) => (Some("wrong"), 0),
        };
        let status = match wrong {
            None => StatusCode::OK,
            Some(_) => StatusCode::BAD_REQUEST,
        };
        let own = context! {
            sealed => self.sealed(factor, &kind.pack(seed)),
            name => self.given("name"),
            wrong => why.map(|why| format!("{thing}_{why}")),
            minutes,
        };
        let page: Value = context! { ..own, ..offer };
        self.page_as(status, &format!("{thing}.html"), page)
    }

    /// The name that the user typed for an app or key, or else a word for it in the user's language.
    fn name_of_new(&self, factor: Factor, seed: &Seed) -> String {
        let key = match seed.is_passkey {
            true => "key_passkey_unnamed".to_owned(),
            false => format!("{}_unnamed", factor.names().thing),
        };
        let look = self.site.sso.web.look();
        let texts = look.account_messages.pick(&self.context().languages());
        tidy(self.given("name"), messages::text(texts, &key))
    }

    /// A value for a hidden field. It is sealed for this session, so it proves that its owner could add a thing.
    fn sealed(&self, factor: Factor, value: &[u8]) -> Option<String> {
        let key = self.session.key();
        let mut plain = Zeroizing::new(Vec::with_capacity(key.0.len() + value.len()));
        plain.extend_from_slice(&key.0);
        plain.extend_from_slice(value);
        let sso = &self.site.sso;
        let (ring, nonce) = (sso.replica.keyring(), sso.nonce());
        let context = factor.names().thing.as_bytes();
        let sealed = SealedValue::seal(&ring, Purpose::LoginFlow, context, nonce, &plain);
        Some(sealed.ok()?.to_text())
    }

    /// The value of the field `sealed`; `None` if it is of another session.
    fn opened(&self, factor: Factor) -> Option<Seed> {
        let ring = self.site.sso.replica.keyring();
        let sealed = SealedValue::from_text(self.given("sealed")).ok()?;
        let context = factor.names().thing.as_bytes();
        let plain = sealed
            .open(&ring, Purpose::LoginFlow, context)
            .ok()?
            .plaintext;
        kinds::of(factor).unpack(plain.strip_prefix(&self.session.key().0)?)
    }
}

/// `POST /account/app`, `POST /account/key`: shows what the app needs, or asks the browser for a key.
pub(super) async fn begin(request: SignedInRequest, factor: Factor) -> Response {
    match request.may_add(factor) {
        Ok(record) if !request.is_owner(&record).await => request.context().error(ErrorKind::Busy),
        Ok(record) => {
            let mut seed = Seed::new(&request.site.sso.rng, &record);
            seed.is_passkey = factor == Factor::Key && request.given("passkey") == "true";
            if seed.is_passkey && !request.can_make_passkey() {
                return request.refused("", "account_passkey_off", &[]);
            }
            request.offer(factor, &record, &seed, None)
        }
        Err(refusal) => *refusal,
    }
}

/// `POST /account/app-confirm`, `POST /account/key-confirm`: registers it, if the answer is right.
pub(super) async fn confirm(request: SignedInRequest, factor: Factor) -> Response {
    let (factors, record) = match (request.factors(), request.record()) {
        (Ok(factors), Ok(record)) => (factors, record),
        (Err(refusal), _) | (_, Err(refusal)) => return *refusal,
    };
    let names = factor.names();
    let late = format!("account_{}_late", names.thing);
    if !request.is_owner(&record).await {
        return request.context().error(ErrorKind::Busy);
    }
    let Some(seed) = request.opened(factor) else {
        return request.refused("", &late, &[]);
    };
    let config = request.site.sso.config.load_full();
    let page = Asking {
        config: &config,
        host: None,
        person: request.person(),
        record: &record,
        seed: &seed,
    };
    let name = request.name_of_new(factor, &seed);
    let answer = Answer {
        text: request.given(names.field),
        name: &name,
        event: &request.client.request_id,
    };
    let add = match kinds::of(factor).prove(factors, &page, answer).await {
        Ok(add) => add,
        Err(refusal) => {
            request.audit_key_refusal(&refusal);
            return request.offer(factor, &record, &seed, Some(&refusal));
        }
    };
    let identity = request.site.sso.authn.identify(request.person()).await;
    let add = |record: &mut Record| {
        if !record.is_guarded() {
            record.owner = identity.id().unwrap_or_default().to_owned();
        }
        if seed.is_passkey && !passkeys::bind(record, &identity) {
            return Err(NotAdded::Owner);
        }
        record.begin_in(&request.session.key());
        let name = add(record)?;
        Ok((name, !record.recovery.is_empty()))
    };
    let (name, has_codes) = match factors
        .revise(request.person(), request.person().as_str(), add)
        .await
    {
        Ok(Ok(added)) => added,
        Ok(Err(NotAdded::Full(_))) => return request.refused("", "account_full", &[]),
        Ok(Err(NotAdded::Owner)) => return request.refused("", "account_passkey_owner", &[]),
        Ok(Err(NotAdded::Late)) => return request.refused("", &late, &[]),
        Err(error) => return request.not_saved(&error),
    };
    request.added(factors, (factor, seed.is_passkey), name, has_codes)
}

impl SignedInRequest {
    fn audit_key_refusal(&self, refusal: &NotProved) {
        if let NotProved::Key(error) = refusal {
            let why = Why::new(Reason::KeyNotRegistered, None).saying(&error.to_string());
            self.context().audit_refusal(
                Action::SecondFactorFailed,
                Some(self.person().as_str()),
                format!("a new key: {error}"),
                why,
            );
        }
    }

    /// Records a new thing, and tells its owner.
    fn added(
        &self,
        factors: &Factors,
        (factor, is_passkey): (Factor, bool),
        name: String,
        has_codes: bool,
    ) -> Response {
        let (names, context) = (factor.names(), self.context());
        let (thing, recorded, mail) = match is_passkey {
            true => ("passkey", "a passkey", What::Passkey),
            false => (names.thing, names.recorded, What::Added(factor)),
        };
        context.audit(
            Action::SecondFactorRegistered,
            Some(self.person().as_str()),
            format!("{recorded}: {name}"),
        );
        self.tell(mail, self.given("sealed"));
        context.bind(factors, &self.session.tgt.principal);
        let said = match (has_codes, is_passkey) {
            (true, _) => format!("account_{thing}_added"),
            (false, true) => "account_passkey_added_without_codes".to_owned(),
            (false, false) => "account_added_without_codes".to_owned(),
        };
        self.done("", &said, &[("name", name)])
    }
}
