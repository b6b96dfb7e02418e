//! Request parameters. A recognized parameter may occur once and has a size limit. All others are
//! ignored.

/// An invalid parameter, which is reported to the client as `invalid_request`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParameterError {
    /// A required parameter is absent or empty.
    #[error("the parameter {0} is missing")]
    Missing(&'static str),
    /// The parameter occurs more than once, so a proxy and the server could use different values.
    #[error("the parameter {0} is given more than once")]
    Repeated(&'static str),
    /// The value exceeds its size limit.
    #[error("the parameter {0} is too long")]
    TooLong(&'static str),
    /// The value does not have the format that the standard specifies.
    #[error("the parameter {0} cannot be read")]
    Malformed(&'static str),
}

/// The recognized parameters of a request, each with its maximum length in bytes.
pub(crate) type ParameterLimits = [(&'static str, usize)];

/// Returns the values of `resource`, the only parameter that may be repeated (RFC 8707).
///
/// # Errors
///
/// Fails if their total length exceeds the limit.
pub fn parse_resources<'a>(
    pairs: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> Result<Vec<String>, ParameterError> {
    const MAX_TOTAL_BYTES: usize = 1024;
    let matching = pairs
        .into_iter()
        .filter(|(name, value)| *name == "resource" && !value.is_empty());
    let resources: std::collections::BTreeSet<&str> = matching.map(|(_, value)| value).collect();
    if resources.iter().map(|value| value.len()).sum::<usize>() > MAX_TOTAL_BYTES {
        return Err(ParameterError::TooLong("resource"));
    }
    Ok(resources.into_iter().map(str::to_owned).collect())
}

/// The recognized, non-empty parameters of a request. The standard treats an empty value as absent.
pub(crate) struct Parameters<'a>(Vec<(&'static str, &'a str)>);

impl<'a> Parameters<'a> {
    pub(crate) fn parse(
        pairs: impl IntoIterator<Item = (&'a str, &'a str)>,
        recognized: &ParameterLimits,
    ) -> Result<Self, ParameterError> {
        let mut params: Vec<(&str, &str)> = Vec::new();
        for (name, value) in pairs {
            let Some((name, max_bytes)) = recognized
                .iter()
                .find(|(recognized, _)| *recognized == name)
            else {
                continue;
            };
            if params.iter().any(|(other, _)| other == name) {
                return Err(ParameterError::Repeated(name));
            }
            if value.len() > *max_bytes {
                return Err(ParameterError::TooLong(name));
            }
            params.push((name, value));
        }
        params.retain(|(_, value)| !value.is_empty());
        Ok(Self(params))
    }

    pub(crate) fn get(&self, name: &'static str) -> Option<&'a str> {
        let entry = self.0.iter().find(|(key, _)| *key == name);
        entry.map(|(_, value)| *value)
    }

    pub(crate) fn required(&self, name: &'static str) -> Result<&'a str, ParameterError> {
        self.get(name).ok_or(ParameterError::Missing(name))
    }

    /// Splits a space-separated value and removes duplicates.
    pub(crate) fn list(&self, name: &'static str) -> Vec<String> {
        let mut values: Vec<String> = Vec::new();
        for value in self.get(name).unwrap_or_default().split_ascii_whitespace() {
            if !values.iter().any(|other| other == value) {
                values.push(value.to_owned());
            }
        }
        values
    }
}
