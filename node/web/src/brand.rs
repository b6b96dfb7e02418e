//! Name, logo, colours and background of the pages: the institution's, and those of each theme in `web.themes`.
//!
//! A theme only selects assets and colours. It adds no inline style, so the content security policy is the same for all.

use minijinja::{Value, context};

use super::WebError;
use super::assets::Assets;
use super::theme::Theme;
use castor_config::{Web, WebTheme};

/// Keeps the text above and below the card readable on any picture.
const ON_PICTURE: &str = ".page .brand, .page .foot { padding: .75rem 1rem; border-radius: .875rem; background: var(--card); }\n";

/// What templates need of one theme.
#[derive(Debug)]
pub struct Brand {
    /// URL of the logo.
    pub logo: String,
    /// URL of the style sheet with the colours and the background.
    pub style: String,
    /// The variable `brand` of the templates.
    pub value: Value,
}

impl Brand {
    /// Builds the theme of this name, or without a name the institution's, and adds its style sheet to the assets.
    pub(crate) fn build(
        web: &Web,
        name: Option<&str>,
        own: &WebTheme,
        assets: &mut Assets,
    ) -> Result<Self, WebError> {
        let section = name.map_or_else(|| "web".to_owned(), |name| format!("web.themes.{name}"));
        let url = |key: &str, file: &str| {
            assets.url(file).ok_or_else(|| {
                WebError(format!(
                    "{section}.{key}: there is no asset {file}; put it into web.asset_folder"
                ))
            })
        };
        let logo = own.logo.as_deref().or(web.logo.as_deref());
        let logo = url("logo", logo.unwrap_or("logo.svg"))?;
        // The institution's dark logo and colour do not match a theme that has its own light ones.
        let dark_logo = web.dark_logo.as_deref().filter(|_| own.logo.is_none());
        let dark_logo = own.dark_logo.as_deref().or(dark_logo);
        let dark_logo = dark_logo.map(|file| url("dark_logo", file)).transpose()?;
        let dark_color = web.dark_color.as_ref();
        let dark_color = dark_color.filter(|_| own.primary_color.is_none());
        let dark_color = own.dark_color.as_ref().or(dark_color);

        let has_dark_mode = own.dark_mode.unwrap_or(web.dark_mode);
        let color = own.primary_color.as_ref().unwrap_or(&web.primary_color);
        let colours = Theme::from_accent(&color.0)
            .with_dark_mode(has_dark_mode, dark_color.map(|color| color.0.as_str()));
        let mut css = colours.css();
        let background = own.background.as_deref().or(web.background.as_deref());
        if let Some(file) = background.filter(|file| !file.is_empty()) {
            let picture = url("background", file)?;
            // Relative to the style sheet: the name of an asset needs no escapes, but the prefix might.
            let picture = picture.rsplit('/').next().unwrap_or_default();
            css = format!(
                "{css}body:not(.console) {{ background: var(--ground) url(\"{picture}\") center / cover no-repeat fixed; }}\n\
                 {ON_PICTURE}"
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
                title => own.title.as_deref().unwrap_or(&web.title),
                show_title => own.show_title.unwrap_or(web.show_title),
                logo => logo.as_str(),
                dark_logo => dark_logo.as_deref().filter(|_| has_dark_mode),
                color_scheme => colours.color_scheme(),
            },
            logo,
        })
    }
}

#[cfg(test)]
mod tests {
    use crate::Look;
    use crate::language::LanguageWishes;
    use crate::pages::Page;
    use castor_config::{Sources, load};

    const DARK: [&str; 2] = ["web.dark_logo=favicon.svg", "web.dark_color=#ffcc00"];

    fn build(set: &[&str]) -> Result<Look, String> {
        let sources = Sources {
            set: set.iter().map(|one| (*one).to_owned()).collect(),
            ..Sources::default()
        };
        let web = load(&sources).unwrap().config.web;
        Look::build(&web, "/cas").map_err(|error| error.0)
    }

    /// The login page, and the style sheet of its theme.
    fn shown(look: &Look, theme: Option<&str>) -> (String, String) {
        let page = Page::Login(Box::default());
        let html = look.render_themed(&page, &LanguageWishes::default(), theme);
        let (_, rest) = html.split_once("/cas/assets/theme.").unwrap();
        let name = format!("theme.{}", rest.split_once('?').unwrap().0);
        let css = look.assets.find(&name).unwrap().content.to_vec();
        (html, String::from_utf8(css).unwrap())
    }

    #[test]
    fn dark_mode_has_its_own_logo_and_colour_or_is_off() {
        let (html, css) = shown(&build(&DARK).unwrap(), None);
        assert!(
            html.contains("srcset=\"/cas/assets/favicon.svg?v="),
            "{html}"
        );
        let (light, dark) = css.split_once("prefers-color-scheme: dark").unwrap();
        assert!(light.contains("--accent: #1f4e79") && dark.contains("--accent: #ffcc00"));

        let off = build(&[DARK[0], DARK[1], "web.dark_mode=false"]).unwrap();
        let (html, css) = shown(&off, None);
        assert!(html.contains("content=\"only light\"") && !html.contains("srcset"));
        assert!(css.contains("only light") && !css.contains("dark"), "{css}");
    }

    #[test]
    fn a_logo_without_the_title_names_the_institution() {
        let (html, _) = shown(&build(&["web.show_title=false"]).unwrap(), None);
        assert!(html.contains("alt=\"Castor\"") && !html.contains("brand-name"));
    }

    #[test]
    fn a_theme_inherits_what_it_does_not_replace() {
        let themes = "web.themes={ law = { title = 'Law' }, \
                      art = { logo = 'logo.svg', primary_color = '#7a0019', background = '' } }";
        let look = build(&[DARK[0], DARK[1], "web.background=logo.svg", themes]).unwrap();
        let (html, css) = shown(&look, Some("law"));
        assert!(
            html.contains(">Law</p>") && html.contains("srcset"),
            "{html}"
        );
        assert!(css.contains("url(\"logo.svg?v=") && css.contains("#ffcc00"));
        let (html, css) = shown(&look, Some("art"));
        assert!(html.contains(">Castor</p>") && !html.contains("srcset"));
        assert!(css.contains("#7a0019") && !css.contains("#ffcc00") && !css.contains("url("));
        assert_eq!(shown(&look, Some("unknown")), shown(&look, None));
    }

    #[test]
    fn a_missing_picture_is_refused_with_its_setting() {
        for (set, says) in [
            ("web.background=x.png", "web.background: there is no asset"),
            (
                "web.themes={ a = { dark_logo = 'x.png' } }",
                "web.themes.a.dark_logo: ",
            ),
        ] {
            let error = build(&[set]).map(drop).unwrap_err();
            assert!(error.contains(says), "{error}");
        }
    }
}
