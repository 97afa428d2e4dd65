#!/usr/bin/env bash
# Makes the Debian package: packaging/deb.sh PROGRAM FOLDER
set -euo pipefail
umask 022
mkdir -p "$2"
program=$(realpath "$1")
folder=$(realpath "$2")
cd "$(dirname "$0")"

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
root=$work/debian/tidegate
doc=$root/usr/share/doc/tidegate
mkdir -p "$root/DEBIAN" "$doc"

DESTDIR=$root ./install.sh /usr "$program"
gzip -9n "$root"/usr/share/man/man1/*
# Debian's zsh reads the completions of packages from this folder.
mv "$root"/usr/share/zsh/{site-functions,vendor-completions}
gzip -9nc ../CHANGELOG.md >"$doc/changelog.gz"
cat debian/copyright ../LICENSE-MIT >"$doc/copyright"
install -m 755 debian/{postinst,prerm,postrm} "$root/DEBIAN"

# dpkg-shlibdeps finds the packages of the libraries that the program needs. It expects the control file of a source.
echo 'Source: tidegate' >"$work/debian/control"
libraries=$(cd "$work" && find debian/tidegate/usr -type f -executable -exec dpkg-shlibdeps -O {} +)
version=$("$program" --version | cut -d ' ' -f 2)
# Releases are commits with the same version number. Without the commit, apt would not take a new build for an upgrade.
commit=$(TZ=UTC git log -1 --date=format-local:%Y%m%d%H%M%S --format=+%cd.%h 2>/dev/null || true)
cat >"$root/DEBIAN/control" <<END
Package: tidegate
Version: $version$commit
Architecture: $(dpkg --print-architecture)
Maintainer: The Tidegate authors
Installed-Size: $(du -sk "$root" | cut -f 1)
Depends: ${libraries#shlibs:Depends=}, passwd
Section: admin
Priority: optional
Description: scheduler for machine-learning runs on pools of VMs
 Queues runs from Azure ML job files or commands, starts nodes for them within
 quotas, keeps logs and outputs, and releases idle nodes. The program is the
 server, the agent on a node, and the command line.
END
dpkg-deb --root-owner-group --build "$root" "$folder"
