//! Tests which command lines are accepted.

use super::FullEdition;
use tidegate_commands::args::{Cli, TypedLine, expand_args, parse_frequent, program, tips::with_tip};
use tidegate_commands::help::build_documented;

fn parse(line: &str) -> Result<Cli, clap::Error> {
    let parser = program(&FullEdition);
    let args = expand_args(&parser, line.split_whitespace().map(Into::into).collect());
    let parsed = parser.try_get_matches_from(args).and_then(|found| Cli::from_matches(found, &FullEdition));
    if let Some(frequent) =
        parse_frequent(&line.split_whitespace().map(Into::into).collect::<Vec<_>>(), &FullEdition)
    {
        assert_eq!(
            Some(format!("{frequent:?}")),
            parsed.as_ref().ok().map(|cli| format!("{cli:?}")),
            "{line}"
        );
    }
    parsed
}

#[test]
fn frequent_commands_parse_without_building_the_full_parser() {
    for line in [
        "submit --wait -- true",
        "-o json --workspace lab submit job.yml",
        "sbatch -- --hold --wrap true",
        "as-slurm -- squeue -h",
        "ranks run plan",
        "run rm r --yes",
        "logs r -f",
        "ps",
        "ls",
        "status",
    ] {
        let line = format!("tidegate {line}");
        parse(&line).unwrap();
        assert!(
            parse_frequent(&line.split(' ').map(Into::into).collect::<Vec<_>>(), &FullEdition).is_some(),
            "{line}"
        );
    }
}

#[test]
fn top_level_aliases_do_not_collide_with_run_subcommands() {
    let program = program(&FullEdition);
    let run = program.find_subcommand("run").unwrap();
    for alias in program.get_subcommands().flat_map(clap::Command::get_all_aliases) {
        assert!(run.find_subcommand(alias).is_none(), "{alias}");
    }
}

#[test]
fn clap_definition_passes_debug_asserts() {
    program(&FullEdition).debug_assert();
}

#[test]
fn hold_drain_and_filter_command_lines_parse() {
    for line in [
        "tidegate run cancel n m",
        "tidegate run cancel --state Queued --state Running --pool p --experiment e --tag a=b --yes",
        "tidegate run cancel --all",
        "tidegate run hold n m",
        "tidegate run release n m",
        "tidegate run set n priority=80 team=none",
        "tidegate run delete n m",
        "tidegate run logs n --tail 5 -f",
        "tidegate run list --state Queued --state Running --since 2d",
        "tidegate node drain n7 --reason disks",
        "tidegate node resume n7",
        "tidegate node drain gpu1 --gpu 3 --reason ecc",
        "tidegate node resume gpu1 --gpu 3",
        "tidegate gpu list --pool lab --node gpu1 --state free",
        "tidegate pool drain p --reason disks",
        "tidegate pool resume p",
        "tidegate drain --force",
        "tidegate resume",
    ] {
        parse(line).unwrap_or_else(|error| panic!("{line}: {error}"));
    }
    for line in
        ["tidegate run cancel", "tidegate run cancel n --all", "tidegate run hold", "tidegate run set n"]
    {
        assert!(parse(line).is_err(), "{line}");
    }
}

#[test]
fn worker_token_and_join_command_lines_parse() {
    for line in [
        "tidegate worker run --data d",
        "tidegate worker join tdg1.x --name m1 --label disk=fast --label a=b --address h --data d",
        "tidegate worker join - --new",
        "tidegate worker status -o json",
        "tidegate worker leave",
        "tidegate worker unit",
        "tidegate token create --for worker --pool lab --expires 1h --uses 6",
        "tidegate token create --for worker --pool lab --cpus 8 --memory 60Gi --gpus 1 --url https://h:1",
        "tidegate token create --for controller --learner",
        "tidegate token list",
        "tidegate token delete 0123456789ab",
        "tidegate controller join tdg1.x --data d --listen 10.0.0.4:8771",
        "tidegate controller join tdg1.x --install --replaces c2",
        "tidegate controller join tdg1.x --data d --replaces 2",
        "tidegate node revoke n7",
    ] {
        parse(line).unwrap_or_else(|error| panic!("{line}: {error}"));
    }
    for line in [
        "tidegate token create",
        "tidegate token create --for worker",
        "tidegate token create --for worker --pool p --cpus 4",
        "tidegate token create --for worker --pool p --uses 0",
        "tidegate worker join",
        "tidegate worker join tdg1.x --label disk",
        "tidegate controller join tdg1.x",
    ] {
        assert!(parse(line).is_err(), "{line}");
    }
}

#[test]
fn plan_command_accepts_a_cluster_trace_or_scenario_file() {
    for line in [
        "tidegate plan --from-cluster 30d",
        "tidegate plan --policy new.yml --against 7d --seeds 5",
        "tidegate plan --trace t.csv --nodes 100 --paid --compare-with easy --report r.html --report r.csv",
        "tidegate plan scenario.yml nodes",
        "tidegate plan --trace t.csv --dates day-first --format table --nodes 5 --spot --prices p.yml",
    ] {
        parse(line).unwrap_or_else(|error| panic!("{line}: {error}"));
    }
    for line in [
        "tidegate plan --policy new.yml",
        "tidegate plan --from-cluster 30d --trace t.csv",
        "tidegate plan --trace t.csv --nodes 0",
        "tidegate plan --trace t.csv --dates european",
        "tidegate plan --trace t.csv --columns colour=red",
        "tidegate plan --compare-with esay",
        "tidegate plan --seeds 0",
    ] {
        assert!(parse(line).is_err(), "{line}");
    }
}

#[test]
fn login_and_context_command_lines_parse() {
    let fingerprint = "0a".repeat(32);
    for line in [
        "tidegate status --context lab",
        "tidegate login https://h:1,https://i:1 --name lab",
        &format!("tidegate login h:1 --fingerprint {fingerprint}"),
        "tidegate context list -o json",
        "tidegate context use lab",
        "tidegate context delete lab home",
    ] {
        parse(line).unwrap_or_else(|error| panic!("{line}: {error}"));
    }
    for line in ["tidegate login", "tidegate login h:1 --fingerprint abc", "tidegate context delete"] {
        assert!(parse(line).is_err(), "{line}");
    }
}

const VALID: &[&str] = &[
    "tidegate up",
    "tidegate up --data /d --http 127.0.0.1:0 --config c.toml",
    "tidegate up --controllers 3",
    "tidegate controller init --cluster sea --out d 10.0.0.1:1 10.0.0.2:1 [::1]:1",
    "tidegate controller run --config c.toml --join c1.join --record r",
    "tidegate controller add --learner --replaces c2 --out c4.join",
    "tidegate controller remove 2",
    "tidegate controller list --server a:1,b:2 -o json",
    "tidegate controller lead c3",
    "tidegate spec job.yml -o yaml",
    "tidegate submit job.yml",
    "tidegate submit -f job.yml --set a.b=c --set d=e --count 3 --name n --wait",
    "tidegate submit --file job.yml --stream -o json",
    "tidegate submit - --cpus 4 --memory 16Gi --gpus 0.5",
    "tidegate submit --gpus 1 --count 40 -- python train.py --lr 0.1 --name x -- y",
    "tidegate run list --state Running --tag a=b -o json --server http://h:1 --workspace w",
    "tidegate run show n --element 3",
    "tidegate run logs -f n --element 2 --only stderr",
    "tidegate run cancel n",
    "tidegate run retry n --element 1",
    "tidegate run explain n",
    "tidegate run download n --all --path d",
    "tidegate run wait n",
    "tidegate run keep n",
    "tidegate run keep n --until 2027-03-31",
    "tidegate run keep n --no-longer",
    "tidegate pool apply p.yml --name x",
    "tidegate pool list",
    "tidegate pool show p",
    "tidegate pool delete p --force",
    "tidegate submit job.yml --detach",
    "tidegate sweep --wait -- train {1,2}",
    "tidegate environment build e --wait",
    "tidegate deployment apply d.yml --wait",
    "tidegate deployment delete e.d --wait",
    "tidegate batch-endpoint invoke e --input d --no-wait",
    "tidegate controller delete 2",
    "tidegate user create ann --expires 1d --for-workspace w",
    "tidegate quota set all 2 --for-workspace w --team t --location eastus",
    "tidegate submit job.yml --spot",
    "tidegate plan --trace t.csv --spot",
    "tidegate usage --user ann",
    "tidegate cost --period 2026-01",
    "tidegate node list --pool p",
    "tidegate node show n7",
    "tidegate top n --pool p --interval 5s",
    "tidegate run logs n --rank 2",
    "tidegate run exec n",
    "tidegate run exec n --element 3 -it -- python -c x -o y",
    "tidegate run cp n:outputs/a . --rank 1",
    "tidegate run exec n --instance 1",
    "tidegate ssh-config --out f -o json",
    "tidegate ssh-proxy -- tidegate-n+3",
    "tidegate submit job.yml --stream --rank 1",
    "tidegate drill evict --pool p --rate 20%/h",
    "tidegate drill evict --pool p --rate 0.5%/min --max-time 1h30m --notice 0s --at-most 3 --seed 7 --dry-run",
    "tidegate size list",
    "tidegate size list --family standardDSv2Family -o json",
    "tidegate quota list",
    "tidegate quota set standardDSv2Family 8 --tier low_priority --region eastus --for-workspace w",
    "tidegate quota set all --for-workspace w --for-team t --nominal 4 --lending-limit 0 --budget 9/month",
    "tidegate quota set all --borrowing-limit none --budget none",
    "tidegate quota import usage.json --region eastus --dry-run",
    "tidegate quota set standardDSv2Family none",
    "tidegate workspace list",
    "tidegate workspace set w --max-running 3 --max-open none",
    "tidegate submit job.yml --after a --after b:failed --after c:ended --team t --max-concurrent 2",
    "tidegate status -o yaml",
    "tidegate sim fuzz --seeds 1000 --first 7 --threads 2 --stop-at-failure --without net.loss,process.crash",
    "tidegate sim fuzz --seeds 10 --mutant DropFence",
    "tidegate sim replay --seed 3 --skip-faults 1-3,7 --skip-requests 9 -o json",
    "tidegate sim replay --record r",
    "tidegate sim shrink --seed 3 --tries 10",
    "tidegate progress 40% epoch 4 of 10",
    "tidegate checkpoint",
    "tidegate completions bash",
    "tidegate man pages",
    "tidegate worker run --config c",
    "tidegate keeper --folder f --node n",
    "tidegate inside pack -- -x",
    "tidegate inside unpack -- . -x",
];

#[test]
fn valid_command_lines_are_accepted() {
    for line in VALID {
        assert!(parse(line).is_ok(), "{line}: {}", parse(line).unwrap_err());
    }
}

#[test]
fn wrong_command_lines_are_usage_errors() {
    for line in [
        "tidegate",
        "tidegate up --controllers 2",
        "tidegate controller init --out d",
        "tidegate controller init --out d host:1",
        "tidegate controller run",
        "tidegate controller add",
        "tidegate controller remove",
        "tidegate controller lead first",
        "tidegate submit",
        "tidegate submit --",
        "tidegate submit a.yml -f b.yml",
        "tidegate submit --like a -- true",
        "tidegate submit a.yml --memory 16",
        "tidegate submit a.yml --cpus 0",
        "tidegate submit a.yml --count 0",
        "tidegate submit a.yml --wait --stream",
        "tidegate submit a.yml --wait --no-wait",
        "tidegate deployment apply d.yml --wait --detach",
        "tidegate run download n --all --output-name m",
        "tidegate sim fuzz",
        "tidegate sim fuzz --seeds 0",
        "tidegate sim fuzz --seeds 1 --mutant Nonsense",
        "tidegate sim fuzz --seeds 1 --without net.nonsense",
        "tidegate sim replay",
        "tidegate sim replay --seed 1 --record r",
        "tidegate quota set f many",
        "tidegate quota set f",
        "tidegate quota set f 4 --nominal 4",
        "tidegate quota set gpus 4 --for-team t --for-user u",
        "tidegate quota set f --budget 4/year",
        "tidegate quota import usage.json",
        "tidegate workspace set w",
        "tidegate workspace set w --max-open many",
        "tidegate submit a.yml --after b:done",
        "tidegate submit a.yml --rank 1",
        "tidegate run exec n --rank 1 --element 0",
        "tidegate drill evict --pool p",
        "tidegate drill evict --rate 20%/h",
        "tidegate drill evict --pool p --rate often",
        "tidegate drill evict --pool p --rate 20%/h --max-time ever",
        "tidegate submit a.yml --max-concurrent 0",
        "tidegate status -o xml",
        "tidegate man",
        "tidegate nonsense",
    ] {
        assert_eq!(parse(line).unwrap_err().exit_code(), 2, "{line}");
    }
}

/// A script for Slurm takes arguments, so the file decides.
#[test]
fn submit_rejects_a_job_file_combined_with_a_command() {
    let refused = parse("tidegate submit a.yml -- true").unwrap().run(&FullEdition).unwrap_err();
    assert!(refused.code() == 2 && refused.to_string().contains("cannot be used with a command"));
}

#[test]
fn flag_names_are_consistent_across_commands() {
    for noun in program(&FullEdition).get_subcommands() {
        for verb in noun.get_subcommands().chain([noun]) {
            let place = format!("{} {}", noun.get_name(), verb.get_name());
            let option = |long| verb.get_arguments().find(|arg| arg.get_long() == Some(long));
            if verb.get_name() == "apply" {
                assert_eq!(option("file").and_then(clap::Arg::get_short), Some('f'), "{place}");
            }
            if verb.get_name() == "delete" {
                assert!(noun.find_subcommand("list").is_some(), "{place}");
            }
            assert!(option("pool").is_none_or(|arg| arg.get_short() == Some('p')), "{place}");
            assert!(
                verb.get_arguments().all(|arg| arg.get_short() != Some('d') || arg.get_id() != "detach"),
                "{place}"
            );
            for (long, value) in [("pool", "NAME"), ("experiment", "NAME"), ("limit", "N")] {
                assert!(
                    option(long).is_none_or(|arg| arg.get_value_names().unwrap()[0] == value),
                    "{place} --{long}"
                );
            }
        }
    }
}

#[test]
fn run_subcommands_work_at_top_level_unless_ambiguous() {
    for line in
        ["explain n", "-o json wait n", "-ojson --workspace=w logs n", "ls", "whoami", "pool help apply"]
    {
        parse(&format!("tidegate {line}")).unwrap_or_else(|error| panic!("{line}: {error}"));
    }
    assert!(parse("tidegate delete pool small").is_err() && parse("tidegate rm n").is_err());
}

#[test]
fn spellings_of_other_tools_parse_like_the_documented_flags() {
    for (shown, hidden) in [
        ("submit j --time 1h --nodes 2 --spot", "submit j --timeout 1h --num-nodes 2 --use-spot"),
        ("sweep --no-wait -- x", "sweep --detach -- x"),
        ("download n --out d", "download n --path d"),
        ("download n --out d", "download n -p d"),
        ("run best n --out d", "run best n -p d"),
        ("model download m --out d", "model download m -p d"),
        ("endpoint invoke e --body x", "endpoint invoke e --data x"),
        ("endpoint invoke e --input d --nodes 2", "endpoint invoke e --input d --instance-count 2"),
        ("data files lab", "data ls lab"),
        ("list", "ps"),
        ("list --state Failed", "ls --state Failed"),
        ("show n", "inspect n"),
        ("cancel n m", "kill n m"),
        ("run delete n", "run rm n --yes"),
        ("model delete m:1", "model delete m:1 -y"),
    ] {
        let [shown, hidden] =
            [shown, hidden].map(|line| format!("{:?}", parse(&format!("tidegate {line}")).unwrap()));
        assert_eq!(shown, hidden);
    }
}

#[test]
fn mistyped_command_lines_get_a_working_suggestion() {
    let program = build_documented(&FullEdition);
    for (typed, wanted) in [
        ("submit --gpus 1 python3 train.py --lr 1", "`tidegate submit --gpus 1 -- python3 train.py --lr 1`"),
        ("sweep ./train {1,2}", "`tidegate sweep -- ./train '{1,2}'`"),
        ("submit job.yml --image x", "--environment"),
        ("submit job.yml --retrys 2", "`--retries`"),
        ("submit job.yml --resume a", "`--from-checkpoint RUN`"),
        ("fork a", "`tidegate submit --from-checkpoint NAME --like NAME`"),
        ("run retry a --memory 1Gi", "`tidegate continue`"),
        ("run train.py", "`tidegate submit -- train.py`"),
        ("--context lab --token secret stop a", "`tidegate --context lab --token TOKEN cancel a`"),
        ("srun -n 4 hostname", "`tidegate submit --stream -- python3 train.py`"),
        ("scontrol show job 7", "`tidegate show 7`"),
        ("scontrol show nodes", "`tidegate node list`"),
        ("scontrol update JobId=7 TimeLimit=9", "`tidegate run set NAME time="),
        ("launch task.yaml", "`tidegate submit -- python3 train.py`"),
        ("jobs cancel -n a", "`tidegate run cancel NAME`"),
        ("wiat a", "`tidegate wait`"),
        ("jobs queue", "`tidegate list`"),
        ("down mine", "`tidegate cancel mine`"),
        ("book", "`tidegate booking apply --name NAME --for-me"),
        ("list pools", "`tidegate pool list`"),
        ("delete pool small", "`tidegate pool delete small`"),
        ("delete a", "`tidegate run delete a`"),
        ("run delete --state failed", "`tidegate list --state Failed -q`"),
        ("srun -c 1 --mem=1G true", "`tidegate submit --stream -c 1 --mem=1G -- true`"),
        ("sumbit", "`tidegate submit`"),
        ("transfers", "`tidegate help`"),
        ("run view a", "`tidegate show a`"),
        ("sweep --timeout 1h -- x", "`--max-time`"),
        ("app list", "`tidegate help`"),
        ("pol list", "`tidegate pool`"),
        ("run touch a", "`tidegate help run`"),
        ("run logs a --since 1h", "logs [OPTIONS] <NAME>"),
    ] {
        let args: Vec<String> = typed.split(' ').map(str::to_owned).collect();
        let error = program.clone().no_binary_name(true).try_get_matches_from(&args).unwrap_err();
        let message = with_tip(error, &TypedLine::read(&program, &args)).to_string();
        assert!(message.contains(wanted) && message.matches("tip:").count() == 1, "{typed}: {message}");
    }
}
