//! The part of the NVIDIA driver that programs load. It must fit the host's kernel, so no image has it.

use std::{
    ffi::OsStr,
    fs, io,
    path::{Path, PathBuf},
};

use super::host_part::HostPart;

/// Exists on machines whose GPUs work.
const DEVICE: &str = "/dev/nvidiactl";
const LIBRARIES: [&str; 5] =
    ["libcuda.so", "libcudadebugger.so", "libnvidia-", "libnvcuvid.so", "libnvoptix.so"];
const TOOLS: [&str; 2] = ["/usr/bin/nvidia-smi", "/usr/bin/nvidia-debugdump"];

/// The driver's files on this machine, at places where the programs of an image find them.
pub(super) fn parts(image: &Path) -> io::Result<Vec<HostPart>> {
    if !Path::new(DEVICE).exists() {
        return Ok(Vec::new());
    }
    let multiarch = format!("/usr/lib/{}-linux-gnu", std::env::consts::ARCH);
    // Of Debian, of Red Hat, of Google's and of Microsoft's machines.
    let places =
        [multiarch.as_str(), "/usr/lib64", "/usr/local/nvidia/lib64", "/usr/lib/wsl/lib"].map(Path::new);
    let target = library_folder(image, &places[..2]);
    let libraries = driver_libraries(&places)?.into_iter().filter_map(|library| {
        let place = target.join(library.file_name()?);
        Some((library, place))
    });
    let tools = TOOLS.iter().map(|tool| (PathBuf::from(tool), PathBuf::from(tool)));
    let all = libraries.chain(tools.filter(|(tool, _)| tool.exists()));
    all.map(|(file, place)| HostPart::open(&file, &place)).collect()
}

/// The folder in which the image's loader looks without being told to.
fn library_folder<'a>(image: &Path, places: &[&'a Path]) -> &'a Path {
    let exists = |place: &&&Path| image.join(place.strip_prefix("/").unwrap_or(place)).is_dir();
    places.iter().find(exists).copied().unwrap_or(Path::new("/usr/lib"))
}

/// The libraries of the first folder that has the driver.
fn driver_libraries(places: &[&Path]) -> io::Result<Vec<PathBuf>> {
    let Some(folder) = places.iter().find(|folder| folder.join("libcuda.so.1").exists()) else {
        return Ok(Vec::new());
    };
    let is_driver = |name: &OsStr| {
        let name = name.to_string_lossy();
        name.contains(".so") && LIBRARIES.iter().any(|start| name.starts_with(start))
    };
    let mut found = Vec::new();
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        // A link may lead to a file that is gone.
        if path.file_name().is_some_and(is_driver) && path.is_file() {
            found.push(path);
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_drivers_libraries_go_where_the_image_looks_for_libraries() {
        let temp = tempfile::tempdir().unwrap();
        let host = temp.path().join("host");
        fs::create_dir(&host).unwrap();
        for name in ["libcuda.so.550.1", "libnvidia-ml.so.1", "libc.so.6", "libnvidia-notes.txt"] {
            fs::write(host.join(name), "").unwrap();
        }
        assert!(driver_libraries(&[&host]).unwrap().is_empty());
        std::os::unix::fs::symlink("libcuda.so.550.1", host.join("libcuda.so.1")).unwrap();
        let mut found = driver_libraries(&[temp.path(), &host]).unwrap();
        found.sort();
        assert_eq!(
            found,
            ["libcuda.so.1", "libcuda.so.550.1", "libnvidia-ml.so.1"].map(|name| host.join(name))
        );

        let places = ["/usr/lib/x86_64-linux-gnu", "/usr/lib64"].map(Path::new);
        assert_eq!(library_folder(temp.path(), &places), Path::new("/usr/lib"));
        fs::create_dir_all(temp.path().join("usr/lib64")).unwrap();
        assert_eq!(library_folder(temp.path(), &places), Path::new("/usr/lib64"));
    }
}
