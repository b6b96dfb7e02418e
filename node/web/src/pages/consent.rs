//! The consent page and the attribute release notice.

use std::collections::BTreeSet;

use minijinja::context;
use minijinja::value::{Serde, Value};

use super::{ServiceInfo, flow_fields, text_with_service};
use crate::messages::{self, LocalizedMessages};

/// Limits the values that are displayed for one attribute, because a user can be in hundreds of
/// groups.
const MAX_VISIBLE_VALUES: usize = 5;

/// Maps message keys to the attribute names of LDAP, SAML and OpenID Connect, in lower case and
/// without underscores or hyphens.
const ATTRIBUTE_LABELS: [(&str, &[&str]); 44] = [
    (
        "learns_user_name",
        &["sub", "preferredusername", "uid", "samaccountname"],
    ),
    ("learns_pseudonym", &["pseudonym"]),
    (
        "learns_name",
        &["name", "displayname", "cn", "noredupersonlegalname"],
    ),
    ("learns_given_name", &["givenname"]),
    ("learns_family_name", &["familyname", "sn", "surname"]),
    ("learns_nickname", &["nickname", "edupersonnickname"]),
    (
        "learns_email",
        &["email", "mail", "emailaddress", "maillocaladdress"],
    ),
    ("learns_email_verified", &["emailverified"]),
    ("learns_phone", &["phonenumber", "telephonenumber"]),
    ("learns_phone_verified", &["phonenumberverified"]),
    ("learns_address", &["address", "postaladdress"]),
    ("learns_groups", &["groups", "memberof", "ismemberof"]),
    (
        "learns_affiliation",
        &[
            "edupersonaffiliation",
            "edupersonscopedaffiliation",
            "edupersonprimaryaffiliation",
        ],
    ),
    ("learns_birthdate", &["birthdate", "schacdateofbirth"]),
    ("learns_gender", &["gender"]),
    ("learns_language", &["locale", "preferredlanguage"]),
    ("learns_time_zone", &["zoneinfo"]),
    ("learns_picture", &["picture", "jpegphoto"]),
    (
        "learns_principal_name",
        &["edupersonprincipalname", "eppn", "upn", "userprincipalname"],
    ),
    ("learns_identifier", &["nameid"]),
    ("learns_lasting_id", &["subjectid", "edupersonuniqueid"]),
    ("learns_own_id", &["pairwiseid", "edupersontargetedid"]),
    (
        "learns_entitlements",
        &["edupersonentitlement", "entitlements"],
    ),
    ("learns_assurance", &["edupersonassurance"]),
    ("learns_orcid", &["edupersonorcid"]),
    (
        "learns_institution",
        &[
            "o",
            "schachomeorganization",
            "organizationname",
            "noreduorgacronym",
            "edupersonorgdn",
        ],
    ),
    ("learns_institution_kind", &["schachomeorganizationtype"]),
    (
        "learns_department",
        &[
            "ou",
            "department",
            "departmentnumber",
            "edupersonorgunitdn",
            "edupersonprimaryorgunitdn",
        ],
    ),
    ("learns_student_number", &["schacpersonaluniquecode"]),
    ("learns_employee_number", &["employeenumber"]),
    ("learns_employee_type", &["employeetype"]),
    ("learns_title", &["title"]),
    ("learns_initials", &["initials"]),
    ("learns_city", &["l", "locality"]),
    ("learns_region", &["st", "region"]),
    ("learns_street", &["street", "streetaddress"]),
    ("learns_postal_code", &["postalcode"]),
    ("learns_mobile", &["mobile"]),
    ("learns_pronouns", &["edupersondisplaypronouns"]),
    ("learns_earlier_names", &["edupersonprincipalnameprior"]),
    (
        "learns_national_id",
        &[
            "schacpersonaluniqueid",
            "noredupersonnin",
            "personalidentitynumber",
        ],
    ),
    ("learns_status", &["schacuserstatus"]),
    ("learns_statistics", &["edupersonanalyticstag"]),
    ("learns_country", &["c", "co", "schaccountryofresidence"]),
];

/// Returns the message key of an attribute's label, or the name itself if there is none.
pub fn attribute_label_key(name: &str) -> &str {
    // Strip prefixes, as in `urn:mace:dir:attribute-def:mail` or Microsoft's claim URLs.
    let last = name.rsplit([':', '/']).next().unwrap_or(name);
    let normalized = last.replace(['_', '-'], "").to_ascii_lowercase();
    let mut labels = ATTRIBUTE_LABELS.iter();
    let found = labels.find(|(_, names)| names.contains(&normalized.as_str()));
    found.map_or(name, |(key, _)| key)
}

/// The content of the consent page and of the notice.
#[derive(Debug, Clone, Default)]
pub struct ConsentPage {
    /// Value of the hidden field `execution`.
    pub execution: String,
    /// The form action: `login` with the original query.
    pub action: String,
    /// The service that receives the attributes.
    pub service: ServiceInfo,
    /// The scheme and host of the service.
    pub address: String,
    /// The attributes to release, with their values.
    pub attributes: Vec<(String, Vec<String>)>,
    /// Whether the service can read them again while the user is absent.
    pub offline_access: bool,
    /// An alphanumeric digest of the request, which the form sends back.
    pub digest: String,
}

impl ConsentPage {
    /// The name of the hidden field with the digest.
    pub const DIGEST_FIELD: &str = "shown";

    pub(super) fn context(&self, texts: &LocalizedMessages) -> Value {
        context! {
            action => self.action.as_str(),
            service => Value::from(Serde(&self.service)),
            address => self.address.as_str(),
            consent_text => text_with_service(texts, "consent_text", &self.service.name),
            notice_text => text_with_service(texts, "attribute_notice_text", &self.service.name),
            facts => attribute_rows(texts, &self.attributes),
            lasts => self.offline_access,
            flow_fields => Value::from_safe_string(self.allow_fields()),
            refuse_fields => Value::from_safe_string(flow_fields(&self.execution, "refuse")),
        }
    }

    pub(super) fn allow_fields(&self) -> String {
        let (name, digest) = (Self::DIGEST_FIELD, &self.digest);
        debug_assert!(digest.bytes().all(|b| b.is_ascii_alphanumeric()));
        let fields = flow_fields(&self.execution, "proceed");
        format!("{fields}\n<input type=\"hidden\" name=\"{name}\" value=\"{digest}\"/>")
    }
}

/// Returns the template values for a list of attributes.
pub(super) fn attribute_rows(
    texts: &LocalizedMessages,
    attributes: &[(String, Vec<String>)],
) -> Vec<Value> {
    let row = |(name, values): &(String, Vec<String>)| {
        let (first, others) = values.split_at(values.len().min(MAX_VISIBLE_VALUES));
        let first = first
            .iter()
            .map(|value| display_value(texts, value).to_owned());
        context! {
            name => messages::text(texts, attribute_label_key(name)),
            values => first.collect::<Vec<_>>(),
            more => messages::text_with_count(texts, "consent_more", others.len() as u64),
            others => others.join(", "),
        }
    };
    // A service may receive the same attribute under several names.
    let mut seen = BTreeSet::new();
    let distinct = attributes
        .iter()
        .filter(|(name, values)| seen.insert((attribute_label_key(name), values)));
    distinct.map(row).collect()
}

/// Translates boolean values.
fn display_value<'a>(texts: &'a LocalizedMessages, value: &'a str) -> &'a str {
    match value {
        "true" => messages::text(texts, "learns_yes"),
        "false" => messages::text(texts, "learns_no"),
        value => value,
    }
}
