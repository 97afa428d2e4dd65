//! The built files of the web portal. Only the program uses this crate, so new files recompile no library.

use std::borrow::Cow;
use std::path::Path;

static FILES: [(&str, &[u8]); 7] = [
    ("index.html", include_bytes!("../dist/index.html")),
    ("portal.js", include_bytes!("../dist/portal.js")),
    ("chunk.js", include_bytes!("../dist/chunk.js")),
    ("later.js", include_bytes!("../dist/later.js")),
    ("portal.css", include_bytes!("../dist/portal.css")),
    ("icon.svg", include_bytes!("../dist/icon.svg")),
    ("inter.woff2", include_bytes!("../dist/inter.woff2")),
];

/// The file with this name. With `TIDEGATE_PORTAL_FILES` it is read from that folder, for work on the portal.
pub fn file(name: &str) -> Option<Cow<'static, [u8]>> {
    let Some(folder) = std::env::var_os(tidegate_os::env_vars::TIDEGATE_PORTAL_FILES) else {
        return FILES.iter().find(|(known, _)| *known == name).map(|(_, content)| Cow::Borrowed(*content));
    };
    let is_plain = !name.starts_with('.') && !name.contains('/');
    is_plain.then(|| std::fs::read(Path::new(&folder).join(name)).ok())?.map(Cow::Owned)
}
