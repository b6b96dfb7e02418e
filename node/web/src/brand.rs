//! The name, logo, colors and background of the pages, for the institution and for each theme in
//! `web.themes`.
//!
//! A theme only selects assets and colors. It adds no inline style, so all themes have the same
//! content security policy.

use minijinja::{Value, context};

use super::WebError;
use super::assets::Assets;
use super::theme::ColorPalette;
use castor_config::{ThemeConfig, WebConfig};

/// Keeps the text above and below the card readable on any background image.
const BACKGROUND_IMAGE_CSS: &str = ".page .brand, .page .foot { padding: .75rem 1rem; border-radius: .875rem; background: var(--card); }\n";

/// The template values of one theme.
#[derive(Debug)]
pub struct Brand {
    /// URL of the logo.
    pub logo: String,
    /// URL of the style sheet with the colors and the background.
    pub style: String,
    /// The variable `brand` of the templates.
    pub value: Value,
}

impl Brand {
    /// Builds the named theme, or the default one, and adds its style sheet to the assets.
    pub(crate) fn build(
        web: &WebConfig,
        name: Option<&str>,
        overrides: &ThemeConfig,
        assets: &mut Assets,
    ) -> Result<Self, WebError> {
        let section = name.map_or_else(|| "web".to_owned(), |name| format!("web.themes.{name}"));
        let url = |key: &str, file: &str| {
            assets.url(file).ok_or_else(|| WebError::MissingAsset {
                setting: format!("{section}.{key}"),
                file: file.to_owned(),
            })
        };
        let logo = overrides.logo.as_deref().or(web.logo.as_deref());
        let logo = url("logo", logo.unwrap_or("logo.svg"))?;
        // The institution's dark logo and color would not match a theme that has its own light
        // ones.
        let dark_logo = web
            .dark_logo
            .as_deref()
            .filter(|_| overrides.logo.is_none());
        let dark_logo = overrides.dark_logo.as_deref().or(dark_logo);
        let dark_logo = dark_logo.map(|file| url("dark_logo", file)).transpose()?;
        let dark_color = web.dark_color.as_ref();
        let dark_color = dark_color.filter(|_| overrides.primary_color.is_none());
        let dark_color = overrides.dark_color.as_ref().or(dark_color);

        let has_dark_mode = overrides.dark_mode.unwrap_or(web.dark_mode);
        let color = overrides
            .primary_color
            .as_ref()
            .unwrap_or(&web.primary_color);
        let palette = ColorPalette::from_accent(&color.0)
            .with_dark_mode(has_dark_mode, dark_color.map(|color| color.0.as_str()));
        let mut css = palette.css();
        let background = overrides
            .background
            .as_deref()
            .or(web.background.as_deref());
        if let Some(file) = background.filter(|file| !file.is_empty()) {
            let image = url("background", file)?;
            // Use a URL relative to the style sheet, because the prefix might need CSS escaping
            // while an asset name never does.
            let image = image.rsplit('/').next().unwrap_or_default();
            css = format!(
                "{css}body:not(.console) {{ background: var(--ground) url(\"{image}\") center / cover no-repeat fixed; }}\n\
                 {BACKGROUND_IMAGE_CSS}"
            );
        }
        let file = name.map_or_else(
            || "theme.css".to_owned(),
            |name| format!("theme.{name}.css"),
        );
        Ok(Self {
            style: assets.add_default(&file, css)?,
            value: context! {
                theme => name,
                title => overrides.title.as_deref().unwrap_or(&web.title),
                show_title => overrides.show_title.unwrap_or(web.show_title),
                logo => logo.as_str(),
                dark_logo => dark_logo.as_deref().filter(|_| has_dark_mode),
                color_scheme => palette.color_scheme(),
            },
            logo,
        })
    }
}

#[cfg(test)]
mod tests {
    use crate::PageRenderer;
    use crate::language::LanguagePreferences;
    use crate::pages::Page;
    use castor_config::{ConfigSources, load};

    const DARK: [&str; 2] = ["web.dark_logo=favicon.svg", "web.dark_color=#ffcc00"];

    fn build(set: &[&str]) -> Result<PageRenderer, String> {
        let sources = ConfigSources {
            set: set.iter().map(|setting| (*setting).to_owned()).collect(),
            ..ConfigSources::default()
        };
        let web = load(&sources).unwrap().config.web;
        PageRenderer::build(&web, "/cas").map_err(|error| error.to_string())
    }

    /// Returns the login page and the style sheet of its theme.
    fn render(renderer: &PageRenderer, theme: Option<&str>) -> (String, String) {
        let page = Page::Login(Box::default());
        let html = renderer.render_themed(&page, &LanguagePreferences::default(), theme);
        let (_, rest) = html.split_once("/cas/assets/theme.").unwrap();
        let name = format!("theme.{}", rest.split_once('?').unwrap().0);
        let css = renderer.assets.find(&name).unwrap().content.to_vec();
        (html, String::from_utf8(css).unwrap())
    }

    #[test]
    fn dark_mode_is_configurable() {
        let (html, css) = render(&build(&DARK).unwrap(), None);
        assert!(
            html.contains("srcset=\"/cas/assets/favicon.svg?v="),
            "{html}"
        );
        let (light, dark) = css.split_once("prefers-color-scheme: dark").unwrap();
        assert!(light.contains("--accent: #1f4e79") && dark.contains("--accent: #ffcc00"));

        let off = build(&[DARK[0], DARK[1], "web.dark_mode=false"]).unwrap();
        let (html, css) = render(&off, None);
        assert!(html.contains("content=\"only light\"") && !html.contains("srcset"));
        assert!(css.contains("only light") && !css.contains("dark"), "{css}");
    }

    #[test]
    fn logo_has_alt_text_if_title_is_hidden() {
        let (html, _) = render(&build(&["web.show_title=false"]).unwrap(), None);
        assert!(html.contains("alt=\"Castor\"") && !html.contains("brand-name"));
    }

    #[test]
    fn theme_inherits_unset_values() {
        let themes = "web.themes={ law = { title = 'Law' }, \
                      art = { logo = 'logo.svg', primary_color = '#7a0019', background = '' } }";
        let renderer = build(&[DARK[0], DARK[1], "web.background=logo.svg", themes]).unwrap();
        let (html, css) = render(&renderer, Some("law"));
        assert!(
            html.contains(">Law</p>") && html.contains("srcset"),
            "{html}"
        );
        assert!(css.contains("url(\"logo.svg?v=") && css.contains("#ffcc00"));
        let (html, css) = render(&renderer, Some("art"));
        assert!(html.contains(">Castor</p>") && !html.contains("srcset"));
        assert!(css.contains("#7a0019") && !css.contains("#ffcc00") && !css.contains("url("));
        assert_eq!(render(&renderer, Some("unknown")), render(&renderer, None));
    }

    #[test]
    fn missing_image_error_names_the_setting() {
        for (set, expected) in [
            ("web.background=x.png", "web.background: there is no asset"),
            (
                "web.themes={ a = { dark_logo = 'x.png' } }",
                "web.themes.a.dark_logo: ",
            ),
        ] {
            let error = build(&[set]).map(drop).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
