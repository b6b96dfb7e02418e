//! What goes to a provider and what comes back, whatever its protocol.

use std::fmt::Display;
use std::net::IpAddr;

use castor_user::attributes::Attributes;
use http::HeaderMap;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// Most characters of a provider's words that pages and logs repeat.
const MAX_QUOTED_CHARS: usize = 300;

/// A request for a sign-in, which is kept while the person is away.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct UpstreamRequest {
    /// Names the attempt, and comes back with the answer.
    #[serde(skip)]
    pub state: String,
    /// A random text that never leaves the cluster, but for the exchange of a code.
    pub secret: String,
    /// The date of the request, in milliseconds since 1970.
    #[serde(rename = "began")]
    pub started_at: u64,
    /// The person has to prove anew who they are.
    pub force: bool,
    /// The user wants another account than the one that is logged in there.
    pub other_account: bool,
    /// One of these ways of signing in is wanted.
    pub contexts: Vec<String>,
    /// The member of a federation that the person has chosen.
    pub entity: Option<String>,
}

/// Where a browser goes next.
#[derive(Clone)]
pub struct BrowserMessage {
    /// The address.
    pub url: String,
    /// The fields of the form that it posts there; without any, it is a redirect.
    pub form: Vec<(String, String)>,
}

impl From<String> for BrowserMessage {
    fn from(url: String) -> Self {
        let form = Vec::new();
        Self { url, form }
    }
}

/// What has come to the return address of a provider.
#[derive(Clone, Copy)]
pub struct CallbackMessage<'a> {
    /// The parameters of the query and of the form.
    pub fields: &'a [(&'a str, &'a str)],
    /// The query as it was written, over which a SAML signature goes.
    pub query: &'a str,
    /// Whether it is a form.
    pub is_posted: bool,
    /// The headers, and the address of the connection; `None` for a Unix socket. Only for a request to `/login/NAME`.
    pub connection: Option<(&'a HeaderMap, Option<IpAddr>)>,
}

impl<'a> CallbackMessage<'a> {
    /// The value of a parameter that is there once.
    pub fn single(&self, name: &str) -> Option<&'a str> {
        let mut values = self.fields.iter().filter(|(key, _)| *key == name);
        let first = values.next().filter(|_| values.next().is_none());
        first
            .map(|(_, value)| *value)
            .filter(|value| !value.is_empty())
    }

    /// Whether one of these parameters is there.
    pub fn has_any(&self, names: &[&str]) -> bool {
        self.fields.iter().any(|(key, _)| names.contains(key))
    }
}

/// What a provider has said about a person, for certain.
#[derive(Clone, Default)]
pub struct UpstreamClaims {
    /// The claims or attributes.
    pub attributes: Attributes,
    /// The authentication context, or `acr`.
    pub context: Option<String>,
    /// When the person proved who they are.
    pub authenticated_at: Option<Timestamp>,
    /// The provider can say that it has verified a mail address, and does not.
    pub is_mail_unverified: bool,
    /// What is needed to sign the person out there.
    pub session: RemoteSession,
    /// The names by which the provider can end the session here.
    pub aliases: Vec<String>,
    /// Whom the person can ask there.
    pub support_contact: Option<String>,
    /// Why an optional call, such as userinfo, brought nothing. The claims that are missing are unknown then.
    pub incomplete: Option<String>,
}

/// The claims by which IdPs say whether they have verified the mail address.
pub(crate) const EMAIL_VERIFIED_CLAIMS: [&str; 3] =
    ["email_verified", "xms_edov", "verified_email"];
/// The SAML attribute in which Entra ID sends groups, and the one that replaces it if there are too many.
const ENTRA_GROUPS: &str = "http://schemas.microsoft.com/ws/2008/06/identity/claims/groups";
const ENTRA_GROUPS_LINK: &str = "http://schemas.microsoft.com/claims/groups.link";

impl UpstreamClaims {
    /// Whether the IdP says that it has not verified the mail address. Anybody may have typed it then.
    pub(crate) fn marks_email_unverified(&self) -> bool {
        let mut flags = EMAIL_VERIFIED_CLAIMS
            .iter()
            .flat_map(|name| self.values(name));
        flags.any(|flag| flag.eq_ignore_ascii_case("false") || flag == "0")
    }

    /// Whether the IdP has values of a claim, but sent only a reference to them (OIDC Core, 5.6.2).
    pub(crate) fn withholds(&self, name: &str) -> bool {
        let has = |name: &str| !self.values(name).is_empty();
        let is_referenced = match name {
            "groups" if self.values("hasgroups") == ["true"] => true,
            ENTRA_GROUPS => has(ENTRA_GROUPS_LINK),
            _ => has(&format!("_claim_names.{name}")),
        };
        is_referenced && !has(name)
    }

    /// The values of an attribute with exactly this name.
    pub fn values(&self, name: &str) -> &[String] {
        let found = self.attributes.iter().find(|(key, _)| key == name);
        found.map_or(&[], |(_, values)| values)
    }
}

/// The session of a person at a provider.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RemoteSession {
    /// The entity id of a SAML provider.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub entity: Option<String>,
    /// The NameID: its value, format, and two qualifiers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) name_id: Option<(String, [Option<String>; 3])>,
    /// The `SessionIndex`, or the id token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) hint: Option<String>,
}

/// The wish of a provider that sessions end.
#[derive(Clone, Default)]
pub struct UpstreamLogout {
    /// Those with one of these aliases.
    pub aliases: Vec<String>,
    /// Takes the answer there, if it expects the browser back.
    pub response: Option<BrowserMessage>,
}

/// Why a sign-in has failed, as far as the person can use it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpstreamErrorKind {
    /// The provider does not answer.
    Unreachable,
    /// Its answer does not count, or a setting is wrong.
    Invalid,
    /// It has signed nobody in.
    Refused,
    /// The person has cancelled there.
    Cancelled,
    /// It cannot sign the person in in the way that was asked for. Another attempt need not ask for it.
    ContextUnsupported,
    /// The answer belongs to no open attempt of this browser, or was used before. Another attempt may succeed.
    StateLost,
    /// The person had to prove anew who they are, and has not.
    NotFresh,
    /// The attribute that names the person has no value, or several.
    MissingAttribute,
    /// The rules for this provider keep the person out.
    NotAllowed,
    /// No account has the name.
    NoAccount,
    /// The account may not sign in.
    Disabled,
    /// The name is that of an account.
    NameTaken,
    /// A directory does not answer, or too many sign-ins have begun.
    Unavailable,
}

impl UpstreamErrorKind {
    /// The word in metrics, and in the keys of texts.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Unreachable => "silent",
            Self::Invalid => "invalid",
            Self::Refused | Self::ContextUnsupported => "refused",
            Self::Cancelled => "cancelled",
            Self::StateLost => "lost",
            Self::NotFresh => "not_fresh",
            Self::MissingAttribute => "missing",
            Self::NotAllowed => "not_allowed",
            Self::NoAccount => "no_account",
            Self::Disabled => "disabled",
            Self::NameTaken => "name_taken",
            Self::Unavailable => "not_now",
        }
    }

    /// A failure with this cause. `detail` is for operators, and names nobody.
    pub fn with_detail(self, detail: impl Display) -> UpstreamError {
        UpstreamError {
            kind: self,
            detail: sanitize(&detail.to_string(), 2 * MAX_QUOTED_CHARS),
            display_text: None,
            user: None,
            may_be_timeout: false,
        }
    }
}

/// A sign-in that has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpstreamError {
    /// Why.
    pub kind: UpstreamErrorKind,
    /// What exactly, for operators.
    pub detail: String,
    /// What the page repeats: the words of the provider, or the name of an attribute.
    pub display_text: Option<String>,
    /// The name that came, for the page and the audit log.
    pub user: Option<String>,
    /// The IdP may have refused only because its page was open too long, so one more attempt can succeed.
    pub may_be_timeout: bool,
}

impl UpstreamError {
    pub(crate) fn with_display_text(self, text: &str) -> Self {
        let display_text = Some(sanitize(text, MAX_QUOTED_CHARS)).filter(|text| !text.is_empty());
        Self {
            display_text,
            ..self
        }
    }

    pub(crate) fn with_user(self, user: &str) -> Self {
        let user = Some(sanitize(user, MAX_QUOTED_CHARS));
        Self { user, ..self }
    }
}

/// Somebody else's words in one short line.
fn sanitize(text: &str, max_chars: usize) -> String {
    let text = text.trim().chars().take(max_chars);
    text.map(|c| if c.is_control() { ' ' } else { c }).collect()
}

/// Whether the words of an IdP say that the user has cancelled. The protocols have no code for that.
pub(crate) fn is_cancellation(text: &str) -> bool {
    const KEYWORDS: [&str; 5] = [
        "cancel",
        "user denied",
        "user has denied",
        "user declined",
        "consent denied",
    ];
    let text = text.to_ascii_lowercase().replace('_', " ");
    KEYWORDS.iter().any(|keyword| text.contains(keyword))
}

/// The failure of an answer that does not count.
pub(crate) fn invalid(detail: impl Display) -> UpstreamError {
    UpstreamErrorKind::Invalid.with_detail(detail)
}
