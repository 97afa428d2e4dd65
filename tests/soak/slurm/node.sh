# Gives a machine of the lab two GPUs that only have names, Lightning, and Debian's Slurm, whose packages are unpacked in
# /shared/slurm. w1 is also Slurm's controller, and has its accounting.
set -eu
cp -a /shared/slurm/usr/. /usr
cp -a /shared/slurm/python/. "$(python3 -c 'import site; print(site.getsitepackages()[0])')"
cp /shared/hosts /etc/hosts
printf '#!/bin/sh\n[ "$1" != -L ] || printf "GPU %%s: A100\\n" 0 1\n' > /usr/local/bin/nvidia-smi
# Without these two options, PyTorch 1.13 fails under Python 3.11, which Debian 12 has.
printf '#!/bin/sh\nexec python3 -m torch.distributed.run --redirects 1 --tee 1 "$@"\n' > /usr/local/bin/torchrun
chmod 755 /usr/local/bin/nvidia-smi /usr/local/bin/torchrun
mkdir -p /etc/slurm /var/spool/slurmd /var/spool/slurmctld /run/munge /var/log/munge /var/lib/munge
for number in 0 1; do mknod /run/gpu$number c 1 $((3 + 2 * number)); done
echo 'Name=gpu File=/run/gpu[0-1]' > /etc/slurm/gres.conf
cat > /etc/slurm/slurm.conf <<END
ClusterName=lab
SlurmctldHost=w1
StateSaveLocation=/var/spool/slurmctld
SlurmctldLogFile=/var/log/slurmctld.log
SlurmdLogFile=/var/log/slurmd.log
SlurmdParameters=config_overrides
ProctrackType=proctrack/linuxproc
SelectType=select/cons_tres
SelectTypeParameters=CR_CPU
MpiDefault=pmix
GresTypes=gpu
NodeName=w[1-2] CPUs=2 RealMemory=1000 Gres=gpu:2
PartitionName=lab Nodes=ALL
AccountingStorageType=accounting_storage/slurmdbd
AccountingStorageHost=w1
SchedulerParameters=batch_sched_delay=0,sched_interval=2
KillWait=5
END
munged --force --key-file /shared/munge.key
if [ "$(hostname)" = w1 ]; then
  mkdir /var/lib/accounting
  # Slurm adds users with stored procedures, which need the database's own tables.
  { printf 'CREATE DATABASE mysql;\nUSE mysql;\n'; cat /usr/share/mysql/mysql_system_tables.sql; } |
    mariadbd --no-defaults --user=root --datadir=/var/lib/accounting --innodb-log-file-size=16M --bootstrap > /var/log/mariadbd.log 2>&1
  setsid mariadbd --no-defaults --user=root --datadir=/var/lib/accounting --socket=/run/accounting.sock --bind-address=127.0.0.1 \
    --skip-grant-tables --innodb-log-file-size=16M > /var/log/mariadbd.log 2>&1 < /dev/null &
  (umask 077; cat > /etc/slurm/slurmdbd.conf) <<END
DbdHost=localhost
SlurmUser=root
LogFile=/var/log/slurmdbd.log
StorageType=accounting_storage/mysql
StorageHost=127.0.0.1
StorageUser=root
END
  timeout 120 sh -c 'until [ -S /run/accounting.sock ]; do sleep 0.2; done; slurmdbd; until sacctmgr list cluster; do sleep 0.5; done' > /dev/null 2>&1
  slurmctld
fi
slurmd
