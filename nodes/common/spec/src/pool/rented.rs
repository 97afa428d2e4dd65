//! Pools of VMs that are rented from an account of the controller's file: `tidegate: {provider: NAME}`.

use crate::diagnostics::error::SpecError;
use crate::diagnostics::suggestion::nearest;
use crate::reader::fields::Field;

use super::{Accelerator, POOL_SETTINGS};

/// Keys of `tidegate` that a pool of rented VMs has.
const RENTED_SETTINGS: [&str; 13] = [
    "accelerator",
    "image",
    "disk_gb",
    "zones",
    "public_ip",
    "fast_network",
    "setup",
    "boot_timeout",
    "power_off_after",
    "max_hourly_cost",
    "max_monthly_cost",
    "conda",
    "containers",
];

/// The settings of a pool of rented VMs, as they are written.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct RentedPoolSpec {
    /// The name of the account.
    pub provider: String,
    pub image: Option<String>,
    pub disk_gb: Option<u32>,
    pub zones: Vec<String>,
    pub public_ip: Option<bool>,
    pub fast_network: Option<bool>,
    pub setup: Option<String>,
    /// The time that a VM may take to boot, in seconds. `power_off_after` is in seconds too.
    pub boot_timeout: Option<u64>,
    pub power_off_after: Option<u64>,
    /// The limit on the pool's hourly cost, in US dollars. `max_monthly_cost` is in US dollars too.
    pub max_hourly_cost: Option<f64>,
    pub max_monthly_cost: Option<f64>,
    pub conda: Option<bool>,
    pub containers: Option<bool>,
    pub accelerator: Option<Accelerator>,
}

impl RentedPoolSpec {
    /// The maximum size of the `setup` script. EC2 accepts 16 KiB of user data, of which Tidegate's own script needs a
    /// part.
    pub const SETUP_BYTES: usize = 8 << 10;

    /// Reads the map `tidegate`. The settings that all pools have are read elsewhere.
    pub(super) fn read(field: &Field<'_>, provider: &str) -> Result<RentedPoolSpec, SpecError> {
        let mut pool = RentedPoolSpec { provider: provider.to_owned(), ..RentedPoolSpec::default() };
        for (key, value) in field.entries()?.into_iter().filter(|(_, value)| !value.node.to_json().is_null())
        {
            match key {
                "accelerator" => pool.accelerator = Some(Accelerator::read(&value, true)?),
                "image" => pool.image = Some(value.name("the id of an image")?),
                "disk_gb" => pool.disk_gb = Some(value.integer(1, 16_000)? as u32),
                "zones" => pool.zones = value.list()?.iter().map(Field::text).collect::<Result<_, _>>()?,
                "public_ip" => pool.public_ip = Some(value.boolean()?),
                "fast_network" => pool.fast_network = Some(value.boolean()?),
                "setup" if value.text()?.len() > Self::SETUP_BYTES => {
                    return Err(value.contradiction(format!(
                        "it has more than {} bytes; let it fetch a longer script",
                        Self::SETUP_BYTES
                    )));
                }
                "setup" => pool.setup = Some(value.name("a shell script")?),
                "boot_timeout" => pool.boot_timeout = Some(value.duration(1)?),
                "power_off_after" => pool.power_off_after = Some(value.duration(1)?),
                "max_hourly_cost" => pool.max_hourly_cost = Some(parse_dollars(&value)?),
                "max_monthly_cost" => pool.max_monthly_cost = Some(parse_dollars(&value)?),
                "conda" => pool.conda = Some(value.boolean()?),
                "containers" => pool.containers = Some(value.boolean()?),
                key if POOL_SETTINGS.contains(&key) => {}
                _ => {
                    let known = [&POOL_SETTINGS[..], &RENTED_SETTINGS].concat();
                    let hint = nearest(key, known.iter().copied());
                    let hint = hint.map_or(format!("it has {}", known.join(", ")), |near| {
                        format!("did you mean `{near}`?")
                    });
                    return Err(value.contradiction(format!(
                        "a pool of provider {provider} has no such setting; {hint}"
                    )));
                }
            }
        }
        Ok(pool)
    }
}

fn parse_dollars(field: &Field<'_>) -> Result<f64, SpecError> {
    let amount = field.node.to_json().as_f64().filter(|amount| (0.0..1e12).contains(amount));
    amount.ok_or_else(|| field.invalid("a number of US dollars from 0, without quotes or `$`"))
}
