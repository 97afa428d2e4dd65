#!/bin/bash
# The first process of a virtual machine, whose root folder is that of the machine on which it runs. NAME and ADDRESS are
# arguments of its kernel. It runs each script that appears in /guest, and leaves its output and exit status there.
[ $$ = 1 ] || { echo 'this script is only for the first process of a guest' >&2; exit 1; }
export PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin HOME=/root LANG=C.UTF-8
mount -t proc proc /proc
mount -t sysfs sys /sys
mount -t cgroup2 cgroup2 /sys/fs/cgroup
mount -t tmpfs run /run
mknod /run/disk b 98 0
mount /run/disk /var/lib
mkdir -p /dev/shm /run/systemd/system
mount -t tmpfs shm /dev/shm
ln -sfn /proc/self/fd /dev/fd
hostname "$NAME"
ip link set lo up
ip address add "$ADDRESS/24" dev vec0
ip link set vec0 up

if [ "${SYSTEMD:-}" ]; then
  # The real systemd becomes the first process, and runs the loop below. It must not mount the host's file systems.
  : >/etc/fstab
  mkdir -p /run/systemd/system/multi-user.target.wants
  { echo '#!/bin/bash'; echo "export PATH=$PATH HOME=/root"; sed -n '/^shopt/,$p' "$0"; } >/run/tasks
  printf '[Service]\nExecStart=/bin/bash /run/tasks\n' >/run/systemd/system/tasks.service
  ln -s ../tasks.service /run/systemd/system/multi-user.target.wants/
  exec /lib/systemd/systemd --unit=multi-user.target
fi
systemctl boot
shopt -s nullglob
while :; do
  for script in /guest/*.sh; do
    task=${script%.sh}
    mv "$script" "$task.begun"
    {
      bash "$task.begun" >"$task.output" 2>&1 </dev/null
      echo $? >"$task.ended"
      mv "$task.ended" "$task.status"
    } &
  done
  sleep 0.1
done
