//! Authorization requests, which browsers bring from applications, and the answers that they take back.
//!
//! An answer may only go to an address that the application has registered. So [`read`] tells apart what is wrong: without
//! a good client and address people get a page of ours, and everything else the application gets to know.

use std::fmt;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::parameters::{ParameterLimits, Parameters, resources};
use crate::redirect_uri::URI_MAX;
use crate::{ParameterError, Secret};

/// The parameters that count. All others are ignored, among them `display` and `claims_locales`.
const KNOWN: &ParameterLimits = &[
    ("client_id", CLIENT_ID_MAX),
    ("redirect_uri", URI_MAX),
    ("state", STATE_MAX),
    ("response_mode", 32),
    ("response_type", 64),
    ("scope", 2048),
    ("nonce", 1024),
    ("prompt", 128),
    ("max_age", 16),
    ("login_hint", 512),
    ("ui_locales", 256),
    ("id_token_hint", crate::jws::TOKEN_MAX),
    ("acr_values", 1024),
    ("claims", 4096),
    ("code_challenge", 128),
    ("code_challenge_method", 16),
    ("request", crate::jws::TOKEN_MAX),
    ("request_uri", URI_MAX),
];

/// Longest client id, in bytes.
pub(crate) const CLIENT_ID_MAX: usize = 512;

/// Longest `state`, in bytes. Some applications put a whole address into it.
const STATE_MAX: usize = 4096;

/// Why an application gets no code. The text is for its developers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A parameter is missing, repeated, too long or malformed.
    #[error(transparent)]
    Parameter(#[from] ParameterError),
    /// Implicit and hybrid sign-ins put tokens into addresses.
    #[error("the only supported response_type is code")]
    ResponseType,
    /// A challenge in clear text protects nothing.
    #[error("the only supported code_challenge_method is S256")]
    ChallengeMethod,
    /// The definition demands a challenge, and there is none.
    #[error("this client must send a code_challenge")]
    NoChallenge,
    /// Signed requests.
    #[error("the parameter request is not supported")]
    Request,
    /// To fetch it would be a call to any address.
    #[error("the parameter request_uri is not supported")]
    RequestUri,
    /// The definition does not allow this way to sign in.
    #[error("this client may not ask for a code")]
    UnauthorizedClient,
    /// The definition does not allow a scope.
    #[error("this client may not ask for one of the scopes")]
    Scope,
    /// A `resource` is not among the audiences of the definition (RFC 8707).
    #[error("this client may not ask for one of the resources")]
    Target,
    /// The person or the definition says no.
    #[error("access was denied")]
    AccessDenied,
    /// No page may be shown, and nobody has signed in, or somebody else.
    #[error("login is required, but prompt is none")]
    LoginRequired,
    /// No page may be shown, and the person has not agreed yet.
    #[error("consent is required, but prompt is none")]
    ConsentRequired,
    /// No page may be shown, and another one is needed.
    #[error("user interaction is required, but prompt is none")]
    InteractionRequired,
    /// The essential `acr` is out of reach.
    #[error("the user cannot meet the requested authentication level")]
    UnmetAuthenticationRequirements,
    /// No majority of the cluster can decide.
    #[error("the server is temporarily unavailable")]
    TemporarilyUnavailable,
    /// A mistake of ours.
    #[error("internal server error")]
    Server,
}

impl Error {
    /// The value of `error` in an answer.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self {
            Self::Parameter(_) | Self::ChallengeMethod | Self::NoChallenge => "invalid_request",
            Self::ResponseType => "unsupported_response_type",
            Self::Request => "request_not_supported",
            Self::RequestUri => "request_uri_not_supported",
            Self::UnauthorizedClient => "unauthorized_client",
            Self::Scope => "invalid_scope",
            Self::Target => "invalid_target",
            Self::AccessDenied => "access_denied",
            Self::LoginRequired => "login_required",
            Self::ConsentRequired => "consent_required",
            Self::InteractionRequired => "interaction_required",
            Self::UnmetAuthenticationRequirements => "unmet_authentication_requirements",
            Self::TemporarilyUnavailable => "temporarily_unavailable",
            Self::Server => "server_error",
        }
    }
}

/// Which application asks, and how it wants its answer.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sender {
    /// Names the definition.
    pub client_id: String,
    /// Where the answer goes, once this address is known to be the application's.
    pub redirect_uri: String,
    /// Goes back unchanged.
    pub state: Option<String>,
    /// How the browser carries the answer.
    pub mode: ResponseMode,
}

/// How the browser carries an answer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ResponseMode {
    /// In the query of a redirect.
    #[default]
    Query,
    /// In the fields of a form that sends itself.
    FormPost,
    /// In the fragment of a redirect, which only a script in the browser reads.
    Fragment,
}

/// What an application asks for.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Request {
    /// In the order of the request. With `openid` the application gets an `id_token`.
    pub scopes: Vec<String>,
    /// Goes into the `id_token`, unchanged.
    pub nonce: Option<String>,
    /// Which pages may or must be shown.
    pub prompt: Prompt,
    /// Most seconds since the last password.
    pub max_age: Option<u32>,
    /// The name that the person probably types.
    pub login_hint: Option<String>,
    /// Languages of the pages, the best one first.
    pub ui_locales: Vec<String>,
    /// An earlier `id_token` of the person who should sign in. Not verified yet; an expired one is good enough.
    pub id_token_hint: Option<Secret>,
    /// Wishes, the best one first.
    pub acr_values: Vec<String>,
    /// Single claims.
    pub claims: RequestedClaims,
    /// SHA-256 of a text that the application shows when it redeems the code.
    pub code_challenge: Option<String>,
    /// The APIs for which it wants access tokens.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub resources: Vec<String>,
}

/// Which pages may or must be shown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Prompt {
    /// No page at all.
    pub none: bool,
    /// The password again.
    pub login: bool,
    /// The question whether the application may know.
    pub consent: bool,
    /// Which of several accounts.
    pub select_account: bool,
}

/// What the parameter `claims` asks for.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestedClaims {
    /// Names of claims for the `id_token`.
    pub id_token: Vec<String>,
    /// Names of claims for userinfo.
    pub userinfo: Vec<String>,
    /// One of these must be reached, if there are any.
    pub essential_acr: Vec<String>,
    /// Only this person may sign in.
    pub subject: Option<String>,
}

/// Reads a request from its parameters, wherever they were.
///
/// Check the sender's address before you answer, also before you answer with the inner error.
///
/// # Errors
///
/// The outer error concerns client or address, so nobody but the person may get an answer. The inner one is for the
/// application.
pub fn read<'a>(
    pairs: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> Result<(Sender, Result<Request, Error>), ParameterError> {
    let pairs: Vec<_> = pairs.into_iter().collect();
    let only = |name| {
        let known = KNOWN.iter().copied().filter(|(known, _)| *known == name);
        Parameters::read(pairs.iter().copied(), &known.collect::<Vec<_>>())
    };
    let optional = |name| only(name).ok().and_then(|one| one.get(name));
    let mode = optional("response_mode").and_then(|mode| response_mode(mode).ok());
    let sender = Sender {
        client_id: only("client_id")?.required("client_id")?.to_owned(),
        redirect_uri: only("redirect_uri")?.required("redirect_uri")?.to_owned(),
        state: optional("state").map(str::to_owned),
        mode: mode.unwrap_or_default(),
    };
    Ok((sender, Request::read(&pairs)))
}

fn response_mode(mode: &str) -> Result<ResponseMode, ParameterError> {
    match mode {
        "query" => Ok(ResponseMode::Query),
        "form_post" => Ok(ResponseMode::FormPost),
        "fragment" => Ok(ResponseMode::Fragment),
        _ => Err(ParameterError::Malformed("response_mode")),
    }
}

impl Request {
    fn read(pairs: &[(&str, &str)]) -> Result<Self, Error> {
        let given = Parameters::read(pairs.iter().copied(), KNOWN)?;
        if given.get("request").is_some() {
            return Err(Error::Request);
        }
        if given.get("request_uri").is_some() {
            return Err(Error::RequestUri);
        }
        if given.required("response_type")? != "code" {
            return Err(Error::ResponseType);
        }
        given.get("response_mode").map(response_mode).transpose()?;
        let max_age = given.get("max_age").map(|age| match age.parse::<u64>() {
            Ok(age) => Ok(u32::try_from(age).unwrap_or(u32::MAX)),
            Err(_) => Err(ParameterError::Malformed("max_age")),
        });
        let text = |name| given.get(name).map(str::to_owned);
        Ok(Self {
            scopes: given.words("scope"),
            nonce: text("nonce"),
            prompt: Prompt::read(&given.words("prompt"))?,
            max_age: max_age.transpose()?,
            login_hint: text("login_hint"),
            ui_locales: given.words("ui_locales"),
            id_token_hint: given.get("id_token_hint").map(Secret::from),
            acr_values: given.words("acr_values"),
            claims: given
                .get("claims")
                .map_or(Ok(RequestedClaims::default()), RequestedClaims::read)?,
            code_challenge: challenge(&given)?,
            resources: resources(pairs.iter().copied())?,
        })
    }

    /// Whether the application asks who signs in, and not only for access.
    #[must_use]
    pub fn is_openid(&self) -> bool {
        self.scopes.iter().any(|scope| scope == "openid")
    }
}

/// PKCE (RFC 7636). Without a method the challenge would be the verifier itself.
fn challenge(given: &Parameters<'_>) -> Result<Option<String>, Error> {
    let Some(challenge) = given.get("code_challenge") else {
        return Ok(None);
    };
    if given.get("code_challenge_method") != Some("S256") {
        return Err(Error::ChallengeMethod);
    }
    let is_letter = |b: u8| b.is_ascii_alphanumeric() || b"-_".contains(&b);
    if challenge.len() != 43 || !challenge.bytes().all(is_letter) {
        return Err(ParameterError::Malformed("code_challenge").into());
    }
    Ok(Some(challenge.to_owned()))
}

impl Prompt {
    /// Unknown words are ignored, but none of the others may stand beside `none`.
    fn read(words: &[String]) -> Result<Self, ParameterError> {
        let has = |word: &str| words.iter().any(|other| other == word);
        if has("none") && words.len() > 1 {
            return Err(ParameterError::Malformed("prompt"));
        }
        Ok(Self {
            none: has("none"),
            login: has("login"),
            consent: has("consent"),
            select_account: has("select_account"),
        })
    }
}

impl RequestedClaims {
    fn read(text: &str) -> Result<Self, ParameterError> {
        #[derive(Deserialize)]
        struct Both {
            id_token: Option<Map<String, Value>>,
            userinfo: Option<Map<String, Value>>,
        }
        let malformed = ParameterError::Malformed("claims");
        let both: Both = serde_json::from_str(text).map_err(|_| malformed)?;
        let id_token = both.id_token.unwrap_or_default();
        let userinfo = both.userinfo.unwrap_or_default();
        let acr = id_token.get("acr").filter(|acr| acr["essential"] == true);
        let subjects = [&id_token, &userinfo].map(|claims| claims.get("sub").map(wanted));
        Ok(Self {
            essential_acr: acr.map(wanted).unwrap_or_default(),
            subject: subjects.into_iter().flatten().flatten().next(),
            id_token: id_token.into_iter().map(|(name, _)| name).collect(),
            userinfo: userinfo.into_iter().map(|(name, _)| name).collect(),
        })
    }
}

/// The values that a claim may have: `value` or `values`.
fn wanted(claim: &Value) -> Vec<String> {
    let several = claim["values"].as_array().into_iter().flatten();
    let all = claim["value"]
        .as_str()
        .into_iter()
        .chain(several.filter_map(Value::as_str));
    all.map(str::to_owned).collect()
}

/// What the browser is told to do.
#[derive(Clone, PartialEq, Eq)]
pub enum Answer {
    /// Go to this address, with GET: status 303, because 307 would send a password on.
    Redirect(String),
    /// Send these fields to this address.
    Form(String, Vec<(&'static str, String)>),
}

impl Sender {
    /// The answer with a code or an error. `issuer` is left out only for applications that cannot bear it: it shows them
    /// which provider has answered.
    #[must_use]
    pub fn answer(&self, issuer: Option<&str>, outcome: Result<&Secret, Error>) -> Answer {
        let mut fields = match outcome {
            Ok(code) => vec![("code", code.to_string())],
            Err(error) => vec![
                ("error", error.code().to_owned()),
                ("error_description", error.to_string()),
            ],
        };
        let state = self.state.as_deref().map(|state| ("state", state));
        let others = state
            .into_iter()
            .chain(issuer.map(|issuer| ("iss", issuer)));
        fields.extend(others.map(|(name, value)| (name, value.to_owned())));
        match self.mode {
            ResponseMode::FormPost => Answer::Form(self.redirect_uri.clone(), fields),
            ResponseMode::Fragment => {
                let fragment = add_query("?", &fields).replacen('?', "#", 1);
                Answer::Redirect(format!("{}{fragment}", self.redirect_uri))
            }
            ResponseMode::Query => Answer::Redirect(add_query(&self.redirect_uri, &fields)),
        }
    }
}

/// Adds parameters to an address, which may have a query of its own.
#[must_use]
pub fn add_query(uri: &str, fields: &[(&'static str, String)]) -> String {
    let mut address = uri.to_owned();
    let mut separator = match uri.split_once('?') {
        None => "?",
        Some((_, "")) => "",
        Some(_) => "&",
    };
    for (name, value) in fields {
        address.extend([separator, name, "="]);
        address.extend(utf8_percent_encode(value, RESERVED));
        separator = "&";
    }
    address
}

/// Everything but letters, digits and `-._~`.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

impl fmt::Debug for Sender {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sender")
            .field("client_id", &self.client_id)
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Request")
            .field("scopes", &self.scopes)
            .field("prompt", &self.prompt)
            .finish_non_exhaustive()
    }
}

/// Without its values, one of which is the code.
impl fmt::Debug for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Redirect(_) => "Redirect",
            Self::Form(..) => "Form",
        })
    }
}

#[cfg(test)]
mod tests;
