//! Images from a real registry: logins, tags that move, full disks, and machines that share what they fetch.

mod dockerfiles;

use anyhow::{Result, ensure};
use tidegate_tests::{Podman, TestRegistry, faults::SmallDisk, wait};

use crate::environments::{job, run, show};

const CONFIG: &str = "outside = false\n[preparation]\ncontainers = true\n";

/// A registry, the podman that fills it, and another one for a server's nodes.
struct Setting {
    registry: TestRegistry,
    author: Podman,
    node: Podman,
}

impl Setting {
    fn new(test: &str) -> Result<Option<Setting>> {
        let Some(author) = Podman::new(test)? else { return Ok(None) };
        let Some(node) = Podman::new(test)? else { return Ok(None) };
        let Some(registry) = TestRegistry::start(test)? else { return Ok(None) };
        node.trust(registry.address())?;
        Ok(Some(Setting { registry, author, node }))
    }

    /// Publishes an image whose `/marker` has this text, always under the same tag.
    fn publish(&self, marker: &str) -> Result<String> {
        self.author.make_image("localhost/new:1", marker)?;
        self.registry.push(&self.author, "localhost/new:1", "team/x:1")
    }
}

#[test]
fn a_run_pins_the_digest_of_its_image_tag_at_submission() -> Result<()> {
    let Some(setting) = Setting::new("a_run_pins_the_digest_of_its_image_tag_at_submission")? else {
        return Ok(());
    };
    let image = setting.publish("first")?;
    let cluster = setting.node.server(CONFIG)?.up()?;
    setting.registry.log_in(&cluster, TestRegistry::LOGIN)?;
    let file = cluster.job(&job(&image, "cat /marker", ""))?;
    let stream = |name: &str| cluster.tidegate(["submit", &file, "--name", name, "--stream"])?.succeeded();
    cluster.tidegate(["drain"])?.succeeded()?;
    cluster.tidegate(["submit", &file, "--name", "early"])?.succeeded()?;
    setting.publish("second")?;
    cluster.tidegate(["resume"])?.succeeded()?;

    // Repeating the submission returns the same run, with the image that was pinned at first.
    let early = stream("early")?;
    ensure!(early.stdout.ends_with("]\nfirst\n") && early.stderr.contains("accepted before"), "{early}");
    let recorded = cluster.run("early")?["job"]["environment"]["image"].to_string();
    ensure!(recorded.contains(&format!("{image}@sha256:")), "{recorded}");
    let late = stream("late")?;
    ensure!(late.stdout.ends_with("]\nsecond\n"), "{late}");

    let password = TestRegistry::LOGIN.rsplit(':').next().unwrap_or_default();
    for text in [cluster.log(), early.to_string(), cluster.run("early")?.to_string()] {
        ensure!(!text.contains(password), "{text}");
    }

    // The node has the image cached, but must provide it only to a workspace that has credentials for the registry.
    let pinned = cluster.job(&job(recorded.trim_matches('"'), "cat /marker", ""))?;
    cluster.tidegate(["secret", "delete", &setting.registry.secret()])?.succeeded()?;
    let refused = cluster.tidegate(["submit", &pinned, "--stream"])?.ended_with(1)?;
    ensure!(refused.stderr.contains("tidegate secret set") && !refused.stdout.contains("first"), "{refused}");
    setting.registry.log_in(&cluster, TestRegistry::LOGIN)?;
    ensure!(cluster.tidegate(["submit", &pinned, "--stream"])?.succeeded()?.stdout.ends_with("first\n"));
    Ok(())
}

#[test]
fn an_unavailable_image_is_refused_or_fails_once_with_advice() -> Result<()> {
    let test = "an_unavailable_image_is_refused_or_fails_once_with_advice";
    let Some(setting) = Setting::new(test)? else { return Ok(()) };
    let image = setting.publish("first")?;
    let cluster = setting.node.server(CONFIG)?.up()?;
    let advice = format!("`tidegate secret set {}`", setting.registry.secret());
    let fails = |name: &str, image: &str, expected: &str| {
        run(&cluster, name, &job(image, "true", ""))?.ended_with(1)?;
        let shown = show(&cluster, name)?;
        ensure!(shown.contains(expected), "{shown}");
        ensure!(cluster.run(name)?["attempts"].as_array().map(Vec::len) == Some(1), "{shown}");
        Ok(())
    };
    let is_refused = |image: &str, expected: &str| {
        let refused = run(&cluster, "refused", &job(image, "true", ""))?.ended_with(3)?;
        ensure!(refused.stderr.contains(expected), "{refused}");
        Ok(())
    };
    is_refused("debian:12", "outside of the cluster")?;
    fails("not-built", "localhost/none:1", "podman build")?;
    // Without registry credentials the job is still accepted, because the node might have its own. It fails on the
    // node.
    fails("no-login", &image, &advice)?;
    setting.registry.log_in(&cluster, "ada:wrong")?;
    is_refused(&image, &advice)?;
    fails("wrong-login", &format!("{image}@sha256:{}", "0".repeat(64)), "is wrong")?;
    setting.registry.log_in(&cluster, TestRegistry::LOGIN)?;
    is_refused(&image.replace("x:1", "x:2"), "check its name and tag")?;

    let Some(disk) = SmallDisk::mount(test, &setting.node.folder().join("small"), 1)? else { return Ok(()) };
    setting.node.keep_images_in(disk.path())?;
    fails("full", &image, "image prune")?;
    disk.resize(64)?;
    ensure!(run(&cluster, "room", &job(&image, "cat /marker", ""))?.succeeded()?.stdout.ends_with("first\n"));
    Ok(())
}

#[test]
fn an_image_can_be_built_on_a_private_base_image() -> Result<()> {
    let Some(setting) = Setting::new("an_image_can_be_built_on_a_private_base_image")? else { return Ok(()) };
    let cluster = setting.node.server(CONFIG)?.up()?;
    setting.registry.log_in(&cluster, TestRegistry::LOGIN)?;
    cluster
        .home()
        .write("image/Dockerfile", format!("FROM {}\nCOPY more /more\n", setting.publish("base")?))?;
    let file = cluster
        .home()
        .write("job.yml", "command: cat /marker /more\nenvironment: {build: {path: image}}\n")?;
    for more in ["one\n", "two\n"] {
        cluster.home().write("image/more", more)?;
        let ran = cluster.tidegate(["submit", &file.display().to_string(), "--stream"])?.succeeded()?;
        ensure!(ran.stdout.ends_with(&format!("base\n{more}")), "{ran}");
    }
    Ok(())
}

#[test]
fn a_build_executes_its_steps_and_names_the_one_that_fails() -> Result<()> {
    let test = "a_build_executes_its_steps_and_names_the_one_that_fails";
    let Some(setting) = Setting::new(test)? else { return Ok(()) };
    let cluster = setting.node.server(CONFIG)?.up()?;
    setting.registry.log_in(&cluster, TestRegistry::LOGIN)?;
    let base = setting.publish("base")?;
    let file =
        cluster.home().write("job.yml", "command: cat /made\nenvironment: {build: {path: image}}\n")?;
    let submit = |step: &str| {
        cluster.home().write("image/Dockerfile", format!("FROM {base}\nRUN {step}\n"))?;
        cluster.tidegate(["submit", &file.display().to_string(), "--stream"])
    };
    let ran = submit("cat /marker /marker > /made")?.succeeded()?;
    ensure!(ran.stdout.ends_with("base\nbase\n"), "{ran}");
    let failed = submit("cat /missing")?;
    ensure!(failed.stderr.contains("RUN cat /missing"), "{failed}");
    Ok(())
}

#[test]
fn a_machine_loads_an_image_that_another_machine_has_pulled() -> Result<()> {
    let test = "a_machine_loads_an_image_that_another_machine_has_pulled";
    let Some(setting) = Setting::new(test)? else { return Ok(()) };
    let Some(other) = Podman::new(test)? else { return Ok(()) };
    let image = setting.publish("first")?;
    let config = format!("{CONFIG}shared_folder = {:?}\n", setting.author.folder());
    let first = setting.node.server(&config)?.up()?;
    setting.registry.log_in(&first, TestRegistry::LOGIN)?;
    run(&first, "fetches", &job(&image, "true", ""))?.succeeded()?;
    let pinned = first.run("fetches")?["job"]["environment"]["image"].take();
    let second = other.server(&config)?.up()?;
    setting.registry.log_in(&second, TestRegistry::LOGIN)?;
    drop(setting.registry);

    let loaded =
        run(&second, "loads", &job(pinned.as_str().unwrap_or_default(), "cat /marker", ""))?.succeeded()?;
    ensure!(
        loaded.stdout.contains("another machine has fetched") && loaded.stdout.ends_with("first\n"),
        "{loaded}"
    );
    Ok(())
}

#[test]
fn the_disk_limit_deletes_fetched_images_from_podman_too() -> Result<()> {
    let Some(setting) = Setting::new("the_disk_limit_deletes_fetched_images_from_podman_too")? else {
        return Ok(());
    };
    setting.node.make_image("localhost/own:1", "of the operator")?;
    let cluster = setting.node.server(&format!("{CONFIG}limit_mib = 1\n"))?.up()?;
    setting.registry.log_in(&cluster, TestRegistry::LOGIN)?;
    run(&cluster, "fetched", &job(&setting.publish("first")?, "true", ""))?.succeeded()?;
    let images = || setting.node.execute(&["images", "--format", "{{.Repository}}"]);
    wait::until("the fetched image to be deleted", || {
        // Images are evicted only when a run needs disk space, so each poll submits a run.
        cluster
            .tidegate(["submit", &cluster.job(&job("localhost/own:1", "true", ""))?, "--wait"])?
            .succeeded()?;
        Ok((!images()?.contains("team/x")).then_some(()))
    })?;
    ensure!(images()?.contains("localhost/own"));
    Ok(())
}
