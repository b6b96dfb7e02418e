//! The parameters of a request: known ones once and of limited size, unknown ones ignored.

/// What is wrong with a parameter. In answers this is `invalid_request`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A parameter that the request needs is not there, or empty.
    #[error("the parameter {0} is missing")]
    Missing(&'static str),
    /// A proxy and the server could use different values.
    #[error("the parameter {0} is given more than once")]
    Repeated(&'static str),
    /// No real client sends so much.
    #[error("the parameter {0} is too long")]
    TooLong(&'static str),
    /// The value has another form than the standard prescribes.
    #[error("the parameter {0} cannot be read")]
    Malformed(&'static str),
}

/// The parameters that a request may have, each with the most bytes of its value.
pub(crate) type ParameterLimits = [(&'static str, usize)];

/// The values of `resource`, the one parameter that may be repeated (RFC 8707).
///
/// # Errors
/// Together they are too long.
pub fn resources<'a>(
    pairs: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> Result<Vec<String>, Error> {
    const BYTES_MAX: usize = 1024;
    let named = pairs
        .into_iter()
        .filter(|(name, value)| *name == "resource" && !value.is_empty());
    let all: std::collections::BTreeSet<&str> = named.map(|(_, value)| value).collect();
    if all.iter().map(|value| value.len()).sum::<usize>() > BYTES_MAX {
        return Err(Error::TooLong("resource"));
    }
    Ok(all.into_iter().map(str::to_owned).collect())
}

/// The known parameters of a request that are not empty. The standard treats an empty value as none.
pub(crate) struct Parameters<'a>(Vec<(&'static str, &'a str)>);

impl<'a> Parameters<'a> {
    pub(crate) fn read(
        pairs: impl IntoIterator<Item = (&'a str, &'a str)>,
        known: &ParameterLimits,
    ) -> Result<Self, Error> {
        let mut found: Vec<(&str, &str)> = Vec::new();
        for (name, value) in pairs {
            let Some((name, bytes_max)) = known.iter().find(|(known, _)| *known == name) else {
                continue;
            };
            if found.iter().any(|(other, _)| other == name) {
                return Err(Error::Repeated(name));
            }
            if value.len() > *bytes_max {
                return Err(Error::TooLong(name));
            }
            found.push((name, value));
        }
        found.retain(|(_, value)| !value.is_empty());
        Ok(Self(found))
    }

    pub(crate) fn get(&self, name: &'static str) -> Option<&'a str> {
        let found = self.0.iter().find(|(known, _)| *known == name);
        found.map(|(_, value)| *value)
    }

    pub(crate) fn required(&self, name: &'static str) -> Result<&'a str, Error> {
        self.get(name).ok_or(Error::Missing(name))
    }

    /// A list of words with spaces between them, each word once.
    pub(crate) fn words(&self, name: &'static str) -> Vec<String> {
        let mut words: Vec<String> = Vec::new();
        for word in self.get(name).unwrap_or_default().split_ascii_whitespace() {
            if !words.iter().any(|other| other == word) {
                words.push(word.to_owned());
            }
        }
        words
    }
}
