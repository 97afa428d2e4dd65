# Starts a machine in new namespaces, in which nothing that it mounts is seen outside:
#   sh boot.sh FOLDER SYSTEM SHARED NAME
# FOLDER has the machine's disk, which outlives its processes. SYSTEM has files that come on top of this machine's /usr.
# SHARED is the folder /shared of all machines of a test.
set -eu
umask 022
folder=$1 system=$2 shared=$3 name=$4
hostname "$name"

disk=$folder/disk
first=$([ -d "$disk" ] || echo yes)
mkdir -p "$disk"
mount --bind "$disk" "$disk"
cd "$disk"
mkdir -p dev etc home mnt proc root run shared sys tmp usr var/cache/apt/archives/partial var/lib/apt/lists/partial \
  var/lib/dpkg var/log var/tmp
chmod 700 root
chmod 1777 tmp var/tmp
ln -sfn /run var/run
for part in bin sbin lib lib32 lib64 libx32; do
  if [ -L "/$part" ]; then
    ln -sfn "$(readlink "/$part")" "$part"
  elif [ -d "/$part" ]; then
    mkdir -p "$part"
    mount --bind -o ro "/$part" "$part"
  fi
done

# The programs and packages of this machine, without its data.
for part in etc usr var/lib/dpkg; do
  layer=$folder/layers/$part
  mkdir -p "$layer/upper" "$layer/work" "$system/$part"
  mount -t overlay overlay -o "lowerdir=$system/$part:/$part,upperdir=$layer/upper,workdir=$layer/work" "$part"
done
chmod 755 "$shared"
mount --bind "$shared" shared
mount -t proc proc proc
mount --rbind /sys sys
mount --rbind /dev dev
mount -t tmpfs tmpfs dev/shm
mount -t tmpfs tmpfs run
mkdir -p run/systemd/system

if [ "$first" ]; then
  echo "$name" >etc/hostname
  # As Debian's installer writes it: the machine's own name leads to loopback.
  printf '127.0.0.1\tlocalhost\n127.0.1.1\t%s\n' "$name" >etc/hosts
  tr -d - </proc/sys/kernel/random/uuid >etc/machine-id
  # The host's enabled units must not start on the test machine.
  rm -rf etc/systemd/system
  mkdir -p etc/systemd/system
fi
cat /proc/sys/kernel/random/uuid >run/boot_id
mount --bind run/boot_id proc/sys/kernel/random/boot_id

# The shell reaps processes whose parent has ended, like every first process. A virtual machine starts its units itself.
exec chroot . sh -c 'echo >/run/booted; [ -e /guest ] || systemctl boot; while :; do sleep 3600; done'
