//! A Dockerfile gives here what it gives in podman.

use std::fs;

use anyhow::{Result, ensure};

use super::{COMMAND, log_in, server, submit};
use crate::environments::clients::registries::Setting;

/// Each Dockerfile, and what the command prints in its image; `None` if it cannot be built. Docker Hub's `team/` stands for the
/// test's registry, in both tools.
const DOCKERFILES: [(&str, Option<&str>); 9] = [
    ("ARG V=1\nARG NAME=${OTHER:-team/x}\nFROM ${NAME}:$V\nRUN cat /marker > /made", Some("base\n/\n")),
    (
        "FROM team/x:1\nSHELL [\"/bin/env\", \"A=shell\", \"sh\", \"-c\"]\nRUN echo $A > /made; echo root:x:0:0::/root:/bin/sh > /etc/passwd",
        Some("shell\n/root\n"),
    ),
    (
        "FROM team/x:1\nRUN echo \"\\\n# why\nfrom transformers import X\" > /made",
        Some("from transformers import X\n/\n"),
    ),
    (
        "FROM \\\r\n team/x:1\r\nCOPY --from=team/tools:1 /marker /made\r\nENV HOME=/data\r\n",
        Some("tools\n/data\n"),
    ),
    (
        "FROM team/absent:1 AS unused\nFROM team/tools:1 AS one\nFROM team/x:1\nRUN --mount=from=one,dst=/a \\\n \
         --mount=type=bind,from=team/x:1,dst=/b cat /a/marker /b/marker > /made",
        Some("tools\nbase\n/\n"),
    ),
    (
        "# escape=`\nFROM team/x:1\nENV SAID=`\nfrom\nCOPY . /c\nRUN ls /c > /made\nVOLUME /data",
        Some("Dockerfile\n/ from\n"),
    ),
    (
        "FROM team/x:1\nRUN echo app:x:1000:1000::/home/app:/bin/sh > /etc/passwd; touch /made\nUSER 1000:1000",
        Some("/home/app\n"),
    ),
    ("FROM team/absent:1", None),
    ("FROM team/x:1\nRUN cat /missing", None),
];

#[test]
fn dockerfiles_build_the_same_as_with_podman() -> Result<()> {
    let Some(setting) = Setting::new("dockerfiles_build_the_same_as_with_podman")? else { return Ok(()) };
    let Setting { registry, author, node } = &setting;
    setting.publish("base")?;
    author.make_image("localhost/tools:1", "tools")?;
    registry.push(author, "localhost/tools:1", "team/tools:1")?;
    let hub = format!(
        "unqualified-search-registries = [\"docker.io\"]\n[[registry]]\nprefix = \"docker.io\"\nlocation = \"{}\"\ninsecure = true\n",
        registry.address()
    );
    fs::write(author.folder().join("registries.conf"), hub)?;
    let logins = log_in(author, registry)?;
    let cluster = server(&setting, "")?;
    cluster.home().write("image/.dockerignore", ".dockerignore\nleft-out\n")?;
    let context = cluster.home().write("image/left-out", "")?.with_file_name("").display().to_string();
    for (dockerfile, expected) in DOCKERFILES {
        let tidegate_output = submit(&cluster, dockerfile, &["--stream"])?;
        // The command's output follows the log of the preparation, which is cut off here.
        let printed = tidegate_output.stdout.rsplit("]\n").next().filter(|_| tidegate_output.code == Some(0));
        let there = author
            .execute(&["build", "--format=docker", "--authfile", &logins, "--tag=built", &context])
            .and_then(|_| {
                author.execute(&[
                    "run",
                    "--rm",
                    "--network=none",
                    "--entrypoint=sh",
                    "localhost/built",
                    "-c",
                    COMMAND,
                ])
            });
        assert_eq!(
            (printed, there.as_deref().ok()),
            (expected, expected),
            "{dockerfile}\n{tidegate_output}\n{there:?}"
        );
    }
    assert_eq!(node.execute(&["volume", "ls", "--quiet"])?, "");

    // The built image is reused while the base image's tag is unchanged, and rebuilt once the tag has moved.
    let again = submit(&cluster, DOCKERFILES[0].0, &["--stream"])?.succeeded()?;
    ensure!(!again.stdout.contains("building the image"), "{again}");
    setting.publish("newer")?;
    let moved = submit(&cluster, DOCKERFILES[0].0, &["--stream"])?.succeeded()?;
    ensure!(moved.stdout.ends_with("]\nnewer\n/\n"), "{moved}");
    let outside = submit(&cluster, "FROM team/x:1\nCOPY --from=other/x / /", &["--stream"])?.ended_with(1)?;
    ensure!(
        outside.stderr.contains("line 2 of the Dockerfile: `docker.io/other/x:latest` is outside"),
        "{outside}"
    );
    Ok(())
}
