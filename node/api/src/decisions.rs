//! Explains why an attribute was released to a SAML SP or withheld. A decision never contains a
//! user's attribute values.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The decision on one attribute.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReleaseDecision {
    /// The attribute name, or `*` for all attributes that depend on the metadata.
    pub attribute: String,
    /// Whether the SP receives the attribute.
    pub released: bool,
    pub rule: ReleaseRule,
    /// The parameter of the rule, such as the category.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub detail: String,
}

/// Declares the rules, each with a machine-readable name and a message, in which `{detail}` stands
/// for [`ReleaseDecision::detail`].
macro_rules! rules {
    ($($Rule:ident = $name:literal: $says:literal,)+) => {
        /// The reason for a decision.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
        pub enum ReleaseRule {
            $(#[doc = $says] #[serde(rename = $name)] $Rule,)+
            /// A rule of a later release.
            #[serde(other, rename = "other")]
            Other,
        }

        impl ReleaseRule {
            /// Every rule of this release.
            pub const ALL: &'static [Self] = &[$(Self::$Rule,)+];

            /// Returns the machine-readable name.
            pub fn name(self) -> &'static str {
                match self { $(Self::$Rule => $name,)+ Self::Other => "other" }
            }

            fn message(self) -> &'static str {
                match self { $(Self::$Rule => $says,)+ Self::Other => "{detail}" }
            }
        }
    };
}

rules! {
    Category = "category": "the SP has the category {detail}",
    Required = "required": "the SP requires it, and has the category {detail}",
    RequiredFrom = "required_from": "the SP requires it, and its registrar is {detail}",
    Requested = "requested": "the SP's metadata requests it",
    Identifier = "identifier": "the SP requests it with subject-id:req {detail}",
    Registrar = "registrar": "the SP's registrar is {detail}",
    EntityAttribute = "entity_attribute": "the SP has the entity attribute {detail}",
    Requester = "requester": "the SP requests it on behalf of {detail}",
    Definition = "definition": "the definition names it",
    ForeignScope = "foreign_scope": "services drop its value with the scope `{detail}`, which is not in saml.scopes",
    NoValue = "no_value": "the user has no such attribute",
    NoSource = "no_source": "it is derived from {detail}, for which the user has no suitable value",
    NoScope = "no_scope": "it needs a scope: set saml.scopes",
    NoSalt = "no_salt": "it needs a salt, and the definition has no persistentIdGenerator",
    Malformed = "malformed": "it must be one value of letters, digits, `=` and `-` with a scope, and is not",
    NoStudentIdentifier = "no_student_identifier": "none of its values is a European Student Identifier",
    NoRequestedValue = "no_requested_value": "the service requests only values that the user does not have",
    Withheld = "withheld": "the policy withholds it",
    Filtered = "filtered": "the attributeFilter of the policy leaves no value",
    Unverified = "unverified": "the SP claims {detail}, but no federation's signature confirms that",
    Stricter = "stricter": "the SP also has the stricter category {detail}",
    CategoryOff = "category_off": "the policy does not cover the category {detail}",
    NotRequestable = "not_requestable": "the SP requires it, but it is not among the policy's `requestable`",
    NotRequired = "not_required": "the SP requests it without isRequired",
    NotGranted = "not_granted": "the SP requests it, but no category or policy releases it",
    NoMetadata = "no_metadata": "the policy needs the SP's metadata, which is not available",
}

impl ReleaseDecision {
    /// Records that an attribute is released.
    pub fn released(attribute: &str, rule: ReleaseRule, detail: &str) -> Self {
        Self {
            attribute: attribute.to_owned(),
            released: true,
            rule,
            detail: detail.to_owned(),
        }
    }

    /// Records that an attribute is withheld.
    pub fn withheld(attribute: &str, rule: ReleaseRule, detail: &str) -> Self {
        Self {
            released: false,
            ..Self::released(attribute, rule, detail)
        }
    }

    /// Returns whether the SP may lack a value that it needs because of this decision.
    pub fn may_affect_service(&self) -> bool {
        match self.rule {
            ReleaseRule::ForeignScope => true,
            ReleaseRule::NotRequired | ReleaseRule::Stricter => false,
            _ => !self.released,
        }
    }
}

impl fmt::Display for ReleaseDecision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let outcome = match (self.rule, self.released) {
            (ReleaseRule::ForeignScope, _) => "warning about",
            (_, true) => "released",
            (_, false) => "held back",
        };
        let reason = self.rule.message().replace("{detail}", &self.detail);
        write!(f, "{outcome} {}: {reason}", self.attribute)
    }
}
