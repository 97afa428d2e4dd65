#!/bin/bash
# The first process of a guest that has no network but its loopback device, and cannot write to the host's files. It runs the
# kernel's NFS server and a cluster. TOOLS has Debian's packages for NFS, unpacked; PROGRAM is tidegate.
[ $$ = 1 ] || { echo 'this script is only for the first process of a guest' >&2; exit 1; }
set -eEx
trap 'cat /run/lab/up.log; tidegate run list; echo o >/proc/sysrq-trigger' ERR
export PATH=/run/lab/bin:/usr/sbin:/usr/bin:/sbin:/bin HOME=/run/lab LD_LIBRARY_PATH=$TOOLS/usr/lib/$(uname -m)-linux-gnu
mount -t proc proc /proc
mount -t sysfs sys /sys
mount -t cgroup2 cgroup2 /sys/fs/cgroup
for folder in /run /var/tmp /var/lib; do mount -t tmpfs files $folder; done
mkdir -p /run/lab/{bin,lib,export} /var/lib/nfs/v4recovery
cd /run/lab
ln -s "$PROGRAM" bin/tidegate
ln -s /usr/lib/uml/modules lib/modules
modprobe -d . -a overlay nfsd nfsv4
mount -t overlay -o "lowerdir=$TOOLS/sbin:$TOOLS/usr/sbin:/usr/sbin" programs /usr/sbin
ip link set lo up

mount -t tmpfs export export
mkdir export/set
echo first >export/set/a
touch /var/lib/nfs/etab
mount -t nfsd nfsd /proc/fs/nfsd
exportfs -i -o rw,fsid=0,no_root_squash,no_subtree_check 127.0.0.1:$PWD/export
rpc.mountd -N 2 -N 3
rpc.nfsd -N 3 --grace-time 10 2

printf '[[datastores.allow]]\nhosts = ["127.0.0.1"]\n' >server.toml
tidegate up --config server.toml >up.log 2>&1 &
until grep -q 'http://' up.log; do kill -0 $!; sleep 0.2; done
echo '{name: share, type: nfs, server: 127.0.0.1, path: /}' >share.yml
echo '{name: two, type: amlcompute, size: Standard_D2s_v3, max_instances: 1}' >pool.yml
tidegate datastore apply share.yml
tidegate pool apply pool.yml

# job NAME INPUT_MODE OUTPUT_MODE COMMAND
job() {
  cat >$1.yml <<END
name: $1
compute: two
resources: {cpus: 1}
command: $4 cp \${{inputs.set}}/a \${{outputs.out}}
inputs: {set: {path: "azureml://datastores/share/paths/set", mode: $2}}
outputs: {out: {path: "azureml://datastores/share/paths/$1", mode: $3}}
tidegate: {grace_period: 0, data_timeout: 20}
END
  tidegate submit $1.yml
}
job mounted ro_mount rw_mount
job copied download upload
for name in mounted copied; do tidegate run wait $name; done
[ "$(cat export/mounted/a export/copied/a)" = $'first\nfirst' ]

job hangs ro_mount rw_mount 'touch /run/lab/began; until [ -e /run/lab/go ]; do sleep 0.1; done;'
until [ -e began ]; do sleep 0.2; done
rpc.nfsd 0
touch go
echo '{command: "true", compute: two, resources: {cpus: 1}}' >other.yml
tidegate submit other.yml --stream
tidegate run cancel hangs
tidegate run wait hangs || true
tidegate run show hangs | grep Canceled
while grep -q tidegate-mounts /proc/mounts; do sleep 0.2; done
[ "$(cat export/set/a)" = first ]
set +x
echo all is well
echo o >/proc/sysrq-trigger
