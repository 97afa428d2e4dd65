//! Only the owner of a session and the operators get its files.

use anyhow::{Result, ensure};
use tidegate_store::Digest;

use super::{APART, Student, ensure_says, start_lab};

fn fetch_status(student: &Student<'_>, digest: &str) -> Result<u16> {
    let host = student.cluster.address().to_string();
    let bearer = format!("Bearer {}", student.token);
    let headers = [("Host", host.as_str()), ("Authorization", bearer.as_str())];
    Ok(student.cluster.request(&format!("GET /api/v1/blobs/{digest}"), &headers, b"")?.status)
}

#[test]
fn a_colleague_gets_no_file_of_a_session_or_a_home() -> Result<()> {
    let cluster = start_lab()?;
    let ann = Student::join(&cluster, "ann", "contributor")?;
    let ben = Student::join(&cluster, "ben", "contributor")?;
    let operator = Student::join(&cluster, "olga", "operator")?;
    ann.start("first", APART)?;
    ann.type_in("first", "echo solution >homework")?;
    ann.stop("first")?;
    ann.start("second", "--from-checkpoint first")?;
    ann.start("home", "")?;
    for (student, folder) in [(&ann, "own"), (&operator, "operator")] {
        student.run(&format!("download first --checkpoint --out {folder}"))?.succeeded()?;
        student.run(&format!("home download --user ann --out {folder}-home"))?.succeeded()?;
    }

    for line in [
        "download first --checkpoint",
        "run saves first",
        "submit --from-checkpoint first -- true",
        "model register stolen --run first --output-name checkpoint",
        "home show --user ann",
        "home download --user ann",
        "home remove homework --user ann",
        "home delete --user ann --yes",
    ] {
        let refused = ben.run(line)?;
        ensure!(refused.stderr.contains("operators"), "{refused}");
        ensure!(refused.succeeded().is_err(), "{line}");
    }
    let published = ann.run("submit --from-checkpoint first -- true")?.ended_with(2)?;
    ensure!(published.stderr.contains("are private"), "{published}");
    ann.run("submit --include homework=checkpoint:first/homework --dry-run -- true")?.succeeded()?;
    ensure!(ben.run("submit --like second")?.succeeded().is_err(), "a copy of the job names the files");
    ensure!(!ben.run("home list")?.succeeded()?.stdout.contains("ann"));
    let started_from = cluster.run("second")?["job"]["tidegate"]["checkpoints"][0].to_string();
    for digest in [&Digest::of(b"solution\n").to_string(), &started_from.trim_matches('"')["tree:".len()..]] {
        assert_eq!(fetch_status(&ben, digest)?, 404, "{digest}");
        assert_eq!(fetch_status(&ann, digest)?, 200, "{digest}");
    }
    Ok(())
}

#[test]
fn a_home_passes_to_no_new_user_of_its_name_and_is_purged_with_its_owner() -> Result<()> {
    let cluster = start_lab()?;
    let former = Student::join(&cluster, "sam", "contributor")?;
    former.start("old", "")?;
    former.type_in("old", "echo private >diary")?;
    former.stop("old")?;
    ensure_says(&cluster.tidegate(["user", "delete", "sam"])?.succeeded()?, "leaves a home")?;

    let sam = Student::join(&cluster, "sam", "contributor")?;
    sam.start("new", "")?;
    assert_eq!(sam.type_in("new", "ls -A")?, "");
    ensure_says(
        &cluster.tidegate(["user", "delete", "sam", "--purge"])?.succeeded()?,
        "deleted the home of sam",
    )?;
    let left = cluster.json(["home", "list"])?["items"].clone();
    ensure!(left.as_array().is_some_and(|homes| homes.len() == 1), "{left}");
    ensure!(left[0]["owner"].as_str().is_some_and(|owner| owner.starts_with("sam~")), "{left}");
    Ok(())
}

#[test]
fn a_purge_deletes_the_copies_of_a_home_and_names_the_sessions_that_stay() -> Result<()> {
    let cluster = start_lab()?;
    let sam = Student::join(&cluster, "sam", "contributor")?;
    let ann = Student::join(&cluster, "ann", "contributor")?;
    sam.start("ended", "")?;
    sam.type_in("ended", "echo private >diary")?;
    sam.stop("ended")?;
    sam.start("running", "")?;
    sam.start("plain", APART)?;
    ann.start("other", "")?;

    let purged = cluster.tidegate(["user", "delete", "sam", "--purge"])?.succeeded()?;
    ensure_says(&purged, "deleted 2 sessions with a copy of the home")?;
    ensure_says(&purged, "keep files of sam until they expire: plain;")?;
    for (name, stays) in [("ended", false), ("running", false), ("plain", true), ("other", true)] {
        assert_eq!(cluster.run(name).is_ok(), stays, "{name}");
    }
    Ok(())
}
