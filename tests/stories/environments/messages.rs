//! Expressions in variables are filled in, and mistakes around environments are told with their place and the way out.

use anyhow::{Result, ensure};
use tidegate_tests::TestCluster;

#[test]
fn expressions_in_variables_are_expanded_and_errors_are_explained() -> Result<()> {
    let cluster = TestCluster::up()?;
    let job = "command: 'test \"$MODEL\" = ${{outputs.model}}/a && echo \"$TEXT\"'\noutputs: {model: }\n\
               inputs: {rate: '${{secrets.other}}'}\nenvironment_variables:\n  MODEL: ${{outputs.model}}/a\n  \
               TEXT: ${{ inputs.rate }} ${{name}}\n  TEMPLATE: ${{ own }}\n";
    let ran =
        cluster.tidegate(["submit", &cluster.job(job)?, "--name", "filled", "--stream"])?.succeeded()?;
    assert_eq!(ran.stdout, "${{secrets.other}} filled\n", "a value is no expression");

    let misspelt = cluster.job(&job.replace("MODEL: ${{outputs.model", "MODEL: ${{outputs.modle"))?;
    let plain = cluster.job("command: 'true'\n")?;
    let pool = "type: amlcompute\nname: p\ntidegate:\n  boot_failure_rate: \"0.25\"\n";
    let pool = cluster.home().write("pool.yml", pool)?.display().to_string();
    let server =
        cluster.home().write("late.toml", "[mirrors]\na = 'b'\noutside = false\n")?.display().to_string();
    for (command, expected) in [
        (&["submit", &misspelt][..], [":5:3: environment_variables.MODEL", "outputs.model"]),
        (
            &["submit", &plain, "--environment", "python:3.11"],
            ["no environment", "--environment library/python:3.11"],
        ),
        (
            &["pool", "apply", &pool],
            ["pool.yml:4:", "tidegate.boot_failure_rate: expected a number without quotes"],
        ),
        (&["up", "--config", &server], ["late.toml:3: `outside`", "to the top"]),
    ] {
        let refused = cluster.tidegate(command)?;
        ensure!(expected.iter().all(|part| refused.stderr.contains(part)), "{refused}");
    }
    Ok(())
}
