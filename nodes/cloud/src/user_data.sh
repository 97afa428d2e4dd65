# Installs Tidegate on a new VM, and joins. If anything fails, the VM powers off, and the controller reads why on its console.
set -eu
trap 'code=$?; [ $code = 0 ] || { echo "tidegate: $step failed with exit code $code"; power_off; }' EXIT
step='the installation'
root=$(cd "$root" && pwd)
root=${root%/}
program=$root/usr/local/bin/tidegate data=$root/var/lib/tidegate-worker
mkdir -p "${program%/*}" "$data"
chmod 700 "$data"
printf '%s\n' "$vm" >"$data/vm.json"

# Tries for ten minutes: the network may not be up, or the controllers are electing a leader.
again() {
  until_then=$(($(date +%s) + 600))
  until "$@"; do
    [ "$(date +%s)" -lt $until_then ] || return 1
    sleep 3
  done
}

# The digest proves the program, so the certificate need not.
download() {
  for server in $servers; do
    if command -v curl >/dev/null; then
      curl -fsSk --noproxy '*' --connect-timeout 10 -m 300 -o "$program" "$server/api/v1/program" || continue
    else
      wget -q --no-proxy --no-check-certificate -T 30 -t 1 -O "$program" "$server/api/v1/program" || continue
    fi
    echo "$digest  $program" | sha256sum -c >/dev/null && return
  done
  return 1
}

# Only a controller that cannot be reached, exit code 4, is asked again.
join() {
  joined=0
  printf '%s' "$token" | "$program" worker join - --name vm --data "$data" || joined=$?
  [ $joined != 4 ]
}

step="the download from $servers"
again download
chmod 755 "$program"
step='the setup script of the pool'
if [ "$setup" ]; then "$(command -v bash || echo sh)" -ec "$setup" </dev/null; fi
step='joining'
again join
[ $joined = 0 ]

step='the start of the agent'
if [ -d "$root/run/systemd/system" ]; then
  # As root, which may power off, make cgroups and start containers.
  "$program" worker unit | sed '/^User=/s/=.*/=root/' >"$root/etc/systemd/system/tidegate-worker.service"
  systemctl enable --now tidegate-worker
else
  setsid "$program" worker run --data "$data" </dev/null >>"$data/agent.log" 2>&1 &
fi
