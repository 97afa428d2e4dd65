# Two teams share a machine with four simulated GPUs, and one takes back what the other has borrowed. Sourced by run.sh.
# shellcheck shell=bash

# sbatch uploads the current directory or writes its output there, so that must not be in the repository.
cp -r demo/lab "$home/lab"
cd "$home/lab"

# Runs a `tidegate worker` command for the machine, which sees the simulated GPUs and no real ones.
run_worker() {
  env -u CUDA_VISIBLE_DEVICES PATH="$PWD/bin:$PATH" "$tidegate" worker "$@" --data "$home/data-gpu1"
}

# show_as USER PROGRAM ARGUMENTS...: works like `show_program`, with that user's token.
show_as() { prompt_user=$1 TIDEGATE_TOKEN=$(<"$home/$1.token") show_program "${@:2}"; }

# are_gpus_held_by RUN...: succeeds if the GPUs have exactly these holders, in any order. `-` stands for a free GPU.
are_gpus_held_by() {
  holds "sorted(','.join(h['run'] for h in g['holders']) or '-' for g in x['items']) == sorted('$*'.split())" gpu list --pool lab
}

has_resumed_at() { "$tidegate" run logs train | grep "starting at step $1 "; }

heading "8. A lab is set up from one file, and a Slurm script joins the queue"
say "Scripts stand in for nvidia-smi and for the mail server. The worker, the runs and the scheduling are real."
show apply policy.yml
typed "tidegate worker join TOKEN --name gpu1 && tidegate worker run &"
token=$(value 'x["token"]' token create --for worker --pool lab) || fail "there is no token for the machine"
run_worker join "$token" --name gpu1 --cpus 4 --memory 1Gi >>"$home/worker.log" 2>&1 || fail "the machine cannot join"
run_worker run >>"$home/worker.log" 2>&1 &
worker=$!
for user in ann ben; do
  typed "tidegate user token $user > $user.token"
  "$tidegate" user token $user >"$home/$user.token" 2>"$home/output" || fail "$(<"$home/output")"
done
check "the machine offers four GPUs" within 60 holds '[g["state"] for g in x["items"]] == ["free"] * 4' gpu list --pool lab

show_as ann tidegate notify set --email ann@example.com --events preempted
show_as ann tidegate submit job.yml --name train --gpus 3
check "Ann's training has three GPUs" within 60 are_gpus_held_by train train train -
show_as ben sbatch finetune.sbatch
job=$(sed -n 's/^Submitted batch job //p' <<<"$output")
show_as ben squeue --partition lab
check "Ben's job needs two, so it waits" grep -qE "$job .* PD " <<<"$output"

heading "9. Each team is guaranteed two GPUs. Ann's run gives way, and she learns why"
check "Ann's run has saved a checkpoint" within 60 holds 'bool(x["items"])' run saves train
show apply guarantees.yml --dry-run
check "the preview names the run that would be stopped" grep -qzE 'would be stopped.*train' <<<"$output"
show apply guarantees.yml
check "Ben's job has taken its team's GPUs" within 60 are_gpus_held_by "$job" "$job" - -
show share --pool lab
reason="preempted by run $job, which is within the guarantee of team nlp"
check "Ann's run names the rule, and whom it served" holds "x['attempts'][0]['stop_reason'] == '$reason'" run show train
check "Ann has got an email" within 60 grep -q '^To: ann@example.com' "$home/data-inbox"
indent <"$home/data-inbox"
show_as ann tidegate run explain train
check "she learns when her run will go on" grep -q "should start in" <<<"$output"
show_as ann tidegate run saves train

"$tidegate" download train --checkpoint --out "$home/saved" >"$home/output" 2>&1 || fail "$(<"$home/output")"
step=$(cat "$(find "$home/saved" -name step)")
show_as ben scancel "$job"
check "Ann's run has resumed from its last save, at step $step" within 60 has_resumed_at "$step"
show_as ann tidegate run logs train
