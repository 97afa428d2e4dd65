# The first process of a guest. It turns the disk into a cloud's image, and hands over to systemd. ADDRESS is an argument of
# the kernel.
set -eu
[ $$ = 1 ] && [ -b /dev/ubda ] || { echo 'this script is only for a User-Mode Linux guest' >&2; exit 1; }
export PATH=/usr/sbin:/usr/bin
mount -t proc proc /proc

# With this data source alone, cloud-init asks no metadata service.
mkdir -p /etc/cloud/cloud.cfg.d /var/lib/cloud/seed/nocloud
cat >/etc/cloud/cloud.cfg.d/99_test.cfg <<END
datasource_list: [NoCloud]
network: {config: disabled}
apt: {preserve_sources_list: true}
locale: false
resize_rootfs: false
ssh_genkeytypes: []
END
mv /root/user-data /var/lib/cloud/seed/nocloud
printf 'instance-id: guest\nlocal-hostname: guest\n' >/var/lib/cloud/seed/nocloud/meta-data
dpkg --install /root/cloud-init_*.deb

echo 'deb [trusted=yes] http://10.79.0.1/debian ./' >/etc/apt/sources.list
ip address add "$ADDRESS/24" dev vec0
ip link set vec0 up
exec /lib/systemd/systemd
