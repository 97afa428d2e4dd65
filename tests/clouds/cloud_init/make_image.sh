#!/bin/sh
# Builds the disk of a minimal Debian, and the mirror that its guests use: make_image.sh DIRECTORY PIP
# Like a cloud's image it has neither pip nor uv. cloud-init is only downloaded here: each guest installs it itself.
set -eu
mkdir -p "$1/mirror/debian"
cd "$1"
needed=$(apt-cache depends cloud-init | sed -n 's/^ *|\?Depends: \([a-z]\)/\1/p' | paste -sd,)
mmdebstrap --quiet --variant=apt --include="systemd-sysv,udev,dbus,iproute2,curl,ca-certificates,$needed" \
  "$(. /etc/os-release && echo "$VERSION_CODENAME")" root
: >root/etc/resolv.conf
(cd root/root && apt-get download -qq cloud-init)
# The provider passes the first program of a guest as its second disk.
printf '#!/bin/sh\ntar -xf /dev/ubdb -C /root && exec sh /root/first_boot.sh\n' >root/first-boot
chmod 755 root/first-boot
mkfs.ext4 -q -d root disk.ext4 8G
rm -r --one-file-system root

for package in uv pip packaging numpy; do
  "$2" download --quiet --no-deps --only-binary :all: --dest "mirror/simple/$package" \
    --python-version "$(/usr/bin/python3 -c 'import platform; print(platform.python_version())')" "$package"
done
cd mirror/debian
apt-get download -qq python3-pip-whl
dpkg-scanpackages . >Packages
