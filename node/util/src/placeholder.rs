//! Recognizes text that stands in for a secret: a mask that a program printed instead of the secret,
//! or a placeholder that a template engine should have replaced. Anyone could guess such a secret.
//!
//! A generated secret can contain any punctuation, so delimiters alone prove nothing. They must
//! enclose something that reads like a name.

/// Why a text cannot be a secret. The message completes a sentence that names the setting or file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlaceholderError {
    /// The text is what a program shows instead of a secret, such as `*****`.
    #[error("has the mask that is shown in place of a secret: write the secret itself")]
    Mask,
    /// The text is or contains a variable, such as `${SECRET}`.
    #[error(
        "has a placeholder that was not filled in, and Castor evaluates no expressions: write the secret itself"
    )]
    Unfilled,
}

const MASK_CHARS: [char; 4] = ['*', '•', '●', '·'];
/// What Castor and other programs print for a secret that is hidden, in lowercase.
const MASK_TEXTS: [&str; 11] = [
    "(secret)",
    "(secret that cannot be decrypted)",
    "secret(***)",
    "in the file of its definition",
    "see clientsecret in the file.",
    "only administrators can see it.",
    "show the secret",
    "redacted",
    "[redacted]",
    "***redacted***",
    "***removed***",
];
/// What programs print for a value that is missing.
const MISSING_TEXTS: [&str; 4] = ["none", "null", "undefined", "unset"];

/// The delimiters of the common template languages, which may also appear inside a longer text.
const TEMPLATE_DELIMITERS: [(&str, &str); 2] = [("${", "}"), ("{{", "}}")];
/// The delimiters of other languages.
const EXPRESSION_DELIMITERS: [(&str, &str); 7] = [
    ("#{", "}"),
    ("%{", "}"),
    ("{%", "%}"),
    ("<%", "%>"),
    ("$(", ")"),
    ("((", "))"),
    ("%(", ")s"),
];
/// Delimiters that mark a placeholder only if they enclose the whole text.
const NAME_DELIMITERS: [(&str, &str); 9] = [
    ("<", ">"),
    ("{", "}"),
    ("[", "]"),
    ("(", ")"),
    ("%", "%"),
    ("@", "@"),
    ("$", "$"),
    ("##", "##"),
    ("__", "__"),
];

/// Parts of names that are too long to occur in a random text by chance.
const KEYWORDS: [&str; 4] = ["secret", "passw", "token", "environment"];
/// Words that tell the reader to replace the text.
const INSTRUCTION_WORDS: [&str; 8] = [
    "change",
    "changeme",
    "here",
    "insert",
    "placeholder",
    "replace",
    "todo",
    "your",
];
/// The other words of such an instruction.
const FILLER_WORDS: [&str; 10] = [
    "api", "client", "key", "me", "password", "salt", "secret", "this", "token", "with",
];

/// Checks that a secret that Castor accepts from others does not look like a mask or an unfilled
/// placeholder.
///
/// # Errors
///
/// The caller must not use the text as a secret.
pub fn check_secret(text: &str) -> Result<(), PlaceholderError> {
    check_fixed_secret(text)?;
    let text = unquote(text);

    if resembles_mask(text) {
        Err(PlaceholderError::Mask)
    } else if has_expression(text, &EXPRESSION_DELIMITERS)
        || is_delimited_name(text)
        || is_shell_variable(text)
        || is_instruction(text)
    {
        Err(PlaceholderError::Unfilled)
    } else {
        Ok(())
    }
}

/// Checks a secret that the operator cannot simply replace: a credential that Castor presents to
/// another server, or a salt. Only unmistakable masks and templates are refused.
///
/// # Errors
///
/// The caller must not use the text as a secret.
pub fn check_fixed_secret(text: &str) -> Result<(), PlaceholderError> {
    let text = unquote(text);

    if is_mask(text) {
        Err(PlaceholderError::Mask)
    } else if has_expression(text, &TEMPLATE_DELIMITERS) || has_environment_variable(text) {
        Err(PlaceholderError::Unfilled)
    } else {
        Ok(())
    }
}

fn unquote(text: &str) -> &str {
    text.trim().trim_matches(['"', '\'']).trim()
}

fn is_mask(text: &str) -> bool {
    // `castor config show` prints a comment after the mask.
    let first_word = text.split(' ').next().unwrap_or_default();
    let is_all_mask = !first_word.is_empty() && first_word.chars().all(|c| MASK_CHARS.contains(&c));

    is_all_mask
        || text.contains("*****")
        || text.ends_with(":***")
        || text.starts_with("none: it ")
        || MASK_TEXTS
            .iter()
            .any(|mask| mask.eq_ignore_ascii_case(text))
}

/// Recognizes `****abcd`, `xxxxxxxx` and `null`.
fn resembles_mask(text: &str) -> bool {
    let is_crossed_out = text.len() >= 3 && text.chars().all(|c| matches!(c, 'x' | 'X'));
    let is_missing = MISSING_TEXTS
        .iter()
        .any(|word| word.eq_ignore_ascii_case(text));

    text.starts_with("***") || is_crossed_out || is_missing
}

/// Finds `${UPPER_NAME}` next to any text. A shorter name may occur in a random text by chance.
fn has_environment_variable(text: &str) -> bool {
    let expressions = text.split("${").skip(1);
    let mut names = expressions.filter_map(|rest| Some(rest.split_once('}')?.0));
    names.any(|name| name.len() >= 3 && is_uppercase_identifier(name))
}

/// Finds `${NAME}`, `{{ name }}` and similar expressions, alone or next to ordinary text.
fn has_expression(text: &str, delimiters: &[(&str, &str)]) -> bool {
    let is_ordinary = |text: &str| consists_of(text, "-_.:/ #${}");

    delimiters.iter().any(|(open, close)| {
        let Some((before, rest)) = text.split_once(open) else {
            return false;
        };
        let Some((inside, after)) = rest.split_once(close) else {
            return false;
        };

        let is_whole = before.is_empty() && after.is_empty();
        let is_spring_lookup = inside.starts_with('#') && inside.ends_with("']");
        has_keyword(inside)
            || is_spring_lookup
            || inside.contains(' ')
            || (is_whole && consists_of(inside, "-_.:/?|=#'\"()[]"))
            || (is_name(inside) && is_ordinary(before) && is_ordinary(after))
    })
}

/// Recognizes `<secret>`, `%NAME%`, `__NAME__` and the like. The delimiters may be doubled.
fn is_delimited_name(text: &str) -> bool {
    NAME_DELIMITERS.iter().any(|(open, close)| {
        let inside = text.trim_start_matches(open).trim_end_matches(close);
        text.starts_with(open) && text.ends_with(close) && is_name(inside)
    })
}

/// Recognizes `$NAME`. `$uperman` and `$uperSecret1` are more likely passwords.
fn is_shell_variable(text: &str) -> bool {
    let Some(name) = text.strip_prefix('$') else {
        return false;
    };
    let name = name.strip_prefix("env:").unwrap_or(name);
    let is_word = name.len() > 3 && !name.bytes().all(|byte| byte.is_ascii_uppercase());
    let is_camel_case =
        name.starts_with(char::is_lowercase) && name.chars().all(char::is_alphabetic);

    consists_of(name, "_")
        && is_name(name)
        && (is_single_case(name) || is_camel_case)
        && (!is_word || name.contains('_') || has_keyword(name))
}

/// Recognizes `your-secret-here` and `CLIENT-SECRET`. A single word such as `changeme` is only a
/// weak secret.
fn is_instruction(text: &str) -> bool {
    let lowercase = text.to_ascii_lowercase();
    let words: Vec<&str> = lowercase.split(['-', '_', ' ']).collect();
    let is_instructing = |word: &&str| INSTRUCTION_WORDS.contains(word);
    let is_uppercase_name = !text.contains(char::is_lowercase);

    words.len() > 1
        && words
            .iter()
            .all(|word| is_instructing(word) || FILLER_WORDS.contains(word))
        && (is_uppercase_name || words.iter().any(is_instructing))
}

/// Returns whether a text reads like the name of a variable. Random text mixes uppercase and
/// lowercase, or has many digits.
fn is_name(text: &str) -> bool {
    let digits = text.bytes().filter(u8::is_ascii_digit).count();
    let is_constant = text.contains('_') && is_uppercase_identifier(text);

    consists_of(text, "-_.:/ ")
        && (has_keyword(text) || is_constant || (is_single_case(text) && digits <= 2))
}

fn is_single_case(text: &str) -> bool {
    text.contains(char::is_lowercase) != text.contains(char::is_uppercase)
}

fn is_uppercase_identifier(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_uppercase())
        && text
            .chars()
            .all(|c| matches!(c, 'A'..='Z' | '0'..='9' | '_'))
}

fn has_keyword(text: &str) -> bool {
    let text = text.to_ascii_lowercase();
    KEYWORDS.iter().any(|keyword| text.contains(keyword))
}

/// Returns whether a text has only letters, digits and this punctuation.
fn consists_of(text: &str, punctuation: &str) -> bool {
    text.chars()
        .all(|c| c.is_alphanumeric() || punctuation.contains(c))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::Rng;

    #[test]
    fn masks_are_refused() {
        for text in [
            "***",
            "*****",
            " \"*****\"\n",
            "••••••••",
            "***  # /etc/castor/castor.toml:12",
            "castor:***",
            "abcd*****wxyz",
            "(secret)",
            "none: it must use PKCE with S256",
            "[REDACTED]",
            "null",
            "***REDACTED***",
            "***REMOVED***",
            "****abcd",
            "xxxxxxxxxxxxxxxx",
            "XXXX",
        ] {
            assert_eq!(check_secret(text), Err(PlaceholderError::Mask), "{text}");
        }
    }

    #[test]
    fn unfilled_placeholders_are_refused() {
        let spaced = [
            "{{ x }}",
            "{{ vault_wiki | default('') }}",
            "${{ secrets.WIKI }}",
            "<%= @value %>",
            "$(cat /run/wiki)",
            "<no value>",
            "<your client secret>",
        ];
        let compact = "${x} ${} ${clientId} ${WIKI:-x} ${CLIENT_SECRET:d3f@ult!} prod-${WIKI}-1 \
            ${USER}:${PASS} a${#env['X']} #{x} #{WIKI}# %{wiki} {{x}} {{.Values.oidc.wiki}} ((wiki)) \
            %(wiki)s <secret> <<WIKI>> <clientSecret> %X% %%WIKI_2%% $X $x $WIKI $wiki_pw $clientSecret \
            $env:WIKI __X__ __wiki.secret__ @WIKI@ {client_secret} [[wiki]] '$X' CLIENT-SECRET \
            CHANGE_ME your-secret-here $APP_KEY_2024 %WIKI_PW_2024% <%=x%> ${CLIENT_ID}@x";

        for text in spaced.into_iter().chain(compact.split(' ')) {
            let result = check_secret(text);
            assert_eq!(result, Err(PlaceholderError::Unfilled), "{text}");
        }
    }

    #[test]
    fn secrets_with_the_same_punctuation_are_accepted() {
        for text in [
            "secret",
            "client-secret",
            "correct horse battery staple",
            "changeme",
            "$uperman",
            "$uperSecret1",
            "$Password123",
            "$ecretSalt_Passw0rd2019",
            "$S3CR3T",
            "$k3Jd9sLq0PzW7xTb",
            "$2y$10$N9qo8uLOickgx2ZMRZoMye",
            "{3F2504E0-4F89-11D3-9A0C-0305E82C3301}",
            "<r7Gk2LpQ9zXw4Tn>",
            "%r7Gk2LpQ9zXw4Tn%",
            "__r7Gk2LpQ9zXw4Tn__",
            "r7${Gk2!pQ9z}w4Tn",
            "r7#{Gk2LpQ9zXw4Tn",
            "*r7Gk***2LpQ9zXw*",
        ] {
            assert_eq!(check_secret(text), Ok(()), "{text}");
        }
    }

    #[test]
    fn a_fixed_secret_is_refused_only_if_it_is_unmistakable() {
        for text in [
            "$uperSecret1",
            "$ummer_24",
            "@dmin@",
            "change-me",
            "null",
            "***x7",
            "xxxx",
        ] {
            assert_eq!(check_fixed_secret(text), Ok(()), "{text}");
        }
        for text in ["***", "*****\n", "(secret)", "***REMOVED***"] {
            let result = check_fixed_secret(text);
            assert_eq!(result, Err(PlaceholderError::Mask), "{text}");
        }
        for text in ["${x}", "{{ ldap_password }}\n", "${LDAP_USER}@x"] {
            let result = check_fixed_secret(text);
            assert_eq!(result, Err(PlaceholderError::Unfilled), "{text}");
        }
    }

    #[test]
    fn random_secrets_are_accepted() {
        let rng = Rng::seeded(1);
        let printable: Vec<u8> = (b'!'..=b'~').collect();
        let base64 = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";

        for alphabet in [printable.as_slice(), base64, b"0123456789abcdef"] {
            for _ in 0..10_000 {
                let pick = |byte: u8| char::from(alphabet[usize::from(byte) % alphabet.len()]);
                let secret = String::from_iter(rng.bytes::<20>().map(pick));
                assert_eq!(check_secret(&secret), Ok(()), "{secret}");
            }
        }
    }
}
