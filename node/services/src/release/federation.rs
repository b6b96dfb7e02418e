//! Castor's own policy for all services of a federation: each gets what its categories stand for, and what it may request.
//!
//! Of the three access categories the strictest counts. All others add up.

use castor_api::decisions::{Decision, Rule};

use super::Merging;
use super::available::Available;
use super::provider::{CATEGORY, Ground, Provider};
use crate::official::{PAIRWISE_ID, SUBJECT_ID, TARGETED_ID, is_same, plain};
use castor_user::attributes::Attributes;

/// The entity attribute with which a service asks for `subject-id` or `pairwise-id`.
const IDENTIFIER_REQUEST: &str = "urn:oasis:names:tc:SAML:profiles:subject-id:req";
/// The attribute that has the European Student Identifier among its values, and what that begins with.
const UNIQUE_CODE: &str = "schacPersonalUniqueCode";
const STUDENT_IDENTIFIER: &str = "urn:schac:personalUniqueCode:int:esi:";

/// What every service may require that may require anything: who somebody is, and where they belong.
const REQUESTABLE: &[&str] = &[
    SUBJECT_ID,
    PAIRWISE_ID,
    TARGETED_ID,
    "eduPersonPrincipalName",
    "eduPersonUniqueId",
    "eduPersonOrcid",
    "mail",
    "displayName",
    "cn",
    "givenName",
    "sn",
    "preferredLanguage",
    "eduPersonAffiliation",
    "eduPersonPrimaryAffiliation",
    "eduPersonScopedAffiliation",
    "eduPersonAssurance",
    "o",
    "c",
    "co",
    "norEduOrgAcronym",
    "schacHomeOrganization",
    "schacHomeOrganizationType",
];

/// An entity category.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Category {
    /// REFEDS Anonymous Access.
    Anonymous,
    /// REFEDS Pseudonymous Access.
    Pseudonymous,
    /// REFEDS Personalized Access.
    Personalized,
    /// REFEDS Research and Scholarship.
    ResearchAndScholarship,
    /// The Data Protection Code of Conduct, in both versions.
    CodeOfConduct,
    /// The European Student Identifier.
    StudentIdentifier,
}

impl Category {
    /// All of them; the access categories come first, the strictest before the others.
    pub const ALL: [Self; 6] = [
        Self::Anonymous,
        Self::Pseudonymous,
        Self::Personalized,
        Self::ResearchAndScholarship,
        Self::CodeOfConduct,
        Self::StudentIdentifier,
    ];

    /// The categories that a word in a definition stands for; none if it is unknown.
    pub fn named(word: &str) -> Vec<Self> {
        let is_meant = |one: &Self| {
            one.name() == word || one.uris().contains(&word) || word == "access" && one.is_access()
        };
        Self::ALL.into_iter().filter(is_meant).collect()
    }

    /// Its word in definitions.
    pub fn name(self) -> &'static str {
        match self {
            Self::Anonymous => "anonymous",
            Self::Pseudonymous => "pseudonymous",
            Self::Personalized => "personalized",
            Self::ResearchAndScholarship => "research-and-scholarship",
            Self::CodeOfConduct => "code-of-conduct",
            Self::StudentIdentifier => "european-student-identifier",
        }
    }

    /// Its values in metadata.
    pub fn uris(self) -> &'static [&'static str] {
        match self {
            Self::Anonymous => &["https://refeds.org/category/anonymous"],
            Self::Pseudonymous => &["https://refeds.org/category/pseudonymous"],
            Self::Personalized => &["https://refeds.org/category/personalized"],
            Self::ResearchAndScholarship => {
                &["http://refeds.org/category/research-and-scholarship"]
            }
            Self::CodeOfConduct => &[
                "https://refeds.org/category/code-of-conduct/v2",
                "http://www.geant.net/uri/dataprotection-code-of-conduct/v1",
            ],
            Self::StudentIdentifier => &["https://myacademicid.org/entity-categories/esi"],
        }
    }

    fn is_access(self) -> bool {
        matches!(
            self,
            Self::Anonymous | Self::Pseudonymous | Self::Personalized
        )
    }

    /// What a service gets without requesting it.
    fn attributes(self) -> &'static [&'static str] {
        match self {
            Self::Anonymous => &["eduPersonScopedAffiliation", "schacHomeOrganization"],
            Self::Pseudonymous => &[
                PAIRWISE_ID,
                "eduPersonScopedAffiliation",
                "schacHomeOrganization",
                "eduPersonAssurance",
            ],
            Self::Personalized => &[
                SUBJECT_ID,
                "displayName",
                "givenName",
                "sn",
                "mail",
                "eduPersonScopedAffiliation",
                "schacHomeOrganization",
                "eduPersonAssurance",
            ],
            Self::ResearchAndScholarship => &[
                "eduPersonPrincipalName",
                "displayName",
                "givenName",
                "sn",
                "mail",
                "eduPersonScopedAffiliation",
            ],
            Self::CodeOfConduct => &[],
            Self::StudentIdentifier => &[UNIQUE_CODE],
        }
    }
}

/// The members of a `FederationAttributeReleasePolicy`.
#[derive(Debug, Clone, Default)]
pub struct Federation {
    /// The categories that it serves.
    pub categories: Vec<Category>,
    /// Registrars whose services get what they require without a category.
    pub requested_from: Vec<String>,
    /// What services may require besides the usual attributes.
    pub requestable: Vec<String>,
    /// What every service gets.
    pub always: Vec<String>,
    /// What no service gets.
    pub withheld: Vec<String>,
    /// The registrars for whose services it releases anything; empty for all.
    pub registrars: Vec<String>,
    /// Whether every service gets the identifier that it asks for with `subject-id:req`.
    pub identifier_for_all: bool,
    /// Whether Research and Scholarship has `eduPersonTargetedID`, even if the service does not request it.
    pub targeted_id: bool,
}

/// Attributes, each with a ground for or against it. One ground in favour is enough.
type Grounds<'a> = Vec<(&'a str, Ground<'a>)>;

impl Federation {
    /// What a service gets of these attributes. Adds a decision for each ground.
    pub(super) fn of(
        &self,
        available: &Available<'_>,
        provider: &Provider<'_>,
        decisions: &mut Vec<Decision>,
    ) -> Attributes {
        let mut chosen = Attributes::new();
        for (name, ground) in self.grounds(provider) {
            let values = match ground.holds {
                true => self.values(available, provider, name, ground),
                false => Err(ground),
            };
            decisions.push(match values {
                Ok(values) => {
                    // One ground may stand for other values than another.
                    Merging::Multivalued.merge(&mut chosen, vec![(name.to_owned(), values)]);
                    Decision::released(name, ground.rule, ground.detail)
                }
                Err(against) => Decision::held_back(name, against.rule, against.detail),
            });
        }
        chosen
    }

    fn values(
        &self,
        available: &Available<'_>,
        provider: &Provider<'_>,
        name: &str,
        ground: Ground<'_>,
    ) -> Result<Vec<String>, Ground<'static>> {
        if self.withheld.iter().any(|one| is_same(one, name)) {
            return Err(Ground::hold_back(Rule::Withheld, ""));
        }
        let mut values = available.get(name).unwrap_or_default().to_vec();
        let mut lack = Rule::NoValue;
        if name == UNIQUE_CODE && ground.rule == Rule::Category && !values.is_empty() {
            values.retain(|value| {
                let begin = value.get(..STUDENT_IDENTIFIER.len());
                begin.is_some_and(|begin| begin.eq_ignore_ascii_case(STUDENT_IDENTIFIER))
            });
            lack = Rule::NoStudentIdentifier;
        }
        if matches!(ground.rule, Rule::Required | Rule::RequiredFrom) && !values.is_empty() {
            provider.retain_requested(&mut values, |one| {
                one.is_required && is_same(&one.name, name)
            });
            lack = Rule::NoRequestedValue;
        }
        match values.is_empty() {
            true => Err(Ground::hold_back(lack, "")),
            false => Ok(values),
        }
    }

    fn grounds<'a>(&'a self, provider: &Provider<'a>) -> Grounds<'a> {
        let mut gate = Ground::DEFINITION;
        if !self.registrars.is_empty() {
            let Some(registrar) = provider.registrar_among(&self.registrars) else {
                return Grounds::new();
            };
            gate = provider.confirmed(Rule::Registrar, registrar);
        }
        let categories = self.categories_of(provider);
        let has = |wanted| {
            let found = categories.iter().find(|(one, _)| *one == wanted);
            found.map(|(_, ground)| *ground)
        };
        let (research, may_require) = (
            has(Category::ResearchAndScholarship),
            self.may_require(provider, has(Category::CodeOfConduct)),
        );
        let mut grounds = Grounds::new();
        grounds.extend(self.always.iter().map(|name| (plain(name), gate)));
        grounds.extend(
            may_require
                .iter()
                .flat_map(|may| self.required(provider, *may)),
        );
        for (category, ground) in &categories {
            grounds.extend(category.attributes().iter().map(|name| (*name, *ground)));
        }
        let mut requested = provider.requested.iter();
        if self.targeted_id || requested.any(|one| is_same(&one.name, TARGETED_ID)) {
            grounds.extend(research.map(|ground| (TARGETED_ID, ground)));
        }
        // Research and Scholarship names the person anyway.
        let for_all = self.identifier_for_all.then_some(gate);
        let may_ask = best([may_require, research, for_all]);
        grounds.extend(self.identifier(provider, may_ask, &grounds));
        if !gate.holds {
            grounds.iter_mut().for_each(|(_, ground)| *ground = gate);
        }
        grounds
    }

    /// The categories that a service claims, and whether each counts.
    fn categories_of(&self, provider: &Provider<'_>) -> Vec<(Category, Ground<'static>)> {
        let claimed = Category::ALL.into_iter().filter(|category| {
            let mut claims = provider.claims(CATEGORY);
            claims.any(|claim| category.uris().contains(&claim))
        });
        let mut strictest = None;
        let judged = claimed.map(|category| {
            // A strict category that is switched off does not open the way for a wider one.
            let has_stricter =
                category.is_access() && *strictest.get_or_insert(category) != category;
            let ground = if !self.categories.contains(&category) {
                Ground::hold_back(Rule::CategoryOff, category.name())
            } else if has_stricter {
                Ground::hold_back(Rule::Stricter, strictest.map_or("", Category::name))
            } else {
                provider.confirmed(Rule::Category, category.name())
            };
            (category, ground)
        });
        judged.collect()
    }

    /// Why a service gets what it requires, or does not although it claims a reason.
    fn may_require<'a>(
        &self,
        provider: &Provider<'a>,
        code_of_conduct: Option<Ground<'a>>,
    ) -> Option<Ground<'a>> {
        let by_category = code_of_conduct.map(|ground| match ground.holds {
            true => Ground::release(Rule::Required, ground.detail),
            false => ground,
        });
        let registrar = provider.registrar_among(&self.requested_from);
        let by_registrar = registrar.map(|one| provider.confirmed(Rule::RequiredFrom, one));
        best([by_category, by_registrar])
    }

    /// *Security*: only `Name` says which attribute is meant. The registrar has checked that one, and not `FriendlyName`.
    fn required<'a>(&self, provider: &Provider<'a>, may: Ground<'a>) -> Grounds<'a> {
        let requested = provider.requested.iter();
        let judged = requested.map(|one| {
            let name = plain(&one.name);
            let more = self.requestable.iter().map(|one| plain(one));
            let mut requestable = REQUESTABLE.iter().copied().chain(more);
            let ground = if !one.is_required {
                Ground::hold_back(Rule::NotRequired, "")
            } else if may.holds && !requestable.any(|one| one.eq_ignore_ascii_case(name)) {
                Ground::hold_back(Rule::NotRequestable, "")
            } else {
                may
            };
            (name, ground)
        });
        judged.collect()
    }

    /// The identifier that a service asks for with `subject-id:req`. For `any` it gets only one.
    fn identifier<'a>(
        &self,
        provider: &Provider<'a>,
        may_ask: Option<Ground<'a>>,
        others: &Grounds<'_>,
    ) -> Option<(&'a str, Ground<'a>)> {
        let is_withheld = |name| self.withheld.iter().any(|one| is_same(one, name));
        let is_granted = |name| {
            let mut others = others.iter();
            !is_withheld(name) && others.any(|(one, ground)| ground.holds && *one == name)
        };
        let wish = provider.claims(IDENTIFIER_REQUEST).next()?;
        let name = match wish.to_ascii_lowercase().as_str() {
            SUBJECT_ID => SUBJECT_ID,
            "any" if is_granted(SUBJECT_ID) => return None,
            PAIRWISE_ID | "any" => PAIRWISE_ID,
            _ => return None,
        };
        let ground = match may_ask {
            Some(may) if may.holds => Ground::release(Rule::Identifier, wish),
            Some(against) => against,
            None => Ground::hold_back(Rule::NotGranted, ""),
        };
        Some((name, ground))
    }

    /// The categories whose services get all that the category stands for.
    pub(super) fn supported(&self) -> impl Iterator<Item = Category> {
        let is_withheld = |name: &&str| self.withheld.iter().any(|one| is_same(one, name));
        let categories = self.categories.iter().copied();
        categories.filter(move |one| !one.attributes().iter().any(is_withheld))
    }

    /// What it releases, in words.
    pub fn says(&self) -> String {
        let categories: Vec<&str> = self.categories.iter().map(|one| one.name()).collect();
        let list =
            |begin: &str, names: String| (!names.is_empty()).then(|| format!("{begin}{names}"));
        let parts = [
            list("", self.always.join(", ")),
            list("by category: ", categories.join(", ")),
            list(
                "the required attributes of services registered by ",
                self.requested_from.join(", "),
            ),
            list("never ", self.withheld.join(", ")),
            list("only to services of ", self.registrars.join(", ")),
        ];
        parts.into_iter().flatten().collect::<Vec<_>>().join("; ")
    }
}

/// The first ground that holds, or else the first. A category that is not served explains least.
fn best<const N: usize>(grounds: [Option<Ground<'_>>; N]) -> Option<Ground<'_>> {
    grounds
        .into_iter()
        .flatten()
        .min_by_key(|one| (!one.holds, one.rule == Rule::CategoryOff))
}
