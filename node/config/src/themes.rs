//! `[web.themes.NAME]`: per-service overrides of the appearance settings in `[web]`.

use std::collections::BTreeMap;
use std::path::Path;

use super::federation::parse_inline_toml;
use super::types::Color;
use super::value::{SettingValue, ValueError};

const MAX_THEMES: usize = 64;
const MAX_NAME_BYTES: usize = 64;

/// Themes by name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ThemeConfigs(pub BTreeMap<String, ThemeConfig>);

/// One theme. Each field replaces the setting of the same name in `[web]`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ThemeConfig {
    /// Name of the organization.
    pub title: Option<String>,
    /// File name of the logo.
    pub logo: Option<String>,
    /// Whether the title appears beside the logo.
    pub show_title: Option<bool>,
    /// Color of buttons and links.
    pub primary_color: Option<Color>,
    /// File name of the background image; empty for none.
    pub background: Option<String>,
    /// Whether pages follow the dark mode of the user's system.
    pub dark_mode: Option<bool>,
    /// File name of the logo in dark mode.
    pub dark_logo: Option<String>,
    /// Color of buttons and links in dark mode.
    pub dark_color: Option<Color>,
}

impl SettingValue for ThemeConfigs {
    const EXPECTED: &'static str =
        "themes by name, such as { library = { logo = \"library.svg\" } }";

    fn from_toml(value: &toml::Value, _base: &Path) -> Result<Self, ValueError> {
        let table = value.as_table().ok_or_else(ValueError::default)?;
        if table.len() > MAX_THEMES {
            return Err(ValueError::with_detail(format!(
                "more than {MAX_THEMES} themes"
            )));
        }
        let mut themes = BTreeMap::new();
        for (name, value) in table {
            // The name becomes part of the URL of a style sheet.
            let is_allowed = |b: u8| b.is_ascii_alphanumeric() || b"-_.".contains(&b);
            if !(1..=MAX_NAME_BYTES).contains(&name.len()) || !name.bytes().all(is_allowed) {
                return Err(ValueError::with_detail(format!(
                    "{name}: a name has 1 to {MAX_NAME_BYTES} letters, digits, dots, dashes and underscores"
                )));
            }
            themes.insert(name.clone(), parse_theme(name, value)?);
        }
        Ok(Self(themes))
    }

    fn text_to_toml(text: &str) -> toml::Value {
        parse_inline_toml(text)
    }
}

fn parse_theme(name: &str, value: &toml::Value) -> Result<ThemeConfig, ValueError> {
    let Some(table) = value.as_table() else {
        return Err(ValueError::with_detail(format!("{name}: expected a table")));
    };
    let mut theme = ThemeConfig::default();
    for (key, value) in table {
        let setting = format!("{name}.{key}");
        match key.as_str() {
            "title" => theme.title = parse_field(&setting, value)?,
            "logo" => theme.logo = parse_field(&setting, value)?,
            "show_title" => theme.show_title = parse_field(&setting, value)?,
            "primary_color" => theme.primary_color = parse_field(&setting, value)?,
            "background" => theme.background = parse_field(&setting, value)?,
            "dark_mode" => theme.dark_mode = parse_field(&setting, value)?,
            "dark_logo" => theme.dark_logo = parse_field(&setting, value)?,
            "dark_color" => theme.dark_color = parse_field(&setting, value)?,
            _ => {
                return Err(ValueError::with_detail(format!(
                    "{setting}: unknown setting; a theme has title, logo, show_title, primary_color, \
                     background, dark_mode, dark_logo and dark_color"
                )));
            }
        }
    }
    Ok(theme)
}

fn parse_field<T: SettingValue>(setting: &str, value: &toml::Value) -> Result<T, ValueError> {
    T::from_toml(value, Path::new(""))
        .map_err(|_| ValueError::with_detail(format!("{setting}: expected {}", T::EXPECTED)))
}

#[cfg(test)]
mod tests {
    use crate::{ConfigSources, load};

    #[test]
    fn themes_are_parsed_and_errors_name_the_setting() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("castor.toml");
        let load_themes = |text: &str| {
            std::fs::write(&file, text).unwrap();
            let sources = ConfigSources {
                file: Some(file.clone()),
                ..ConfigSources::default()
            };
            let loaded = load(&sources).map_err(|error| error.to_string());
            loaded.map(|loaded| loaded.config.web.themes)
        };
        let themes = load_themes("[web.themes.law]\ndark_mode = false\n");
        assert_eq!(themes.unwrap().unwrap().0["law"].dark_mode, Some(false));
        for (text, expected) in [
            ("[web.themes.law]\ncolour = 1\n", "law.colour: unknown"),
            (
                "[web.themes.law]\ndark_color = 1\n",
                "law.dark_color: expected",
            ),
            ("[web.themes.\"a/b\"]\nlogo = \"x\"\n", "a/b: a name has"),
            ("[web.themes]\nlaw = 1\n", "web.themes"),
        ] {
            let error = load_themes(text).unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
