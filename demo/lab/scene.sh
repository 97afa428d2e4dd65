# Two people share a machine with four simulated GPUs, and an urgent run preempts. Sourced by run.sh.
# shellcheck shell=bash

# Runs a `tidegate worker` command for the machine, which sees the simulated GPUs and no real ones.
run_worker() {
  env -u CUDA_VISIBLE_DEVICES PATH="$PWD/demo/lab/bin:$PATH" "$tidegate" worker "$@" --data "$home/data-gpu1"
}

# show_as USER TIDEGATE_ARGUMENTS...: works like `show`, with that user's token.
show_as() { prompt_user=$1 TIDEGATE_TOKEN=$(<"$home/$1.token") show "${@:2}"; }

# are_gpus_held_by RUN...: succeeds if the GPUs have exactly these holders, in any order. `-` stands for a free GPU.
are_gpus_held_by() {
  holds "sorted(','.join(h['run'] for h in g['holders']) or '-' for g in x['items']) == sorted('$*'.split())" gpu list --pool lab
}

has_resumed() { "$tidegate" run logs "$1" | grep 'starting at step [1-9]'; }

say "The GPUs are simulated: a script stands in for nvidia-smi. The worker, the runs and the scheduling are real."
show pool apply demo/lab/pool.yml
typed "tidegate worker join TOKEN --name gpu1 && tidegate worker run &"
token=$(value 'x["token"]' token create --for worker --pool lab) || fail "there is no token for the machine"
run_worker join "$token" --name gpu1 --cpus 4 --memory 1Gi >>"$home/worker.log" 2>&1 || fail "the machine cannot join"
run_worker run >>"$home/worker.log" 2>&1 &
worker=$!
for user in ann ben; do
  typed "tidegate user create $user > $user.token"
  "$tidegate" user create $user >"$home/$user.token" 2>"$home/output" || fail "$(<"$home/output")"
done
show quota set gpus 3 --for-each-user
check "the machine offers four GPUs" within 60 holds '[g["state"] for g in x["items"]] == ["free"] * 4' gpu list --pool lab

show_as ann submit demo/lab/job.yml --name train --gpus 3
show_as ben submit demo/lab/job.yml --name tune --gpus 1
check "Ann has three GPUs, and Ben has one" within 60 are_gpus_held_by train train train tune
show share --pool lab

show_as ben submit demo/lab/job.yml --name urgent --gpus 2 --time 10m
check "Ann's run has saved a checkpoint" within 60 holds '"checkpointed_at" in x' run show train
show run explain urgent
priority=$(sed -n 's/^ *tidegate run set urgent priority=//p' <<<"$output")
check "Ben's urgent run waits, and the operator learns which priority would start it" test -n "$priority"

show run set urgent "priority=$priority"
check "the urgent run has preempted Ann's, and no other" within 60 are_gpus_held_by urgent urgent tune -
show gpu list --pool lab
show_as ann run explain train
check "Ann learns that her run was preempted, and when it will go on" grep -qzE "was preempted once.*should start in" <<<"$output"

show_as ben cancel urgent
check "Ann's run has resumed from its checkpoint" within 60 has_resumed train
show_as ann run logs train
show cancel train tune
