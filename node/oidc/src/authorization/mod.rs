//! Authorization requests and responses.
//!
//! A response may only be sent to a redirect URI that the client has registered. [`parse_request`]
//! therefore distinguishes two kinds of error. If the client id or the redirect URI is invalid, the
//! user gets an error page. All other errors are returned to the client.

use std::fmt;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::parameters::{ParameterLimits, Parameters, parse_resources};
use crate::redirect_uri::MAX_URI_BYTES;
use crate::{ParameterError, Secret};

/// The recognized parameters. All others are ignored, including `display` and `claims_locales`.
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

pub(crate) const MAX_CLIENT_ID_BYTES: usize = 512;

/// Some clients put a whole URL into `state`.
const MAX_STATE_BYTES: usize = 4096;

/// An error response to an authorization request. The message is for the client's developers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AuthorizationError {
    /// A parameter is missing, repeated, too long or malformed.
    #[error(transparent)]
    Parameter(#[from] ParameterError),
    /// The implicit and hybrid flows are not supported, because they put tokens into URLs.
    #[error("the only supported response_type is code")]
    UnsupportedResponseType,
    /// The PKCE method `plain` gives no protection.
    #[error("the only supported code_challenge_method is S256")]
    UnsupportedChallengeMethod,
    /// The service definition requires PKCE, but the request has no challenge.
    #[error("this client must send a code_challenge")]
    MissingChallenge,
    /// The request contains a request object.
    #[error("the parameter request is not supported")]
    RequestNotSupported,
    /// Fetching `request_uri` would let a client make the server call any URL.
    #[error("the parameter request_uri is not supported")]
    RequestUriNotSupported,
    /// The service definition does not allow this grant type.
    #[error("this client may not ask for a code")]
    UnauthorizedClient,
    /// The service definition does not allow one of the scopes.
    #[error("this client may not ask for one of the scopes")]
    InvalidScope,
    /// A `resource` is not among the audiences of the definition (RFC 8707).
    #[error("this client may not ask for one of the resources")]
    InvalidTarget,
    /// The user or the service definition denied access.
    #[error("access was denied")]
    AccessDenied,
    /// `prompt=none`, but no user, or a different user, is logged in.
    #[error("login is required, but prompt is none")]
    LoginRequired,
    /// `prompt=none`, but the user has not consented yet.
    #[error("consent is required, but prompt is none")]
    ConsentRequired,
    /// `prompt=none`, but some other page would have to be shown.
    #[error("user interaction is required, but prompt is none")]
    InteractionRequired,
    /// The user cannot satisfy the essential `acr`.
    #[error("the user cannot meet the requested authentication level")]
    UnmetAuthenticationRequirements,
    /// The cluster has no quorum.
    #[error("the server is temporarily unavailable")]
    TemporarilyUnavailable,
    /// An internal error.
    #[error("internal server error")]
    Server,
}

impl AuthorizationError {
    /// Returns the `error` code of the response.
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

/// The client that sent a request, and where and how to deliver the response.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientCallback {
    /// Identifies the service definition.
    pub client_id: String,
    /// Must be checked against the client's registration before it is used.
    pub redirect_uri: String,
    /// Returned to the client unchanged.
    pub state: Option<String>,
    /// The `response_mode` parameter.
    pub mode: ResponseMode,
}

/// How the browser delivers an authorization response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ResponseMode {
    /// In the query of a redirect.
    #[default]
    Query,
    /// In the fields of an auto-submitting form.
    FormPost,
    /// In the fragment of a redirect, which only a script in the browser reads.
    Fragment,
}

/// The parameters of an authorization request, other than those for delivering the response.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct AuthorizationRequest {
    /// In request order. With `openid`, the client gets an ID token.
    pub scopes: Vec<String>,
    /// Copied into the ID token.
    pub nonce: Option<String>,
    /// Which pages may or must be shown.
    pub prompt: Prompt,
    /// The maximum time since the user last authenticated, in seconds.
    pub max_age: Option<u32>,
    /// The user name that the client expects.
    pub login_hint: Option<String>,
    /// Languages for the pages, in order of preference.
    pub ui_locales: Vec<String>,
    /// An earlier ID token of the expected user. It is not verified yet, and may have expired.
    pub id_token_hint: Option<Secret>,
    /// Voluntary authentication levels, in order of preference.
    pub acr_values: Vec<String>,
    /// Individually requested claims.
    pub claims: RequestedClaims,
    /// The SHA-256 hash of the PKCE verifier that the client presents with the code.
    pub code_challenge: Option<String>,
    /// The APIs for which the client requests access tokens.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub resources: Vec<String>,
}

/// The values of the `prompt` parameter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Prompt {
    /// No page may be shown.
    pub none: bool,
    /// The user must authenticate again.
    pub login: bool,
    /// The user must be asked for consent.
    pub consent: bool,
    /// The user should select an account.
    pub select_account: bool,
}

/// The content of the `claims` parameter.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestedClaims {
    /// Names of claims for the `id_token`.
    pub id_token: Vec<String>,
    /// Names of claims for userinfo.
    pub userinfo: Vec<String>,
    /// Unless this is empty, the login must satisfy one of these levels.
    pub essential_acr: Vec<String>,
    /// The only subject that may log in.
    pub subject: Option<String>,
}

/// Parses an authorization request from query or form parameters.
///
/// The caller must validate the redirect URI before it sends any response, including the inner
/// error.
///
/// # Errors
///
/// The outer error concerns the client id or the redirect URI, and may only be shown to the user.
/// The inner error is for the client.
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
    let callback = ClientCallback {
        client_id: parse_one("client_id")?.required("client_id")?.to_owned(),
        redirect_uri: parse_one("redirect_uri")?
            .required("redirect_uri")?
            .to_owned(),
        state: optional("state").map(str::to_owned),
        mode: mode.unwrap_or_default(),
    };
    Ok((callback, AuthorizationRequest::parse(&pairs)))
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

    /// Returns whether this is an OpenID Connect request rather than plain OAuth 2.
    #[must_use]
    pub fn is_openid(&self) -> bool {
        self.scopes.iter().any(|scope| scope == "openid")
    }
}

/// Parses the PKCE challenge (RFC 7636). The method is required, because it defaults to `plain`.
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
    /// Ignores unknown values. `none` cannot be combined with any other value.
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

/// Returns the `value` and `values` members of a claim request.
fn requested_values(claim: &Value) -> Vec<String> {
    let list = claim["values"].as_array().into_iter().flatten();
    let values = claim["value"]
        .as_str()
        .into_iter()
        .chain(list.filter_map(Value::as_str));
    values.map(str::to_owned).collect()
}

/// An authorization response, which the browser delivers to the client.
#[derive(Clone, PartialEq, Eq)]
pub enum AuthorizationResponse {
    /// A redirect to this URL. Use status 303, because 307 would forward a posted password.
    Redirect(String),
    /// A form that posts these fields to this URL.
    Form(String, Vec<(&'static str, String)>),
}

impl ClientCallback {
    /// Builds a response with a code or an error. `issuer` identifies the responding provider, and
    /// should be omitted only for clients that reject the `iss` parameter.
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

/// Appends parameters to a URI, which may already have a query.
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

/// Omits the values, which include the authorization code.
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
