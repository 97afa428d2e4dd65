//! The VM on which a run executes.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The VM of a running element, with its present price.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RunVmView {
    /// The name of the VM size.
    pub size: String,
    /// The tier of the VM: `dedicated` or `low_priority`.
    pub tier: String,
    /// The provider account that rents the VM. Absent if the server's machine imitates it, so that nothing is billed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub account: Option<String>,
    /// The zone of the VM, if its provider reports one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// The price of the whole VM in US dollars an hour. Absent if it is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hourly_price: Option<f64>,
    /// The element's part of that price. The elements on a VM divide all of it by what they reserve.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hourly_part: Option<f64>,
}
