//! Maps between the URNs of SAML attributes and their friendly names.

/// A pseudonym that is sent as a `NameID` rather than a string.
pub const TARGETED_ID: &str = "eduPersonTargetedID";
/// The identifier that is the same at all SPs.
pub const SUBJECT_ID: &str = "subject-id";
/// The identifier that is different at each SP.
pub const PAIRWISE_ID: &str = "pairwise-id";

/// Attributes whose values end in a scope.
const SCOPED_ATTRIBUTES: [&str; 5] = [
    SUBJECT_ID,
    PAIRWISE_ID,
    "eduPersonPrincipalName",
    "eduPersonScopedAffiliation",
    "eduPersonUniqueId",
];

/// The attributes that `saml.oid_names` renames. Do not extend this list: existing SPs expect all
/// others under their friendly names.
#[rustfmt::skip]
const CORE_ATTRIBUTES: &[(&str, &str)] = &[
    ("uid", "urn:oid:0.9.2342.19200300.100.1.1"),
    ("mail", "urn:oid:0.9.2342.19200300.100.1.3"),
    ("cn", "urn:oid:2.5.4.3"),
    ("sn", "urn:oid:2.5.4.4"),
    ("o", "urn:oid:2.5.4.10"),
    ("ou", "urn:oid:2.5.4.11"),
    ("title", "urn:oid:2.5.4.12"),
    ("telephoneNumber", "urn:oid:2.5.4.20"),
    ("givenName", "urn:oid:2.5.4.42"),
    ("initials", "urn:oid:2.5.4.43"),
    ("employeeNumber", "urn:oid:2.16.840.1.113730.3.1.3"),
    ("employeeType", "urn:oid:2.16.840.1.113730.3.1.4"),
    ("preferredLanguage", "urn:oid:2.16.840.1.113730.3.1.39"),
    ("displayName", "urn:oid:2.16.840.1.113730.3.1.241"),
    ("eduPersonAffiliation", "urn:oid:1.3.6.1.4.1.5923.1.1.1.1"),
    ("eduPersonNickname", "urn:oid:1.3.6.1.4.1.5923.1.1.1.2"),
    ("eduPersonPrimaryAffiliation", "urn:oid:1.3.6.1.4.1.5923.1.1.1.5"),
    ("eduPersonPrincipalName", "urn:oid:1.3.6.1.4.1.5923.1.1.1.6"),
    ("eduPersonEntitlement", "urn:oid:1.3.6.1.4.1.5923.1.1.1.7"),
    ("eduPersonScopedAffiliation", "urn:oid:1.3.6.1.4.1.5923.1.1.1.9"),
    (TARGETED_ID, "urn:oid:1.3.6.1.4.1.5923.1.1.1.10"),
    ("eduPersonAssurance", "urn:oid:1.3.6.1.4.1.5923.1.1.1.11"),
    ("eduPersonUniqueId", "urn:oid:1.3.6.1.4.1.5923.1.1.1.13"),
    ("eduPersonOrcid", "urn:oid:1.3.6.1.4.1.5923.1.1.1.16"),
    ("isMemberOf", "urn:oid:1.3.6.1.4.1.5923.1.5.1.1"),
    ("schacHomeOrganization", "urn:oid:1.3.6.1.4.1.25178.1.2.9"),
];

/// Other attributes that federations have standardized.
#[rustfmt::skip]
const EXTRA_ATTRIBUTES: &[(&str, &str)] = &[
    (SUBJECT_ID, "urn:oasis:names:tc:SAML:attribute:subject-id"),
    (PAIRWISE_ID, "urn:oasis:names:tc:SAML:attribute:pairwise-id"),
    ("c", "urn:oid:2.5.4.6"),
    ("l", "urn:oid:2.5.4.7"),
    ("st", "urn:oid:2.5.4.8"),
    ("street", "urn:oid:2.5.4.9"),
    ("postalAddress", "urn:oid:2.5.4.16"),
    ("postalCode", "urn:oid:2.5.4.17"),
    ("mobile", "urn:oid:0.9.2342.19200300.100.1.41"),
    ("co", "urn:oid:0.9.2342.19200300.100.1.43"),
    ("departmentNumber", "urn:oid:2.16.840.1.113730.3.1.2"),
    ("mailLocalAddress", "urn:oid:2.16.840.1.113730.3.1.13"),
    ("eduPersonOrgDN", "urn:oid:1.3.6.1.4.1.5923.1.1.1.3"),
    ("eduPersonOrgUnitDN", "urn:oid:1.3.6.1.4.1.5923.1.1.1.4"),
    ("eduPersonPrimaryOrgUnitDN", "urn:oid:1.3.6.1.4.1.5923.1.1.1.8"),
    ("eduPersonPrincipalNamePrior", "urn:oid:1.3.6.1.4.1.5923.1.1.1.12"),
    ("eduPersonAnalyticsTag", "urn:oid:1.3.6.1.4.1.5923.1.1.1.17"),
    ("eduPersonDisplayPronouns", "urn:oid:1.3.6.1.4.1.5923.1.1.1.18"),
    ("schacDateOfBirth", "urn:oid:1.3.6.1.4.1.25178.1.2.3"),
    ("schacHomeOrganizationType", "urn:oid:1.3.6.1.4.1.25178.1.2.10"),
    ("schacPersonalUniqueCode", "urn:oid:1.3.6.1.4.1.25178.1.2.14"),
    ("schacPersonalUniqueID", "urn:oid:1.3.6.1.4.1.25178.1.2.15"),
    ("schacUserStatus", "urn:oid:1.3.6.1.4.1.25178.1.2.19"),
    ("norEduPersonNIN", "urn:oid:1.3.6.1.4.1.2428.90.1.5"),
    ("norEduOrgAcronym", "urn:oid:1.3.6.1.4.1.2428.90.1.6"),
    ("norEduPersonLegalName", "urn:oid:1.3.6.1.4.1.2428.90.1.10"),
    ("personalIdentityNumber", "urn:oid:1.2.752.29.4.13"),
];

/// SAML 1 attribute names consist of one of these and the friendly name. Some metadata still uses
/// them.
const SAML1_PREFIXES: [&str; 2] = [
    "urn:mace:dir:attribute-def:",
    "urn:mace:terena.org:attribute-def:",
];

fn find_urn(table: &[(&str, &'static str)], name: &str) -> Option<&'static str> {
    let entry = table
        .iter()
        .find(|(candidate, _)| candidate.eq_ignore_ascii_case(name));
    entry.map(|(_, urn)| *urn)
}

/// Returns the URN of a standard attribute.
pub fn attribute_urn(name: &str) -> Option<&'static str> {
    core_attribute_urn(name).or_else(|| find_urn(EXTRA_ATTRIBUTES, name))
}

/// Returns the URN of an attribute that `saml.oid_names` renames.
pub fn core_attribute_urn(name: &str) -> Option<&'static str> {
    find_urn(CORE_ATTRIBUTES, name)
}

/// Returns the friendly name of a standard attribute.
pub fn friendly_name_for_urn(urn: &str) -> Option<&'static str> {
    let mut entries = CORE_ATTRIBUTES.iter().chain(EXTRA_ATTRIBUTES);
    let entry = entries.find(|(_, candidate)| candidate.eq_ignore_ascii_case(urn));
    entry.map(|(name, _)| *name)
}

/// Converts a URN or a SAML 1 name to the friendly name. Other names are returned unchanged.
pub fn to_friendly_name(name: &str) -> &str {
    let strip = |legacy: &&str| {
        let (prefix, rest) = name.split_at_checked(legacy.len())?;
        prefix.eq_ignore_ascii_case(legacy).then_some(rest)
    };
    let legacy = || SAML1_PREFIXES.iter().find_map(strip);
    friendly_name_for_urn(name).or_else(legacy).unwrap_or(name)
}

/// Returns whether two names refer to the same attribute.
pub fn is_same_attribute(name: &str, other: &str) -> bool {
    to_friendly_name(name).eq_ignore_ascii_case(to_friendly_name(other))
}

/// Returns whether services identify users by this attribute.
pub fn is_identifier(name: &str) -> bool {
    let identifiers = [
        SUBJECT_ID,
        PAIRWISE_ID,
        TARGETED_ID,
        "eduPersonPrincipalName",
        "eduPersonUniqueId",
        "eduPersonOrcid",
        "schacPersonalUniqueCode",
    ];
    identifiers
        .iter()
        .any(|candidate| is_same_attribute(candidate, name))
}

/// Returns whether an attribute's values end in a scope.
pub fn is_scoped(name: &str) -> bool {
    SCOPED_ATTRIBUTES
        .iter()
        .any(|candidate| is_same_attribute(candidate, name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn friendly_names_and_urns_round_trip() {
        for (name, urn) in CORE_ATTRIBUTES.iter().chain(EXTRA_ATTRIBUTES) {
            assert_eq!(friendly_name_for_urn(urn), Some(*name));
            assert_eq!(attribute_urn(&name.to_uppercase()), Some(*urn));
        }
        assert_eq!(
            (attribute_urn("shoeSize"), core_attribute_urn("co")),
            (None, None)
        );
        assert!(is_same_attribute(
            "urn:mace:dir:attribute-def:sn",
            "urn:oid:2.5.4.4"
        ));
        assert!(is_same_attribute(
            "URN:MACE:dir:attribute-def:SN",
            "urn:OID:2.5.4.4"
        ));
    }
}
