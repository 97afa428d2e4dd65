# Prints the demo's headings and commands, and counts its checks. Sourced by run.sh.
# shellcheck shell=bash

if [ -t 1 ] && [ -z "${NO_COLOR:-}" ]; then
  bold=$'\e[1m' dim=$'\e[2m' green=$'\e[32m' red=$'\e[31m' plain=$'\e[0m'
else
  bold='' dim='' green='' red='' plain=''
fi

checks=0

heading() { printf '\n%s%s%s\n' "$bold" "$1" "$plain"; }
say() { printf '  %s\n' "$1"; }
typed() { printf '  %s%s$ %s%s\n' "$dim" "${prompt_user:-}" "$1" "$plain"; }
indent() { while IFS= read -r line || [ -n "$line" ]; do say "  $line"; done; }

# Each part needs those before it, so the first failure ends the demo.
fail() {
  printf '  %s✗ %s%s\nThe last lines of the log of the server:\n' "$red" "$1" "$plain" >&2
  tail -n 30 "$home/server.log" >&2
  if [ -e "$home/worker.log" ]; then
    echo "The last lines of the log of the worker:" >&2
    tail -n 15 "$home/worker.log" >&2
  fi
  exit 1
}

# show_program PROGRAM ARGUMENTS...: prints a command, runs it, and prints its output indented. Sets `output` to that output.
show_program() {
  typed "$*"
  "$home/bin/$1" "${@:2}" 2>&1 | tee "$home/output" | indent || fail "the command failed"
  output=$(<"$home/output")
}

show() { show_program tidegate "$@"; }

# check DESCRIPTION COMMAND...: passes if the command succeeds.
check() {
  "${@:2}" >/dev/null 2>&1 || fail "$1"
  checks=$((checks + 1))
  printf '  %s✓%s %s\n' "$green" "$plain" "$1"
}

# within SECONDS COMMAND...: retries the command every quarter of a second until it succeeds.
within() {
  local end=$((SECONDS + $1))
  shift
  until "$@" >/dev/null 2>&1; do
    [ $SECONDS -lt $end ] || return 1
    sleep 0.25
  done
}

# value PYTHON_EXPRESSION TIDEGATE_ARGUMENTS...: evaluates the expression with the command's JSON output as `x`.
value() {
  local expression=$1
  shift
  "$tidegate" "$@" -o json 2>/dev/null | python3 -c "import json, sys; x = json.load(sys.stdin); print($expression)"
}
