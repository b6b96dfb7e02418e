//! Duo's Universal Prompt. People register their things at Duo and show them there, so Castor stores nothing, and no form of its
//! own is an answer.
//!
//! [`calls`] asks Duo; `sign_in/login/duo.rs` sends the browser there and takes it back.

pub mod calls;

use minijinja::{Value, context};

use super::{AccountPage, Add, Answer, Asking, Judged, Kind, Later, NotProved, Seed, Thing};
use crate::factors::{Factors, Record, Shown};
use castor_config::Config;

/// Duo among the kinds of factors.
#[derive(Debug)]
pub struct Duo;

impl Kind for Duo {
    fn is_possible(&self, config: &Config) -> bool {
        config.factors.duo.is_set_up()
    }

    fn needs_script(&self) -> bool {
        false
    }

    fn counts_once(&self) -> bool {
        false
    }

    fn most(&self) -> usize {
        0
    }

    fn things<'r>(&self, _: &'r Record) -> Vec<Thing<'r>> {
        Vec::new()
    }

    fn name_of<'r>(&self, _: &'r mut Record, _: &str) -> Option<&'r mut String> {
        None
    }

    fn remove(&self, _: &mut Record, _: &str) -> Option<String> {
        None
    }

    fn account_page(&self) -> AccountPage {
        &[]
    }

    fn pack(&self, _: &Seed) -> Vec<u8> {
        Vec::new()
    }

    fn unpack(&self, _: &[u8]) -> Option<Seed> {
        None
    }

    /// Only Duo knows who has enrolled, so everybody gets the button.
    fn question(&self, _: &Asking<'_>) -> Option<Value> {
        Some(context! { is_offered => true })
    }

    fn offer(&self, _: &Asking<'_>) -> Option<Value> {
        None
    }

    fn judge<'a>(&'a self, _: &'a Factors, _: &Asking<'a>, _: Answer<'a>) -> Later<'a, Judged> {
        let (shown, noted) = (Shown::Wrong, None);
        Box::pin(std::future::ready(Judged { shown, noted }))
    }

    fn prove<'a>(
        &'a self,
        _: &'a Factors,
        _: &Asking<'a>,
        _: Answer<'a>,
    ) -> Later<'a, Result<Add, NotProved>> {
        Box::pin(async { Err(Shown::Wrong.into()) })
    }
}
