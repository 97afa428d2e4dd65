//! A spending limit in an account's settings: an amount, or `"none"`.

use crate::settings::micros;
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(untagged, expecting = "a spending limit is a number of US dollars, or \"none\"")]
pub(crate) enum MoneyLimit {
    Dollars(f64),
    Waived(WaivedLimit),
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum WaivedLimit {
    None,
}

impl MoneyLimit {
    pub(crate) fn dollars(self) -> Option<f64> {
        match self {
            MoneyLimit::Dollars(dollars) => Some(dollars),
            MoneyLimit::Waived(WaivedLimit::None) => None,
        }
    }

    pub(crate) fn micros(self) -> Option<u64> {
        self.dollars().map(micros)
    }
}
