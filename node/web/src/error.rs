//! Errors from loading templates, messages and assets.

use std::io;
use std::path::{Path, PathBuf};

use crate::templates::format_error;

/// An unusable template, message file or asset. The message names the file.
#[derive(Debug, thiserror::Error)]
pub enum WebError {
    #[error("{0}: {1}")]
    File(PathBuf, FileError),
    #[error("built-in messages: {0}")]
    BuiltInMessages(FileError),
    #[error("built-in messages: {0} is not a language")]
    BuiltInLanguage(&'static str),
    #[error("built-in template {}", format_error(.0))]
    BuiltInTemplate(minijinja::Error),
    #[error(transparent)]
    BuiltInAsset(FileError),
    #[error("{}", format_error(.0))]
    Render(minijinja::Error),
    #[error("{setting}: there is no asset {file}; put it into web.asset_folder")]
    MissingAsset { setting: String, file: String },
    #[error(
        "web.default_language: there are no messages in {0}; put messages.{0}.toml \
         into web.template_folder"
    )]
    MissingLanguage(String),
    #[error(
        "login.html: the form has no {0}; it must place {{{{ flow_fields }}}} and the \
         inputs username and password"
    )]
    MissingLoginField(String),
    #[error(
        "new_password.html: the form has no {0}; it must place {{{{ flow_fields }}}} and four inputs"
    )]
    MissingPasswordField(String),
    #[error(
        "signed_out.html: must place the url of every one of `applications` as the src of an \
         img, or they get no logout request"
    )]
    MissingLogoutImages,
    #[error("{requirement}")]
    IncompleteTemplate { requirement: String },
}

/// What is wrong with a file or a folder.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    #[error("cannot read it: {0}")]
    Unreadable(io::Error),
    #[error("cannot read the folder: {0}")]
    UnreadableFolder(io::Error),
    #[error("is larger than {0} bytes")]
    TooLarge(u64),
    #[error("more than {0} files")]
    TooManyAssets(usize),
    #[error("more than {0} templates")]
    TooManyTemplates(usize),
    #[error("more than {0} languages")]
    TooManyLanguages(usize),
    #[error(
        "{0}: an asset is a .css, .js, .svg, .png, .jpg, .webp, .ico or .woff2 file \
         whose name has letters, digits, dots, dashes and underscores"
    )]
    InvalidAssetName(String),
    #[error("{0} is not UTF-8 text")]
    TemplateNotUtf8(String),
    #[error("{}", format_error(.0))]
    TemplateSyntax(minijinja::Error),
    #[error("is not UTF-8 text")]
    MessagesNotUtf8,
    #[error("line {line}: {message}")]
    MessageSyntax { line: usize, message: String },
    #[error("no page has a message named {0}")]
    UnknownMessage(String),
    #[error("lang is not a language tag such as \"en\"")]
    InvalidLang,
    #[error("dir must be \"ltr\" or \"rtl\"")]
    InvalidDir,
    #[error("{name}: {language} is not a language tag")]
    InvalidLanguageInName { name: String, language: String },
    #[error("{0}: two files for one language")]
    DuplicateLanguage(String),
}

impl FileError {
    pub(crate) fn at(self, path: &Path) -> WebError {
        WebError::File(path.to_owned(), self)
    }
}
