# Installs Tidegate on a new VM, and joins. If anything fails, the VM powers off, and the controller reads why on its console.
set -eu
# The pause lets the last lines reach the console before the shutdown ends cloud-init.
trap 'code=$?; [ $code = 0 ] || { echo; echo "tidegate: $step failed with exit code $code"; sleep 1; power_off; }' EXIT
begin() {
  step=$1
  echo "tidegate: starting $step"
}
begin 'the installation'
root=$(cd "$root" && pwd)
root=${root%/}
program=$root/usr/local/bin/tidegate data=$root/var/lib/tidegate-worker
mkdir -p "${program%/*}" "$data"
# cloud-init sets none of these.
user=$(id -un 2>/dev/null) || user=tidegate
[ "${HOME:-}" ] || mkdir -p "$root/root"
export HOME="${HOME:-$root/root}" USER="${USER:-$user}" LOGNAME="${LOGNAME:-$user}" PATH="$PATH:${program%/*}"
# Azure delivers events only some minutes after the first request for them.
[ -z "$events" ] || curl -s --noproxy '*' -m 130 -H Metadata:true "$events" >/dev/null 2>&1 &
if [ "$pod_end" ]; then
  # The runtime reads the two streams separately, so an error could be logged after the line that reports its step.
  exec 2>&1
  # The kubelet's SIGTERM is the notice of an eviction. The argument is the Pod's grace period.
  grace=$1
  : >"$pod_end"
  # A Pod that has overfilled its volume is killed within two seconds. Its runs must fail, so they get no notice.
  trap '[ -s "$pod_end" ] || { end=$(($(date +%s) + grace)); sleep 3; echo $end >"$pod_end"; }' TERM
  # GKE mounts the GPU driver here, and leaves the search paths to the image.
  [ ! -d "$driver/bin" ] || PATH=$PATH:$driver/bin
  [ ! -d "$driver/lib64" ] || export LD_LIBRARY_PATH="${LD_LIBRARY_PATH:+$LD_LIBRARY_PATH:}$driver/lib64"
fi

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
  found=$(command -v tidegate) || found=
  for own in "$found" "${found%/*}/../libexec/tidegate/tidegate"; do
    echo "$digest  $own" | sha256sum -c >/dev/null 2>&1 || continue
    [ "$own" = "$program" ] || cp "$own" "$program"
    return
  done
  for server in $servers; do
    if command -v curl >/dev/null; then
      curl -fsSk --noproxy '*' --connect-timeout 10 -m 300 -o "$program" "$server/api/v1/program" || continue
    elif command -v wget >/dev/null; then
      wget -q --no-proxy --no-check-certificate -T 30 -t 1 -O "$program" "$server/api/v1/program" || continue
    elif command -v python3 >/dev/null; then
      no_proxy='*' python3 -c 'import ssl, sys, urllib.request as web
sys.stdout.buffer.write(web.urlopen(sys.argv[1], timeout=30, context=ssl._create_unverified_context()).read())' \
        "$server/api/v1/program" >"$program" || continue
    else
      echo 'tidegate: the image needs curl, wget or python3'
      exit 1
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

begin "the download from $servers"
again download
chmod 755 "$program"
begin "a test of the controller's program on this image"
"$program" --version
begin 'the setup script of the pool'
shell=$(command -v bash || command -v sh)
SHELL=$shell LANG=${LANG:-C.UTF-8} DEBIAN_FRONTEND=noninteractive "$shell" -ec "$setup" </dev/null
# Only now, since the setup script may install its own.
for tool in uv py-spy; do
  if ! command -v $tool >/dev/null && command -v python3 >/dev/null; then
    printf '%s' "$install_tool" >"${program%/*}/$installer"
    chmod 755 "${program%/*}/$installer"
    ln -sf "$installer" "${program%/*}/$tool"
  fi
done
# Also only now, since the setup script may use the disks itself.
[ -z "$disk_model" ] || use_local_disks || echo 'tidegate: the local disks cannot be used, so runs use the system disk'
chmod 700 "$data"
printf '%s\n' "$vm" >"$data/vm.json"
begin 'joining'
again join || exit $joined
[ $joined = 0 ] || exit $joined

begin 'the start of the agent'
if [ "$pod_end" ]; then
  begin 'the agent'
  "$program" worker run --data "$data" </dev/null &
  # A signal ends `wait` too. With exit code 6 the node has left its cluster.
  until wait $!; do
    code=$?
    kill -0 $! 2>/dev/null || exit $((code == 6 ? 0 : code))
  done
elif [ -d "$root/run/systemd/system" ]; then
  # As root, which may power off, make cgroups and start containers.
  "$program" worker unit | sed '/^User=/s/=.*/=root/' >"$root/etc/systemd/system/tidegate-worker.service"
  systemctl enable --now tidegate-worker
else
  setsid "$program" worker run --data "$data" </dev/null >>"$data/agent.log" 2>&1 &
fi
