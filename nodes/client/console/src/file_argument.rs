//! The file argument of an `apply` command, which may be given with or without `-f`.

use clap::Args;
use std::path::PathBuf;

#[derive(Debug, Args)]
pub struct FileArgument {
    /// YAML file with the definition
    #[arg(required_unless_present = "file_option")]
    file: Option<PathBuf>,
    /// Same as FILE, as in the `az` command line
    #[arg(short = 'f', long = "file", hide = true, value_name = "FILE", conflicts_with = "file")]
    file_option: Option<PathBuf>,
}

impl FileArgument {
    pub fn path(self) -> PathBuf {
        self.file.or(self.file_option).expect("clap requires one of them")
    }
}
