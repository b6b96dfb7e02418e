//! Why a request was refused, in a form that the support desk can search.
//!
//! A refusal is an ordinary event with some fields more. The newest refusals are also kept in memory by themselves, so
//! that the many events of a busy node do not replace them.

use castor_api::decisions::Decision;

use super::{Event, line};

/// Longest URL that is kept, in characters.
const URL_CHARS_MAX: usize = 900;
/// Most decisions about attributes that are kept of one response, and the longest text in one.
const DECISIONS_MAX: usize = 80;
const DECISION_CHARS_MAX: usize = 100;

/// Declares the reasons, each with its name in the record and what to tell the support desk.
macro_rules! reasons {
    ($($Reason:ident = $name:literal: $says:literal,)+) => {
        /// Why a request was refused.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[expect(missing_docs, reason = "`says` has a sentence for each")]
        pub enum Reason { $($Reason,)+ }

        impl Reason {
            /// Every reason.
            pub const ALL: &'static [Self] = &[$(Self::$Reason,)+];

            /// The name in the record.
            pub fn name(self) -> &'static str {
                match self { $(Self::$Reason => $name,)+ }
            }

            /// What happened and what to do, in plain English.
            pub fn says(self) -> &'static str {
                match self { $(Self::$Reason => $says,)+ }
            }
        }
    };
}

reasons! {
    WrongPassword = "wrong_password":
        "The password was wrong. Let the person type it again, or set a new one.",
    UnknownUser = "unknown_user":
        "No account has this name. Check the spelling, then look for the account with `castor accounts test NAME`.",
    Missing = "missing_from_users_file":
        "Many people are missing from the users file at once, this one among them, so the file may be incomplete. Repair it, or \
         run `castor config confirm` if they were removed on purpose.",
    OtherOwner = "other_owner":
        "The user name belongs to an account with another id now. The sessions and tokens of the old one do not work.",
    Ambiguous = "ambiguous":
        "Several accounts have this name. Give each a name of its own in the directory.",
    Disabled = "disabled":
        "The account is disabled. Enable it in the directory or the users file.",
    NoPassword = "no_password":
        "The entry of the account has no password to sign in with. Set one in the directory.",
    NotAllowed = "not_allowed":
        "The directory does not let this account sign in. Look for the reason in the account's entry and in the \
         directory's log.",
    PasswordExpired = "password_expired":
        "The password was right but has expired. The person must set a new one.",
    MustChange = "must_change_password":
        "The password was right but must be changed first. The person must set a new one.",
    AccountEnded = "account_ended":
        "The account has ended. Extend it in the directory.",
    Locked = "locked":
        "The directory has locked the account after wrong passwords. Unlock it there, or wait.",
    OutsideHours = "outside_hours":
        "The account cannot be used at this hour. Change its hours in the directory.",
    NotHere = "not_from_here":
        "The account cannot be used from this place. Change that in the directory.",
    WrongFactor = "wrong_second_factor":
        "The code of the app was wrong, old or used before. Let the person type the next one. If it is refused, too, let the \
         phone set its time automatically. If the phone is lost, run `castor factors reset NAME`.",
    PhoneClock = "wrong_phone_clock":
        "The code was right for another time: the clock of the phone is wrong. Let the phone set its time automatically, \
         then the person types the next code.",
    WrongToken = "wrong_token_code":
        "The code of the hardware token was wrong, old or used before. Let the person type the next two codes one after the \
         other, so that Castor learns how the clock of the token goes. If the token is broken, an administrator can give \
         another one.",
    WrongKey = "wrong_security_key":
        "The answer of the security key was wrong, or came too late. Let the person try again with a key that \
         `castor factors show NAME` lists.",
    WrongPasskey = "wrong_passkey":
        "The passkey is unknown or was removed, its owner is gone, or the page was too old or used before. Let the person try again, \
         or sign in with the password. `castor factors show NAME` lists their keys.",
    KeyNotRegistered = "key_not_registered":
        "A new security key or passkey was refused. The details say why.",
    PasswordWanted = "password_wanted":
        "The key does not work without a password, or passkeys.allowed does not mean this person. Let them sign in with the \
         password; on their account page they can let the key work alone.",
    WrongRecovery = "wrong_recovery_code":
        "The recovery code was wrong or used before. Each works once: let the person take the next one. If none is left, run \
         `castor factors pass NAME` for a day without the phone or key, or `castor factors reset NAME` if it is lost.",
    WrongPass = "wrong_pass":
        "The pass of the help desk was mistyped, or has ended. `castor factors show NAME` says until when there is one. For \
         another one, run `castor factors pass NAME`, or `castor factors reset NAME` if the phone or key is lost.",
    FactorThrottled = "too_many_wrong_codes":
        "Too many codes were wrong, so this one was not checked. Wait, or run `castor throttle clear --user NAME`.",
    FactorOff = "codes_off":
        "Codes are switched off for this person after too many wrong ones. Somebody may know the password: make sure who \
         is asking, let the person change it, and run `castor factors pass NAME`. Codes work again once the pass is used.",
    FactorNotNow = "second_factor_not_checked":
        "The code could not be checked just then, and may have been right. Most of `factors.voters` were down, cut off, or had \
         just started. Let the person try again; if it stays, an administrator should run `castor doctor`.",
    DuoDenied = "duo_denied":
        "Duo has not confirmed the person: they declined, or a policy at Duo refuses them. Duo's Admin Panel says why.",
    DuoDown = "duo_down":
        "Duo did not answer. Let the person try again; if it stays, an administrator should run `castor doctor`.",
    DuoBroken = "duo_failed":
        "Duo did not take Castor's request, or its answer did not fit. Let the person try again; if it stays, an \
         administrator should run `castor doctor`.",
    DuoNameless = "duo_no_name":
        "The person lacks the attribute in factors.duo.user_attribute, or its source did not answer. So Duo cannot be asked.",
    DuoMissing = "duo_not_set_up":
        "The application accepts only Duo, which is not set up. An administrator has to fill in [factors.duo] on every \
         node, or choose another factor for the application.",
    NoFactor = "no_second_factor":
        "The application wants a second factor that the person does not have. Let them set one up where \
         factors.setup_networks allows it, or give them a pass with `castor factors reset --force NAME`.",
    FactorWanted = "second_factor_wanted":
        "The application wants a second factor, and the session or program has none. People are asked at the login page.",
    OtherContext = "other_way_of_signing_in":
        "The SAML application demands a second factor, and its definition lets this person off. Change its \
         multifactorPolicy, or the application.",
    UpstreamSilent = "provider_silent":
        "The other provider did not answer. Let the person try again later, or sign in in another way. `castor doctor` says \
         whether the nodes reach it.",
    UpstreamInvalid = "provider_answer_invalid":
        "A message of the other provider does not count; the record says why. An administrator can try the provider with \
         `castor accounts test --upstream PROVIDER`.",
    UpstreamRefused = "provider_refused":
        "The other provider has not signed the person in, or they have cancelled there. Its operators know why.",
    UpstreamLost = "provider_answer_lost":
        "The answer of the other provider belonged to no sign-in of this browser, twice. Let the person allow cookies, and open \
         Castor at the address in http.public_url.",
    UpstreamRules = "provider_rules":
        "The rules in authn.upstream give this person no name; the record says which one. See what the provider sends with \
         `castor accounts test --upstream PROVIDER`.",
    MalformedCredentials = "malformed_credentials":
        "The user name or the password is too long or has impossible characters. Let the person type both again.",
    Throttled = "throttled":
        "Too many sign-ins have failed, so the password was not checked. Wait, or run `castor throttle clear --user \
         NAME`.",
    ForeignForm = "foreign_form":
        "The sign-in form came from another host. Let the proxy pass on `Host`, or set http.public_url.",
    TooManySessions = "too_many_sessions":
        "The person has as many sessions as allowed. End old ones with `castor sessions end --user NAME`.",
    Full = "full":
        "The cluster has as many tickets as it may. Raise tickets.max_sessions if there is memory left.",
    TooLarge = "too_large":
        "The person's attributes are too large for a ticket. Leave long ones out in the source of the attributes.",
    NotNow = "not_now":
        "The node could not decide at that moment. Let the person try again; if it stays, run `castor doctor`.",
    MalformedRequest = "malformed_request":
        "A part of the request is missing, repeated or malformed. Correct the link or the settings of the application.",
    NotRegistered = "not_registered":
        "No service definition covers the application. Look with `castor services find URL`, or `--saml ENTITY-ID`, and add or correct one.",
    Closed = "closed":
        "The application is disabled, has expired, or is closed to such a request. Look at its accessStrategy. If it \
         is missing, `castor services list` says whether its file was refused.",
    AccessRefused = "access_refused":
        "The application does not admit this person. Compare with `castor accounts test NAME --service URL`.",
    UnknownAttribute = "unknown_attribute":
        "An access rule needs an attribute whose values were not all available at login. Let the user log in again; \
         if that does not help, look at the cause in the details.",
    NoUserName = "no_user_name":
        "The person has no value for the attribute that the application takes as user name. Add the value.",
    NotFresh = "not_fresh":
        "The application wants the password for each ticket, and the person came with a session. Let the application \
         send people to the sign-in with `renew`, too.",
    UnknownTicket = "unknown_ticket":
        "This cluster never issued the ticket. Let the application use the same address of Castor for sign-in and \
         validation.",
    ForgottenTicket = "forgotten_ticket":
        "The ticket was issued here, but no node knows it any more, mostly because it ended some seconds before. Find \
         out why the application was slow.",
    ExpiredTicket = "expired_ticket":
        "The ticket was too old. Find out why the application was slow, or let its tickets live longer with \
         serviceTicketExpirationPolicy.",
    UsedTicket = "used_ticket":
        "The ticket was used before, and each works once. The application validated it twice, or the person reloaded \
         its page: let the person open the application anew.",
    SessionEnded = "session_ended":
        "The person's session had ended before the ticket was used. Let the person sign in again.",
    OtherApplication = "other_application":
        "The ticket was issued for another address than the application sent. Let the application send the same \
         `service` at sign-in and at validation.",
    WrongKind = "wrong_kind":
        "The application sent a proxy ticket to an address for service tickets. Let it use /proxyValidate.",
    MayNotProxy = "may_not_proxy":
        "The application may not get tickets for others. Allow it with the proxyPolicy of its definition.",
    CallbackRefused = "callback_refused":
        "The definition does not allow the address to which the proxy-granting ticket should go. Look at its \
         proxyPolicy.",
    CallbackFailed = "callback_failed":
        "The application did not accept its proxy-granting ticket. Check that the nodes reach its callback by https.",
    NoMetadata = "no_metadata":
        "The definition of the SAML application is there, but no usable metadata. `castor saml list` says why.",
    SamlNotSigned = "saml_not_signed":
        "A SAML message of the application must be signed, and has no signature, or one with SHA-1. Let the application \
         sign with SHA-256. One that never signs must not promise it in its metadata, with AuthnRequestsSigned.",
    SamlOtherKey = "saml_other_key":
        "A SAML message was signed with a key that the metadata of the application does not have. Get its current \
         metadata, for example with `castor saml add`, or let it sign with the key of its metadata.",
    SamlOtherAddress = "saml_other_address":
        "The application wants the answer at an address that its metadata does not have. Correct the address in the \
         application, or get its current metadata, for example with `castor saml add`.",
    NotFromApplication = "not_from_application":
        "A SAML message does not fit the metadata of the application: its signature is wrong, or the address for the \
         answer is not listed. The record has the details. Get the current metadata of the application.",
    SamlNotPossible = "saml_not_possible":
        "The SAML application asks for something that it cannot have, so it got an error instead of the person. Change its \
         settings or its definition.",
    MissesAttributes = "application_misses_attributes":
        "The person came from a SAML application that is said to miss attributes. See what it gets with `castor accounts test \
         NAME --saml --service ENTITY-ID`. Then add the value to the account, or release the attribute.",
    MissesMethod = "application_misses_method":
        "The person came from a SAML application that is said to want another way of signing in, mostly a second factor. See \
         what the person has with `castor factors show NAME`.",
    MissesPermission = "application_misses_permission":
        "The person came from a SAML application that is said not to admit them. Its operators decide that, often by \
         affiliation, entitlement or assurance. See what it gets with `castor accounts test NAME --saml --service ENTITY-ID`.",
    FailedAtApplication = "failed_at_application":
        "The person came from a SAML application at which the sign-in is said to have failed. Ask its operators, and let an \
         administrator run `castor saml metadata check`.",
    WrongClient = "wrong_client":
        "The application did not prove who it is, so it got no tokens. Compare client id and secret in its settings with what \
         `castor oidc show CLIENT` prints.",
    SecretThrottled = "too_many_wrong_secrets":
        "Too many wrong secrets of the application came from this address, so this one was not checked. Correct the secret in \
         its settings, and wait for a minute, or run `castor throttle clear --user CLIENT-ID`.",
    GrantNotAllowed = "grant_not_allowed":
        "The application asked for tokens in a way that its definition does not allow. If that is meant, change \
         supportedGrantTypes or scopes.",
    WrongTokenRequest = "wrong_token_request":
        "The application sent something else for a code than at the begin: another redirect URI, or another verifier. Correct its \
         settings, or renew its library.",
    ConsentDeclined = "consent_declined":
        "The person did not allow the application to learn anything. If they change their mind, let them open the application \
         anew.",
    WrongGrant = "wrong_grant":
        "The application showed a code or token that is not good, so it got no tokens. Let the person open the application anew.",
    NoSamlResponse = "no_saml_response":
        "No response could be written. Look at the log of the node; `castor saml list` shows keys and applications.",
    AttributesHeldBack = "attributes_held_back":
        "The person was signed in, but the SAML application may miss attributes. `castor accounts test NAME --saml --service \
         ENTITY-ID` shows what it would get now.",
    AttributesReleased = "attributes_released":
        "The person was signed in, and the SAML application got all that it may expect. If it misses something, ask its \
         operators to request that in its metadata.",
    ErrorPage = "error_page":
        "Castor showed an error page. Let the user open the application again. The log of the node may have more under this reference.",
    UnknownProxy = "unknown_proxy_granting_ticket":
        "The proxy-granting ticket is unknown or its session has ended. Let the person sign in again.",
}

/// Why a request was refused, and what it was about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Why {
    /// The reason.
    pub reason: Reason,
    /// What exactly was wrong, for people who know the application.
    pub detail: Option<String>,
    /// URL of the application, as asked.
    pub application: Option<String>,
    /// The URL for which the ticket was issued, if it is another one.
    pub issued_for: Option<String>,
    /// The masked id of the refused ticket.
    pub ticket: Option<String>,
    /// Age of the ticket when it was refused, in milliseconds.
    pub age_ms: Option<u64>,
    /// Why a SAML application got each attribute, or did not. With these, the request as a whole was served.
    pub decisions: Vec<Decision>,
}

impl Why {
    /// A refusal that concerns no ticket.
    pub fn new(reason: Reason, application: Option<&str>) -> Self {
        Self {
            reason,
            detail: None,
            application: application.map(str::to_owned),
            issued_for: None,
            ticket: None,
            age_ms: None,
            decisions: Vec::new(),
        }
    }

    /// Why a SAML application got these attributes, and no others.
    pub fn of_release(entity_id: &str, decisions: Vec<Decision>) -> Self {
        let reason = match decisions.iter().any(Decision::may_hinder) {
            true => Reason::AttributesHeldBack,
            false => Reason::AttributesReleased,
        };
        Self {
            decisions,
            ..Self::new(reason, Some(entity_id))
        }
    }

    /// The same with what exactly was wrong.
    #[must_use]
    pub fn saying(self, detail: &str) -> Self {
        Self {
            detail: Some(detail.to_owned()),
            ..self
        }
    }

    /// What happened and what to do, in plain English.
    pub fn says(&self) -> String {
        let says = self.reason.says();
        match &self.detail {
            Some(detail) => format!("{says} Details: {detail}"),
            None => says.to_owned(),
        }
    }

    /// Cuts long URLs, and masks the tickets in them.
    fn tidy(&mut self) {
        let urls = [
            &mut self.application,
            &mut self.issued_for,
            &mut self.detail,
        ];
        for url in urls.into_iter().flatten() {
            *url = line::masked(&line::cut(url, URL_CHARS_MAX));
        }
        self.decisions.truncate(DECISIONS_MAX);
        let decisions = self.decisions.iter_mut();
        for text in decisions.flat_map(|one| [&mut one.attribute, &mut one.detail]) {
            *text = line::cut(text, DECISION_CHARS_MAX).into_owned();
        }
    }
}

/// A refusal as it is kept.
#[derive(Debug)]
pub struct RecentRefusal {
    /// When it happened.
    pub when: jiff::Timestamp,
    /// The event in the record.
    pub event: Event,
    /// The short form of the request id.
    pub reference: Option<String>,
    /// Why it was refused.
    pub why: Why,
}

impl RecentRefusal {
    pub(super) fn new(event: &Event, mut why: Why, when: jiff::Timestamp) -> Self {
        why.tidy();
        Self {
            when,
            reference: event.request.as_deref().map(reference),
            event: Event {
                // The other fields have all that a search needs.
                what: String::new(),
                who: event.who.as_deref().map(line::who),
                ..event.clone()
            },
            why,
        }
    }
}

/// The short form of a request id, for pages: eight digits, which can be read out in every language. Not a secret.
pub fn reference(request_id: &str) -> String {
    let hash = blake3::hash(request_id.as_bytes());
    let first = hash.as_bytes().first_chunk().copied().unwrap_or_default();
    let number = u64::from_be_bytes(first) % 100_000_000;
    format!("{:04}-{:04}", number / 10_000, number % 10_000)
}
