//! The client: a program with only the commands that call a cluster, which therefore starts quickly.
//!
//! Packages install it as the command `tidegate`, in front of the full program, to which it hands all other commands. The full
//! program uses this library too, so both have the same version and the two sides of the hand-over are in one place.

#[cfg(target_os = "linux")]
pub mod hand_over;

use tidegate_commands::edition::Edition;

/// The release, followed by the commit if that is known.
pub const VERSION: &str = env!("BUILD_VERSION");
/// The commit that this program was built from.
pub const COMMIT: Option<&str> = option_env!("BUILD_COMMIT");

/// The client, which adds no commands.
pub struct ClientEdition;

impl Edition for ClientEdition {
    fn version(&self) -> &'static str {
        concat!(env!("BUILD_VERSION"), " client")
    }

    #[cfg(target_os = "linux")]
    fn hand_over(&self) -> Result<(), tidegate_console::error::CliError> {
        hand_over::replace_with_full_program()
    }
}
