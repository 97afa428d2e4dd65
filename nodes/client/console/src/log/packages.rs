//! Finds the file of a project that lists its packages.

use std::path::Path;

/// Returns the file in the current directory that most likely lists the project's packages, if any.
pub fn find_package_list() -> Option<&'static str> {
    let files = [
        "uv.lock",
        "requirements.txt",
        "pyproject.toml",
        "environment.yml",
        "environment.yaml",
        "conda.yaml",
    ];
    files.into_iter().find(|file| Path::new(file).is_file())
}
