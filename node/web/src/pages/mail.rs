//! The body of an email, which the plain-text template `mail.txt` lays out.

use minijinja::{Value, context};

use crate::messages::LocalizedMessages;
use crate::templates::MAIL;
use crate::{PageRenderer, WebError};

/// The paragraphs of an email in the user's language. One that does not apply is empty.
#[derive(Debug, Default)]
pub struct MailBody {
    /// The message key of the subject, such as `mail_codes`.
    pub event: String,
    /// The description of the event.
    pub opening: String,
    /// Account, time, address and browser.
    pub details: String,
    /// What the user should do.
    pub advice: String,
    /// Links to the help and account pages.
    pub links: String,
}

impl PageRenderer {
    /// Renders the body of an email.
    pub fn render_mail(&self, mail: &MailBody, texts: &LocalizedMessages) -> String {
        let body = self.templates.render(MAIL, &self.mail_context(mail, texts));
        format!("{}\n", body.trim())
    }

    /// Renders a sample, so that a broken template is detected when it is loaded.
    pub(super) fn validate_mail_template(&self, texts: &LocalizedMessages) -> Result<(), WebError> {
        let sample = || "Sample".to_owned();
        let mail = MailBody {
            event: "mail_codes".to_owned(),
            opening: sample(),
            details: sample(),
            advice: sample(),
            links: sample(),
        };
        let context = self.mail_context(&mail, texts);
        self.templates.try_render(MAIL, &context).map(drop)
    }

    fn mail_context(&self, mail: &MailBody, texts: &LocalizedMessages) -> Value {
        context! {
            t => texts.value(),
            brand => context! { title => self.title.as_str() },
            event => mail.event.as_str(),
            opening => mail.opening.as_str(),
            facts => mail.details.as_str(),
            advice => mail.advice.as_str(),
            links => mail.links.as_str(),
        }
    }
}
