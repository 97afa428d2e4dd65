# Runs the cases of cases.txt, and prints how their output differs from what the file records.
#
#   run-cases.sh slurm|tidegate DIRECTORY [PATTERN]
#
# Slurm's commands must be those of that system. It needs a partition $PARTITION (default: lab) with two machines, each with at
# least 2 CPUs and 2 GPUs, which share DIRECTORY. PATTERN selects cases by name.
set -u
system=$1 work=$2 pattern=${3:-.}
export PARTITION=${PARTITION:-lab}
read -r FIRST SECOND < <(sinfo -h -N -p "$PARTITION" -o %N | xargs)
export FIRST SECOND

# Submits a job, and prints its ID.
submit() { sbatch --parsable -p "$PARTITION" "$@"; }
# Submits a job, waits for it, prints its output, and returns its exit code.
run() { local code=0; rm -f run.out; submit --wait -o run.out "$@" > /dev/null || code=$?; cat run.out; return $code; }
# Repeats a command until it succeeds.
await() { until "$@" > /dev/null 2>&1; do sleep 0.3; done; }
has_state() { [ "$(sacct -XnP -j "$1" -o State | cut -d ' ' -f 1 | sort -u)" = "$2" ]; }
is_gone() { [ -z "$(squeue -h -j "$1" -o %i)" ]; }
export -f submit run await has_state is_gone

# The nodes may run jobs as another user.
umask 0
mkdir -p "$work"
awk -v work="$work" -v own="$system>" '
  /^## / { name = work "/" $2; printf "" > (name ".sh"); printf "" > (name ".expected"); next }
  /^(both|slurm|tidegate)>/ { if ($1 == "both>" || $1 == own) { sub(/^[a-z]+> ?/, ""); print > (name ".expected") }; next }
  name { print > (name ".sh") }' "$(dirname "$0")/cases.txt"

failed=0
for script in "$work"/*.sh; do
  name=${script%.sh}
  [[ ${name##*/} =~ $pattern ]] || continue
  rm -rf "$name"; mkdir "$name"
  (cd "$name" && timeout 200 bash "$script" < /dev/null 2> "$name.errors" | sed -E "s/\b$FIRST\b/FIRST/g; s/\b$SECOND\b/SECOND/g; s/ +$//") > "$name.printed"
  if ! diff -u "$name.expected" "$name.printed"; then
    failed=1
    cat "$name.errors"
  fi
done
exit $failed
