//! The settings of a server about environments: which ones nodes build for runs, and from which addresses.

use crate::config::{PreparationTable, ServerConfig};
use std::path::PathBuf;
use tidegate_os::search_path::{CONTAINER_PROGRAMS, find_program, find_uv};
use tidegate_scheduler::build_tools::BuildTools;
use tidegate_spec::OutsideAccess;
use tidegate_worker::PreparationSettings;

/// A set of alternative programs, one of which a setting needs.
struct ProgramChoice<'a> {
    key: &'static str,
    is_on: Option<bool>,
    /// The path of the program, if the configuration names one.
    named: Option<&'a PathBuf>,
    programs: &'static [&'static str],
}

impl ServerConfig {
    fn outside(&self) -> OutsideAccess {
        OutsideAccess { allowed: self.outside.unwrap_or(true), mirrors: self.mirrors.clone() }
    }

    /// Returns the preparation settings for local nodes.
    pub(crate) fn preparation(&self) -> PreparationSettings {
        let PreparationTable {
            conda,
            containers,
            conda_program,
            container_program,
            limit_mib,
            shared_folder,
        } = self.preparation.clone();
        PreparationSettings {
            conda: conda.unwrap_or(true),
            containers: containers.unwrap_or(true),
            conda_program,
            container_program,
            limit_mib,
            shared_folder,
            outside: self.outside(),
        }
    }

    /// Returns the kinds of build tools that local nodes find on this machine.
    pub(crate) fn tools(&self) -> BuildTools {
        self.preparation().find_tools(self.workers.uv.as_deref())
    }

    /// Returns notes for a user who starts a server here, about the programs that the configuration needs and that are
    /// missing from this machine.
    pub fn preparation_notes(&self) -> Vec<String> {
        self.notes_about_programs(|program| match program {
            "uv" => find_uv(self.workers.uv.as_deref()).is_some(),
            _ => find_program(&[program]).is_some(),
        })
    }

    fn notes_about_programs(&self, is_here: impl Fn(&str) -> bool) -> Vec<String> {
        let table = &self.preparation;
        let choices = [
            ProgramChoice {
                key: "containers",
                is_on: table.containers,
                named: table.container_program.as_ref(),
                programs: &CONTAINER_PROGRAMS,
            },
            ProgramChoice {
                key: "conda",
                is_on: table.conda,
                named: table.conda_program.as_ref(),
                programs: &["micromamba", "mamba", "conda", "uv"],
            },
        ];
        let mut notes = Vec::new();
        for ProgramChoice { key, is_on, named, programs } in choices {
            if let Some(named) = named.map(|path| path.to_string_lossy()).filter(|named| !is_here(named)) {
                notes.push(format!(
                    "`preparation` names the program {named}, which this machine does not have: install it, or correct the path"
                ));
            }
            if is_on == Some(true) && named.is_none() && !programs.iter().any(|program| is_here(program)) {
                notes.push(format!(
                    "`preparation.{key}` is on, but this machine has none of {}: runs that need one are refused here",
                    programs.join(", ")
                ));
            }
        }
        notes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> ServerConfig {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("server.toml");
        std::fs::write(&path, text).unwrap();
        ServerConfig::load(&path).unwrap()
    }

    #[test]
    fn environment_preparation_is_off_unless_the_config_enables_it() {
        assert_eq!(read("").preparation(), PreparationSettings::default());
        let config = read(
            "outside = false\n[mirrors]\n\"https://h/\" = \"/srv/\"\n\"https://d/\" = \"./data/\"\n\
             [preparation]\nconda = true\nlimit_mib = 5\nconda_program = \"bin/mamba\"\n",
        );
        let settings = config.preparation();
        assert!(settings.conda && settings.containers && !settings.outside.allowed);
        assert_eq!(settings.limit_mib, Some(5));
        assert!(settings.conda_program.unwrap().is_absolute());
        assert_eq!(settings.outside.mirror("https://h/x").as_deref(), Some("/srv/x"));
        let local = settings.outside.mirror("https://d/x").unwrap();
        assert!(local.starts_with('/') && local.ends_with("/data/x") && !local.contains("./"), "{local}");
    }

    #[test]
    fn programs_missing_from_the_machine_are_reported() {
        let notes = |text: &str, programs: &[&str]| {
            read(text).notes_about_programs(|program| programs.contains(&program)).join("\n")
        };
        assert_eq!(notes("", &[]), "");
        assert_eq!(notes("[preparation]\nconda = true\ncontainers = false\n", &["docker", "uv"]), "");
        let missing = notes("[preparation]\ncontainers = true\n", &[]);
        assert!(missing.contains("none of podman, docker"), "{missing}");
        let named = "[preparation]\ncontainers = true\ncontainer_program = \"p\"\n";
        assert_eq!(notes(named, &["p"]), "");
        assert!(notes(named, &["podman"]).contains("the program p, which this machine does not have"));
    }

    #[test]
    fn a_bare_program_name_is_looked_up_in_path() {
        let config = read("workers.uv = \"uv\"\n[preparation]\ncontainer_program = \"docker\"\n");
        assert_eq!(config.preparation().container_program, Some("docker".into()));
        assert_eq!(config.workers.uv, Some("uv".into()));
    }
}
