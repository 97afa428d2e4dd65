# Gives a machine of the lab two GPUs that only have names, Lightning, and Debian's Slurm, whose packages are unpacked in
# /shared/slurm. w1 is also Slurm's controller.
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
END
munged --force --key-file /shared/munge.key
[ "$(hostname)" != w1 ] || slurmctld
slurmd
