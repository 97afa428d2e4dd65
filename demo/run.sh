#!/usr/bin/env bash
# Takes a model from data to endpoint on a local cluster, returns a run to spot, and shares simulated GPUs between two teams. Run
# `make demo`, or `demo/run.sh path/to/tidegate`. Everything happens in a temporary folder, which is removed at the end.
# With KEEP=1 the server stays up until Ctrl-C.
set -euo pipefail
cd "$(dirname "$0")/.."
tidegate=$(realpath "${1:?the path of the program is missing; usage: demo/run.sh target/release/tidegate}")
command -v python3 >/dev/null || { echo "the demo needs python3" >&2; exit 1; }
# shellcheck source=demo/tell.sh
source demo/tell.sh

home=$(mktemp -d "${TMPDIR:-/tmp}/tidegate-demo.XXXXXX")
server='' worker='' mail=''

# The user's contexts and settings are neither used nor changed.
for variable in "${!TIDEGATE_@}"; do unset "$variable"; done
export XDG_CONFIG_HOME=$home/config XDG_DATA_HOME=$home/share XDG_STATE_HOME=$home/state XDG_CACHE_HOME=$home/cache

# Under the name of one of Slurm's commands, the program acts as that command.
mkdir "$home/bin"
for name in tidegate sbatch squeue scancel; do ln -s "$tidegate" "$home/bin/$name"; done

# Processes of the demo: those that name its data folder or work in its folder.
demo_processes() {
  # Processes end while they are listed, so errors mean nothing. grep reads its pattern from standard input, or it would find itself.
  { grep -lFf - /proc/[0-9]*/cmdline <<<"$home/data" || true; find /proc/[0-9]*/cwd -maxdepth 0 -lname "$home/*" || true; } 2>/dev/null |
    cut -d/ -f3 | sort -u
}

stop_server() {
  [ -n "$server" ] || return 0
  kill -INT "$server" 2>/dev/null || true
  within 30 bash -c "! kill -0 $server" || kill -KILL "$server" 2>/dev/null || true
  wait "$server" 2>/dev/null || true
  server=''
}

# Leaving also stops the machine's runs, for which the server would otherwise wait.
stop_worker() {
  [ -n "$worker" ] || return 0
  run_worker leave >>"$home/worker.log" 2>&1 || echo "the demo's machine cannot leave the cluster: $(tail -n 1 "$home/worker.log")" >&2
  within 10 bash -c "! kill -0 $worker" || true
  worker=''
}

stop_mail() {
  [ -n "$mail" ] || return 0
  kill "$mail" 2>/dev/null || true
  wait "$mail" 2>/dev/null || true
  mail=''
}

stop_all() {
  stop_worker
  stop_server
  stop_mail
  # This shell works in the lab's folder, and would count as a process of the demo.
  cd /
}

clean_up() {
  stop_all
  local left
  left=$(demo_processes)
  # shellcheck disable=SC2086
  [ -z "$left" ] || kill -KILL $left 2>/dev/null || true
  within 10 rm -rf "$home" || echo "cannot remove $home" >&2
}
trap clean_up EXIT
trap 'exit 130' INT TERM

free_port() { python3 -c 'import socket; s = socket.socket(); s.bind(("127.0.0.1", 0)); print(s.getsockname()[1])'; }
leader() { value 'next(c["id"] for c in x["items"] if c["leader"])' controller list; }
# holds PYTHON_EXPRESSION TIDEGATE_ARGUMENTS...
holds() { [ "$(value "$@")" = True ]; }

heading "1. Three controllers, and a pool of low-priority nodes under a quota"
read -r mail_port < <(exec python3 demo/src/mail_server.py "$home/data-inbox" 2>"$home/mail.log") ||
  { cat "$home/mail.log" >&2; exit 1; }
mail=$!
cat >"$home/server.toml" <<END
[notifications]
allow_domains = ["example.com"]
smtp = {host = "127.0.0.1", port = $mail_port, tls = "none", from = "tidegate@example.com"}
END
address=127.0.0.1:$(free_port)
typed "tidegate up --controllers 3 --config server.toml &"
"$tidegate" up --controllers 3 --config "$home/server.toml" --data "$home/data" --http "$address" >"$home/server.log" 2>&1 &
server=$!
# Without its context, a command would ask the default address, where the user may have a server.
check "the server has started" within 60 holds 'bool(x["items"])' context list
show pool apply demo/pool.yml
show quota set standardDSv3Family 4 --tier low_priority
check "the pool has no node before there is work" holds 'not x["items"]' node list --pool spot

heading "2. A pipeline prepares the data, and a sweep tries six learning rates"
show data register wine demo/wine.csv
show submit demo/pipeline.yml --name wine
for trial in 1 2; do
  check "trial $trial trains, and has saved a checkpoint" within 60 holds '"checkpointed_at" in x' run show wine-tune-$trial
done
show run logs wine-prepare
show run explain wine-tune-6
check "the other trials wait for quota" grep -qi quota <<<"$output"

heading "3. A node is evicted, and the leader is killed"
show drill evict --pool spot --rate 300%/s --max-time 20s --notice 1s --at-most 1
former=$(leader)
process=$(tr -dc 0-9 <"$home/data/c$former/lock")
typed "kill -9 $process    # controller $former"
kill -KILL "$process"
# On a busy machine, the restarted controller may be back in time to win the election itself.
has_recovered() {
  ! kill -0 "$process" && holds "all(c['heard'] for c in x['items']) and any(c['leader'] for c in x['items'])" controller list
}
check "the cluster has a leader again, and the killed controller is back" within 60 has_recovered
show controller list

heading "4. The sweep goes on, and stops the trials that fall behind"
show run wait wine-tune
show run wait wine
evicted=wine-tune-1
holds 'len(x["attempts"]) > 1' run show $evicted || evicted=wine-tune-2
show run logs $evicted
check "the evicted trial went on from its checkpoint" grep -q "resuming after epoch" <<<"$output"
check "each rate counts once, none failed, and poor ones stopped early" \
  holds 'x["counts"]["completed"] + x["counts"]["stopped"] == 6 and x["counts"]["stopped"] > 0' run trials wine-tune
check "the pool has released its nodes" within 60 holds 'not x["items"]' node list --pool spot

heading "5. The best model is registered, deployed and asked"
show model show wine
show deploy wine --script demo/src/score.py --pool spot
"$tidegate" run download wine-prepare --all --out "$home/test" >/dev/null 2>&1
request=$(find "$home/test" -name request.json)
show endpoint invoke wine --request-file "$request"
right=$(python3 -c 'import json, sys; print(sum(map(int.__eq__, *map(json.loads, sys.argv[1:]))))' "$output" "$(<"${request%/*}/truth.json")")
check "the endpoint knows the cultivar of $right of 30 wines that no trial has seen" test "$right" -ge 27

heading "6. The planner replays these runs: what would more quota buy?"
question="+8 low-priority vcpu of standardDSv3Family"
typed "tidegate plan --from-cluster 1h --details '$question'"
# The answer, its curve, and how long the runs really waited; the assumptions follow them.
answer=$("$tidegate" plan --from-cluster 1h --details "$question") || fail "the planner has no answer"
awk '!NF { gaps++ } gaps < 2 || /^back-test/ { print "    " $0 }' <<<"$answer"
check "today's two nodes stand beside the answer, with their cost" grep -qE ' 2 x .*\(today\) +[$][0.]*[1-9]' <<<"$answer"

heading "7. A serverless run leaves spot VMs while there are none, and returns at a save"
show submit demo/spot.yml --name thrifty
is_on() { within 60 holds "x['vm']['tier'] == '$1' and 'checkpointed_at' in x" run show thrifty; }
price() { value 'x["vm"]["hourly_part"]' run show thrifty; }
check "it trains on a spot VM" is_on low_priority
show quota set standardDSv5Family 0 --tier low_priority
show drill evict --pool serverless-Standard_D2s_v5-low-priority --rate 300%/s --max-time 20s --notice 1s --at-most 1
check "without spot VMs, it continues on a dedicated one" is_on dedicated
dear=$(price)
show quota set standardDSv5Family none --tier low_priority
check "it is back on a spot VM" is_on low_priority
typed "tidegate show thrifty"
"$tidegate" show thrifty | grep -E '^(VM|price) |returns to' | indent
saving=$(awk "BEGIN { print int(100 - 100 * $(price) / $dear) }")
check "the return saves $saving% of \$$dear an hour" test "$saving" -gt 0
show cancel thrifty

# shellcheck source=demo/lab/scene.sh
source demo/lab/scene.sh

heading "All $checks checks passed in $SECONDS seconds"
if [ -n "${KEEP:-}" ]; then
  say "The server stays up until Ctrl-C, and Ann's run goes on. The portal's page GPUs has the timeline of the lab."
  say "For commands in another terminal:"
  say "  alias tidegate='XDG_CONFIG_HOME=$XDG_CONFIG_HOME $tidegate'"
  show ui --print
  wait "$server"
else
  stop_all
  check "no process of the demo is left" test -z "$(demo_processes)"
  say "The portal was at http://$address/. \`make demo KEEP=1\` leaves it up, and signs you in."
fi
