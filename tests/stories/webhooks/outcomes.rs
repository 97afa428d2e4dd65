//! The command line, the API that the portal reads and the email tell the same story about each kind of run.

use super::personal::MailServer;
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tidegate_tests::TestCluster;

const KINDS: [&str; 5] = ["single", "array", "gang", "pipeline", "sweep"];
/// A warning on standard error must not pass for the error that follows it on standard output.
const WARNS_AND_FAILS: &str = "echo FutureWarning: old >&2; echo loss is NaN, giving up; exit 3";

struct MailedCluster {
    cluster: TestCluster,
    mail: MailServer,
}

impl MailedCluster {
    fn start(test: &str) -> Result<Option<MailedCluster>> {
        let Some(mut mail) = MailServer::start(test)? else { return Ok(None) };
        mail.set_mode("accept")?;
        let settings =
            format!("[notifications]\nallow_domains = ['lab.test']\n{}", mail.format_settings("password"));
        let config = mail.home.write("server.toml", settings)?;
        let cluster = TestCluster::options().argument("--config").argument(config).up()?;
        cluster.apply("{name: small, type: amlcompute, size: Standard_D2s_v3, max_instances: 2}")?;
        cluster
            .tidegate("notify set --email me@lab.test --events default,canceled".split(' '))?
            .succeeded()?;
        Ok(Some(MailedCluster { cluster, mail }))
    }

    /// Submits a run of `kind` that executes `job`, which is a command job without a pool.
    fn submit(&self, kind: &str, name: &str, mut job: Value, options: &[&str]) -> Result<()> {
        match kind {
            "array" => job["tidegate"]["array"] = json!("4-5"),
            "gang" => {
                job["distribution"] = json!({"type": "pytorch"});
                job["resources"] = json!({"instance_count": 2});
            }
            "pipeline" => {
                job["compute"] = json!("small");
                job = json!({"type": "pipeline", "jobs": {"only": job}});
            }
            "sweep" => {
                let mut limits = json!({"max_total_trials": 2});
                if let Some(own) = job.as_object_mut().and_then(|keys| keys.remove("limits")) {
                    limits["trial_timeout"] = own["timeout"].clone();
                }
                let command = job["command"].as_str().context("a command")?;
                job["command"] = json!(format!("tidegate metric loss=${{{{search_space.x}}}}; {command}"));
                job = json!({
                    "type": "sweep", "trial": job, "sampling_algorithm": "grid", "limits": limits,
                    "search_space": {"x": {"type": "choice", "values": [2, 1]}},
                    "objective": {"goal": "minimize", "primary_metric": "loss"},
                });
            }
            _ => {}
        }
        if kind != "pipeline" {
            job["compute"] = json!("small");
        }
        let file = self.cluster.job(&job.to_string())?;
        self.cluster.tidegate([&["submit", &file, "--name", name], options].concat())?.succeeded()?;
        Ok(())
    }

    /// Checks that all views of the ended run `name` have each fact of its summary, and returns that with the email.
    fn compare(&self, name: &str, verb: &str) -> Result<(Value, String)> {
        let waited = self.cluster.tidegate(["wait", name])?.stderr;
        let shown = self.cluster.tidegate(["show", name])?.succeeded()?.stdout;
        let mailed = self.mail.wait_for_subject(&format!("run {name} of admin {verb}"))?;
        let outcome: Value = self.cluster.caller()?.get(&format!("/runs/{name}/outcome"))?.json()?;
        let list_texts = |key: &str| {
            let items = outcome[key].as_array().into_iter().flatten();
            Vec::from_iter(items.filter_map(|item| item["text"].as_str()))
        };

        let mut in_all_views = list_texts("advice");
        in_all_views.extend(outcome["log"]["error"].as_str());
        let mut in_last_lines = [in_all_views.clone(), list_texts("failures")].concat();
        let is_plural = name.starts_with("array") || name.starts_with("gang");
        if !is_plural {
            in_last_lines.extend(outcome["result"].as_str());
        }
        let mut in_mail = in_last_lines.clone();
        in_mail.extend(
            [&outcome["result"], &outcome["usage"], &outcome["best_trial"]["text"]]
                .into_iter()
                .filter_map(Value::as_str),
        );

        for (view, facts) in [(&shown, in_all_views), (&waited, in_last_lines), (&mailed, in_mail)] {
            for fact in facts {
                ensure!(view.contains(fact), "{name} lacks {fact:?} in:\n{view}");
            }
        }
        ensure!(mailed.contains(&format!("\n{}/runs/{name}?", self.cluster.url())), "{mailed}");
        Ok((outcome, mailed))
    }

    /// Runs `job` as each kind of run, and checks that every email has all of `wanted`.
    fn compare_kinds(&self, ending: &str, job: &Value, verb: &str, wanted: &[&str]) -> Result<()> {
        for kind in KINDS {
            let name = format!("{kind}-{ending}");
            self.submit(kind, &name, job.clone(), &[])?;
            let (outcome, mailed) = self.compare(&name, verb)?;
            ensure!(wanted.iter().all(|part| mailed.contains(part)), "{wanted:?}: {mailed}");
            ensure!((outcome["advice"] == json!([])) == (verb == "completed"), "{outcome}");
        }
        Ok(())
    }
}

#[test]
fn all_views_agree_on_an_error_and_on_a_signal() -> Result<()> {
    let Some(lab) = MailedCluster::start("all_views_agree_on_an_error_and_on_a_signal")? else {
        return Ok(());
    };
    let wanted =
        ["exit code 3", "Error:\n    loss is NaN, giving up\n", "FutureWarning", "tidegate run retry"];
    lab.compare_kinds("error", &json!({"command": WARNS_AND_FAILS}), "failed", &wanted)?;
    let listed: Value = lab.cluster.caller()?.get("/runs?last_errors=true&state=Failed")?.json()?;
    let single = listed["items"].as_array().into_iter().flatten().find(|run| run["name"] == "single-error");
    assert_eq!(single.context("the run")?["last_error"], "loss is NaN, giving up");

    lab.compare_kinds("signal", &json!({"command": "kill -KILL $$"}), "failed", &["killed by signal 9"])
}

#[test]
fn all_views_agree_on_a_time_limit_and_on_a_success() -> Result<()> {
    let Some(lab) = MailedCluster::start("all_views_agree_on_a_time_limit_and_on_a_success")? else {
        return Ok(());
    };
    let slow = json!({"command": "exec sleep 1000", "limits": {"timeout": 1}});
    lab.compare_kinds("slow", &slow, "failed", &["ran longer than", "more time"])?;
    lab.compare_kinds("good", &json!({"command": "true"}), "completed", &["Use:\n    took "])?;
    let (_, mailed) = lab.compare("sweep-good", "completed")?;
    ensure!(mailed.contains("Best trial:\n    sweep-good-2 with loss 1, x=1\n"), "{mailed}");
    Ok(())
}

#[test]
fn all_views_agree_on_a_cancellation_and_on_a_failed_dependency() -> Result<()> {
    let Some(lab) = MailedCluster::start("all_views_agree_on_a_cancellation_and_on_a_failed_dependency")?
    else {
        return Ok(());
    };
    let job = json!({"command": "exec sleep 1000"});
    for kind in KINDS {
        let first = format!("{kind}-first");
        let second = format!("{kind}-second");
        lab.submit(kind, &first, job.clone(), &[])?;
        lab.submit(kind, &second, job.clone(), &["--after", &first])?;
        lab.cluster.tidegate(["cancel", &first])?.succeeded()?;
        lab.compare(&first, "was cancelled")?;
        let (_, mailed) = lab.compare(&second, "was cancelled")?;
        ensure!(mailed.contains(&format!("it depends on run {first}")), "{mailed}");
        ensure!(mailed.contains(&format!("`tidegate run retry {second}`")), "{mailed}");
    }

    // In a chain, only the first run can be retried at once.
    for (name, options) in [("a", &["--hold"][..]), ("b", &["--after", "a"]), ("c", &["--after", "b"])] {
        lab.submit("single", name, job.clone(), options)?;
    }
    lab.cluster.tidegate(["cancel", "a"])?.succeeded()?;
    let (_, mailed) = lab.compare("c", "was cancelled")?;
    ensure!(mailed.contains("depends on run b") && mailed.contains("retry run a first"), "{mailed}");
    Ok(())
}

#[test]
fn all_views_agree_on_a_lack_of_memory() -> Result<()> {
    let Some(lab) = MailedCluster::start("all_views_agree_on_a_lack_of_memory")? else { return Ok(()) };
    let job = json!({"command": "python3 -c 'b = b\"x\" * (150 << 20)'", "resources": {"memory": "128Mi"}});
    lab.submit("single", "single", job.clone(), &[])?;
    lab.cluster.tidegate(["wait", "single"])?;
    if !lab.cluster.tidegate(["show", "single"])?.stdout.contains("memory are enforced") {
        tidegate_skip::report_skipped("all_views_agree_on_a_lack_of_memory", "memory is not limited here");
        return Ok(());
    }
    let (_, mailed) = lab.compare("single", "failed")?;
    ensure!(mailed.contains("`tidegate run continue single --memory 256Mi`"), "{mailed}");
    for kind in ["array", "pipeline", "sweep"] {
        lab.submit(kind, kind, job.clone(), &[])?;
        let (_, mailed) = lab.compare(kind, "failed")?;
        ensure!(mailed.contains("it may use 128 MiB") && mailed.contains("more memory"), "{mailed}");
    }
    Ok(())
}

#[test]
fn the_first_failed_element_is_mailed_while_the_others_run() -> Result<()> {
    let Some(lab) = MailedCluster::start("the_first_failed_element_is_mailed_while_the_others_run")? else {
        return Ok(());
    };
    let command = format!("[ $TIDEGATE_ARRAY_INDEX = 5 ] && exec sleep 1000; {WARNS_AND_FAILS}");
    lab.submit("array", "many", json!({"command": command, "display_name": "rates"}), &[])?;
    let mailed = lab.mail.wait_for_subject("run many (rates) of admin has a failed element")?;
    for part in
        ["1 of 2 elements failed", "giving up", "tidegate logs many --element 4", "tidegate run cancel many"]
    {
        ensure!(mailed.contains(part), "{part}: {mailed}");
    }
    lab.cluster.tidegate(["cancel", "many"])?.succeeded().map(drop)
}
