//! Authorization requests, which browsers bring from applications, and the answers that they take back.
//!
//! An answer may only go to an address that the application has registered. So [`read`] tells apart what is wrong: without
//! a good client and address people get a page of ours, and everything else the application gets to know.

use std::fmt;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::parameters::{ParameterLimits, Parameters, parse_resources};
use crate::redirect_uri::MAX_URI_BYTES;
use crate::{ParameterError, Secret};

/// The parameters that count. All others are ignored, among them `display` and `claims_locales`.
const PARAMETER_LIMITS: &ParameterLimits = &[
    ("client_id", MAX_CLIENT_ID_BYTES),
    ("redirect_uri", MAX_URI_BYTES),
    ("state", MAX_STATE_BYTES),
    ("response_mode", 32),
    ("response_type", 64),
    ("scope", 2048),
    ("nonce", 1024),
    ("prompt", 128),
    ("max_age", 16),
    ("login_hint", 512),
    ("ui_locales", 256),
    ("id_token_hint", crate::jws::MAX_JWT_BYTES),
    ("acr_values", 1024),
    ("claims", 4096),
    ("code_challenge", 128),
    ("code_challenge_method", 16),
    ("request", crate::jws::MAX_JWT_BYTES),
    ("request_uri", MAX_URI_BYTES),
];

/// Longest client id, in bytes.
pub(crate) const MAX_CLIENT_ID_BYTES: usize = 512;

/// Longest `state`, in bytes. Some applications put a whole address into it.
const MAX_STATE_BYTES: usize = 4096;

/// Why an application gets no code. The text is for its developers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AuthorizationError {
    /// A parameter is missing, repeated, too long or malformed.
    #[error(transparent)]
    Parameter(#[from] ParameterError),
    /// Implicit and hybrid sign-ins put tokens into addresses.
    #[error("the only supported response_type is code")]
    UnsupportedResponseType,
    /// A challenge in clear text protects nothing.
    #[error("the only supported code_challenge_method is S256")]
    UnsupportedChallengeMethod,
    /// The definition demands a challenge, and there is none.
    #[error("this client must send a code_challenge")]
    MissingChallenge,
    /// Signed requests.
    #[error("the parameter request is not supported")]
    RequestNotSupported,
    /// To fetch it would be a call to any address.
    #[error("the parameter request_uri is not supported")]
    RequestUriNotSupported,
    /// The definition does not allow this way to sign in.
    #[error("this client may not ask for a code")]
    UnauthorizedClient,
    /// The definition does not allow a scope.
    #[error("this client may not ask for one of the scopes")]
    InvalidScope,
    /// A `resource` is not among the audiences of the definition (RFC 8707).
    #[error("this client may not ask for one of the resources")]
    InvalidTarget,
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

impl AuthorizationError {
    /// The value of `error` in an answer.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self {
            Self::Parameter(_) | Self::UnsupportedChallengeMethod | Self::MissingChallenge => {
                "invalid_request"
            }
            Self::UnsupportedResponseType => "unsupported_response_type",
            Self::RequestNotSupported => "request_not_supported",
            Self::RequestUriNotSupported => "request_uri_not_supported",
            Self::UnauthorizedClient => "unauthorized_client",
            Self::InvalidScope => "invalid_scope",
            Self::InvalidTarget => "invalid_target",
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
pub struct ClientCallback {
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
pub struct AuthorizationRequest {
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
pub fn parse_request<'a>(
    pairs: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> Result<
    (
        ClientCallback,
        Result<AuthorizationRequest, AuthorizationError>,
    ),
    ParameterError,
> {
    let pairs: Vec<_> = pairs.into_iter().collect();
    let parse_one = |name| {
        let limit = PARAMETER_LIMITS
            .iter()
            .copied()
            .filter(|(limit, _)| *limit == name);
        Parameters::parse(pairs.iter().copied(), &limit.collect::<Vec<_>>())
    };
    let optional = |name| parse_one(name).ok().and_then(|params| params.get(name));
    let mode = optional("response_mode").and_then(|mode| parse_response_mode(mode).ok());
    let sender = ClientCallback {
        client_id: parse_one("client_id")?.required("client_id")?.to_owned(),
        redirect_uri: parse_one("redirect_uri")?
            .required("redirect_uri")?
            .to_owned(),
        state: optional("state").map(str::to_owned),
        mode: mode.unwrap_or_default(),
    };
    Ok((sender, AuthorizationRequest::parse(&pairs)))
}

fn parse_response_mode(mode: &str) -> Result<ResponseMode, ParameterError> {
    match mode {
        "query" => Ok(ResponseMode::Query),
        "form_post" => Ok(ResponseMode::FormPost),
        "fragment" => Ok(ResponseMode::Fragment),
        _ => Err(ParameterError::Malformed("response_mode")),
    }
}

impl AuthorizationRequest {
    fn parse(pairs: &[(&str, &str)]) -> Result<Self, AuthorizationError> {
        let params = Parameters::parse(pairs.iter().copied(), PARAMETER_LIMITS)?;
        if params.get("request").is_some() {
            return Err(AuthorizationError::RequestNotSupported);
        }
        if params.get("request_uri").is_some() {
            return Err(AuthorizationError::RequestUriNotSupported);
        }
        if params.required("response_type")? != "code" {
            return Err(AuthorizationError::UnsupportedResponseType);
        }
        params
            .get("response_mode")
            .map(parse_response_mode)
            .transpose()?;
        let max_age = params.get("max_age").map(|age| match age.parse::<u64>() {
            Ok(age) => Ok(u32::try_from(age).unwrap_or(u32::MAX)),
            Err(_) => Err(ParameterError::Malformed("max_age")),
        });
        let owned = |name| params.get(name).map(str::to_owned);
        Ok(Self {
            scopes: params.list("scope"),
            nonce: owned("nonce"),
            prompt: Prompt::parse(&params.list("prompt"))?,
            max_age: max_age.transpose()?,
            login_hint: owned("login_hint"),
            ui_locales: params.list("ui_locales"),
            id_token_hint: params.get("id_token_hint").map(Secret::from),
            acr_values: params.list("acr_values"),
            claims: params
                .get("claims")
                .map_or(Ok(RequestedClaims::default()), RequestedClaims::parse)?,
            code_challenge: parse_code_challenge(&params)?,
            resources: parse_resources(pairs.iter().copied())?,
        })
    }

    /// Whether the application asks who signs in, and not only for access.
    #[must_use]
    pub fn is_openid(&self) -> bool {
        self.scopes.iter().any(|scope| scope == "openid")
    }
}

/// PKCE (RFC 7636). Without a method the challenge would be the verifier itself.
fn parse_code_challenge(params: &Parameters<'_>) -> Result<Option<String>, AuthorizationError> {
    let Some(challenge) = params.get("code_challenge") else {
        return Ok(None);
    };
    if params.get("code_challenge_method") != Some("S256") {
        return Err(AuthorizationError::UnsupportedChallengeMethod);
    }
    let is_base64url = |b: u8| b.is_ascii_alphanumeric() || b"-_".contains(&b);
    if challenge.len() != 43 || !challenge.bytes().all(is_base64url) {
        return Err(ParameterError::Malformed("code_challenge").into());
    }
    Ok(Some(challenge.to_owned()))
}

impl Prompt {
    /// Unknown words are ignored, but none of the others may stand beside `none`.
    fn parse(values: &[String]) -> Result<Self, ParameterError> {
        let has = |value: &str| values.iter().any(|other| other == value);
        if has("none") && values.len() > 1 {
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
    fn parse(text: &str) -> Result<Self, ParameterError> {
        #[derive(Deserialize)]
        struct ClaimsParameter {
            id_token: Option<Map<String, Value>>,
            userinfo: Option<Map<String, Value>>,
        }
        let malformed = ParameterError::Malformed("claims");
        let parsed: ClaimsParameter = serde_json::from_str(text).map_err(|_| malformed)?;
        let id_token = parsed.id_token.unwrap_or_default();
        let userinfo = parsed.userinfo.unwrap_or_default();
        let acr = id_token.get("acr").filter(|acr| acr["essential"] == true);
        let subjects = [&id_token, &userinfo].map(|claims| claims.get("sub").map(requested_values));
        Ok(Self {
            essential_acr: acr.map(requested_values).unwrap_or_default(),
            subject: subjects.into_iter().flatten().flatten().next(),
            id_token: id_token.into_iter().map(|(name, _)| name).collect(),
            userinfo: userinfo.into_iter().map(|(name, _)| name).collect(),
        })
    }
}

/// The values that a claim may have: `value` or `values`.
fn requested_values(claim: &Value) -> Vec<String> {
    let list = claim["values"].as_array().into_iter().flatten();
    let values = claim["value"]
        .as_str()
        .into_iter()
        .chain(list.filter_map(Value::as_str));
    values.map(str::to_owned).collect()
}

/// What the browser is told to do.
#[derive(Clone, PartialEq, Eq)]
pub enum AuthorizationResponse {
    /// Go to this address, with GET: status 303, because 307 would send a password on.
    Redirect(String),
    /// Send these fields to this address.
    Form(String, Vec<(&'static str, String)>),
}

impl ClientCallback {
    /// The answer with a code or an error. `issuer` is left out only for applications that cannot bear it: it shows them
    /// which provider has answered.
    #[must_use]
    pub fn build_response(
        &self,
        issuer: Option<&str>,
        result: Result<&Secret, AuthorizationError>,
    ) -> AuthorizationResponse {
        let mut fields = match result {
            Ok(code) => vec![("code", code.to_string())],
            Err(error) => vec![
                ("error", error.code().to_owned()),
                ("error_description", error.to_string()),
            ],
        };
        let state = self.state.as_deref().map(|state| ("state", state));
        let extra = state
            .into_iter()
            .chain(issuer.map(|issuer| ("iss", issuer)));
        fields.extend(extra.map(|(name, value)| (name, value.to_owned())));
        match self.mode {
            ResponseMode::FormPost => {
                AuthorizationResponse::Form(self.redirect_uri.clone(), fields)
            }
            ResponseMode::Fragment => {
                let fragment = add_query("?", &fields).replacen('?', "#", 1);
                AuthorizationResponse::Redirect(format!("{}{fragment}", self.redirect_uri))
            }
            ResponseMode::Query => {
                AuthorizationResponse::Redirect(add_query(&self.redirect_uri, &fields))
            }
        }
    }
}

/// Adds parameters to an address, which may have a query of its own.
#[must_use]
pub fn add_query(uri: &str, fields: &[(&'static str, String)]) -> String {
    let mut url = uri.to_owned();
    let mut separator = match uri.split_once('?') {
        None => "?",
        Some((_, "")) => "",
        Some(_) => "&",
    };
    for (name, value) in fields {
        url.extend([separator, name, "="]);
        url.extend(utf8_percent_encode(value, RESERVED));
        separator = "&";
    }
    url
}

/// Everything but letters, digits and `-._~`.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

impl fmt::Debug for ClientCallback {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientCallback")
            .field("client_id", &self.client_id)
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for AuthorizationRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AuthorizationRequest")
            .field("scopes", &self.scopes)
            .field("prompt", &self.prompt)
            .finish_non_exhaustive()
    }
}

/// Without its values, one of which is the code.
impl fmt::Debug for AuthorizationResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Redirect(_) => "Redirect",
            Self::Form(..) => "Form",
        })
    }
}

#[cfg(test)]
mod tests;
