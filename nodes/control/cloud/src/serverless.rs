//! The settings of all VMs that an account rents for runs without a pool: `providers.NAME.serverless`.

use crate::account::CloudAccount;
use crate::cloud::CloudResult;
use crate::offers::SizeOffer;
use crate::settings::{AccountSettings, micros};
use serde::de::value::MapAccessDeserializer;
use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;
use tidegate_provider::{Catalogue, InvalidSettings, RentedSettings};
use tidegate_scheduler::command::{PoolSettings, ServerlessTerms};
use tidegate_scheduler::ids::{FNV_OFFSET, fnv1a};
use tidegate_scheduler::time::Millis;
use tidegate_spec::{RentedPoolSpec, parse_duration};

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct ServerlessSettings {
    /// How long an idle VM is kept, in seconds or as in `"10m"`. Default: 120.
    idle_time: Option<WrittenSpan>,
    /// The number of idle VMs that are kept beyond `idle_time`, those that were used last. Default: 0.
    warm_vms: u32,
    /// The image of every VM. Sizes without a default image can then be chosen too. Default: Ubuntu 24.04.
    pub(crate) image: Option<String>,
    /// A script of up to 8 KiB that each VM runs as root before it joins.
    setup: Option<String>,
    /// The size of the system disk. Default: 128.
    disk_gb: Option<u32>,
    /// The highest price of one VM with its disk and address, in US dollars per hour.
    max_price: Option<f64>,
    /// The only VM sizes that may be rented. Default: all.
    pub(crate) sizes: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged, expecting = "a time is a number of seconds, or text such as \"10m\"")]
enum WrittenSpan {
    Seconds(u64),
    Text(String),
}

impl WrittenSpan {
    fn parse(&self) -> Option<Millis> {
        let seconds = match self {
            WrittenSpan::Seconds(seconds) => *seconds,
            WrittenSpan::Text(text) => parse_duration(text)?,
        };
        (seconds <= u64::from(u32::MAX)).then(|| Millis::seconds(seconds))
    }
}

impl ServerlessSettings {
    pub(crate) fn to_terms(&self) -> ServerlessTerms {
        ServerlessTerms {
            idle_time: self.idle_time.as_ref().and_then(WrittenSpan::parse),
            warm_vms: self.warm_vms,
            max_price: self.max_price.map(micros),
        }
    }

    /// Returns a hash of what decides which tools a VM has, or 0 if that is the default.
    pub(crate) fn hash_image(&self) -> u64 {
        if self.image.is_none() && self.setup.is_none() {
            return 0;
        }
        let parts = [&self.image, &self.setup].map(|part| part.as_deref().unwrap_or_default());
        fnv1a(FNV_OFFSET, parts.join("\n").as_bytes())
    }

    /// Describes the first key that cannot be used.
    pub(crate) fn find_wrong_key(&self) -> Option<&'static str> {
        Some(if self.idle_time.as_ref().is_some_and(|time| time.parse().is_none()) {
            r#"`serverless.idle_time` is a number of seconds, or a time such as "10m""#
        } else if self.max_price.is_some_and(|price| !(1e-6..1e12).contains(&price)) {
            "`serverless.max_price` is a number of US dollars above 0"
        } else if self.image.as_ref().is_some_and(|image| image.trim().is_empty()) {
            "`serverless.image` is empty; remove it for the default image"
        } else if self.setup.as_ref().is_some_and(|setup| setup.len() > RentedPoolSpec::SETUP_BYTES) {
            "`serverless.setup` has more than 8 KiB; let it fetch a longer script"
        } else if self.disk_gb.is_some_and(|size| !(1..=16_000).contains(&size)) {
            "`serverless.disk_gb` is 1 to 16000"
        } else {
            return None;
        })
    }
}

/// The value of an account that says nothing, or `true`.
pub(crate) fn enabled() -> Option<ServerlessSettings> {
    Some(ServerlessSettings::default())
}

/// Reads `true`, `false` or a table. An untagged enum would hide which key of the table is wrong.
pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
    from: D,
) -> Result<Option<ServerlessSettings>, D::Error> {
    struct SwitchOrTable;

    impl<'de> Visitor<'de> for SwitchOrTable {
        type Value = Option<ServerlessSettings>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("true, false, or a table with keys such as `idle_time`")
        }

        fn visit_bool<E>(self, is_enabled: bool) -> Result<Self::Value, E> {
            Ok(is_enabled.then(ServerlessSettings::default))
        }

        fn visit_map<A: MapAccess<'de>>(self, table: A) -> Result<Self::Value, A::Error> {
            ServerlessSettings::deserialize(MapAccessDeserializer::new(table)).map(Some)
        }
    }

    from.deserialize_any(SwitchOrTable)
}

pub(crate) fn serialize<S: Serializer>(value: &Option<ServerlessSettings>, to: S) -> Result<S::Ok, S::Error> {
    match value {
        Some(table) if *table != ServerlessSettings::default() => table.serialize(to),
        _ => to.serialize_bool(value.is_some()),
    }
}

impl AccountSettings {
    /// Returns whether runs without a pool may rent VMs from this account.
    pub fn is_serverless(&self) -> bool {
        self.serverless.is_some()
    }

    /// Returns the provider settings of the account's serverless VMs.
    pub fn build_serverless_settings(&self) -> RentedSettings {
        let defaults = RentedSettings::default();
        let Some(own) = &self.serverless else { return defaults };
        RentedSettings {
            disk_gb: own.disk_gb.unwrap_or(defaults.disk_gb),
            setup: own.setup.clone(),
            ..defaults
        }
    }

    /// Returns the provider settings of `pool`. One that was created for runs has stored none, and follows the account.
    pub fn read_pool_settings(&self, pool: &PoolSettings) -> Result<RentedSettings, InvalidSettings> {
        if pool.provider.is_empty() {
            return Ok(self.build_serverless_settings());
        }
        RentedSettings::parse(&pool.provider)
    }

    /// Returns the image that `pool` gets from the account, if it follows the account and that names one.
    pub(crate) fn find_inherited_image(&self, pool: &PoolSettings) -> Option<&str> {
        self.serverless.as_ref()?.image.as_deref().filter(|_| pool.provider.is_empty())
    }

    /// Describes the bounds that the account `name` sets on the sizes of serverless VMs, if it sets any.
    pub fn describe_serverless_bounds(&self, name: &str) -> Option<String> {
        let own = self.serverless.as_ref()?;
        let sizes = (!own.sizes.is_empty())
            .then(|| format!("of the sizes {} (`serverless.sizes`)", own.sizes.join(", ")));
        let price = own.max_price.map(|price| format!("for up to ${price} an hour (`serverless.max_price`)"));
        let bounds = Vec::from_iter(sizes.into_iter().chain(price)).join(" and ");
        (!bounds.is_empty()).then(|| format!("provider {name} rents serverless VMs only {bounds}"))
    }
}

impl CloudAccount {
    /// Returns the sizes among which runs without a pool choose.
    pub fn list_serverless_offers(&self, catalogue: &Catalogue) -> CloudResult<Vec<SizeOffer>> {
        let Some(own) = &self.settings.serverless else { return Ok(Vec::new()) };
        let mut offers = self.list_offers(catalogue)?;
        if !own.sizes.is_empty() {
            offers.retain(|offer| own.sizes.iter().any(|name| name.eq_ignore_ascii_case(&offer.size.name)));
        }
        for offer in &mut offers {
            offer.has_default_image |= own.image.is_some();
            // The operator has named these sizes, so a job need not.
            if !own.sizes.is_empty() {
                offer.is_general = true;
                offer.is_retired = false;
            }
        }
        Ok(offers)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(keys: &str) -> Result<AccountSettings, String> {
        let text = format!("kind = 'command'\nprogram = ['true']\n{keys}");
        let settings: AccountSettings = toml::from_str(&text).map_err(|error| error.to_string())?;
        settings.check("sky").map_err(|error| error.to_string())?;
        // `controller init` writes the settings to another file.
        Ok(toml::from_str(&toml::to_string(&settings).unwrap()).unwrap())
    }

    #[test]
    fn serverless_is_a_switch_or_a_table() {
        let is_on = |keys| read(keys).unwrap().is_serverless();
        assert_eq!(["", "serverless = true", "serverless = false"].map(is_on), [true, true, false]);

        let settings =
            read("serverless = {idle_time = '10m', warm_vms = 2, max_price = 3, disk_gb = 64}").unwrap();
        let terms = ServerlessTerms {
            idle_time: Some(Millis::seconds(600)),
            warm_vms: 2,
            max_price: Some(3_000_000),
        };
        assert_eq!(settings.to_scheduler_settings().serverless, terms);
        assert_eq!(settings.build_serverless_settings().disk_gb, 64);

        for (keys, expected) in [
            ("serverless.idle_tim = 5", "unknown field `idle_tim`"),
            ("serverless.idle_time = 'long'", "a time such as"),
            ("serverless.max_price = 0", "above 0"),
            ("serverless = 'yes'", "true, false, or a table"),
        ] {
            let error = read(keys).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn an_account_states_a_limit_or_none() {
        let limits = |keys| {
            let settings = read(keys).unwrap();
            (settings.lacks_limit(), settings.to_scheduler_settings().limits.monthly)
        };
        assert_eq!(limits(""), (true, None));
        assert_eq!(limits("max_monthly_cost = 'none'"), (false, None));
        assert_eq!(limits("max_monthly_cost = 2"), (false, Some(2_000_000)));
        assert!(read("max_monthly_cost = '200'").unwrap_err().contains("US dollars, or \"none\""));
    }
}
