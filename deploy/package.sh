#!/usr/bin/env bash
# Makes a Debian package in bin, or in $OUT: the program, its unit, its configuration, which upgrades keep, and a user of its own. $PROGRAM
# is a program that is built already, from this tree and for $GOARCH.
set -euo pipefail
cd "$(dirname "$0")/.."
go=${GO:-go}
arch=$($go env GOARCH)
root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT
chmod 755 "$root"
mkdir -p "$root/DEBIAN" "$root/usr/bin" "$root/usr/lib/systemd/system" "$root/etc/larder" "$root/usr/share/doc/larder"
if [ -n "${PROGRAM:-}" ]; then
  install -m 755 "$PROGRAM" "$root/usr/bin/larder"
else
  CGO_ENABLED=0 $go build -trimpath -ldflags='-s -w' -o "$root/usr/bin/larder" ./cmd/larder
fi
version=$(sed -n 's/^const Version = "\(.*\)"$/\1/p' server/node/version.go)
sed '1d' deploy/larder.service >"$root/usr/lib/systemd/system/larder.service"
sed 's/^# bind .*/bind 127.0.0.1 -::1/' deploy/larder.conf >"$root/etc/larder/larder.conf"
chmod 640 "$root/etc/larder/larder.conf"
deploy/licences.sh >"$root/usr/share/doc/larder/copyright"
install -d "$root/usr/share/larder"
install -m 644 deploy/alerts.yml deploy/grafana.json "$root/usr/share/larder"
echo /etc/larder/larder.conf >"$root/DEBIAN/conffiles"
cat >"$root/DEBIAN/control" <<END
Package: larder
Version: $version
Architecture: $arch
Maintainer: The Larder project <larder@localhost>
Depends: adduser
Suggests: redis-tools
Section: database
Priority: optional
Installed-Size: $(du -sk "$root" | cut -f1)
Description: durable, Redis-compatible cache
 Larder has the speed of memory for what is hot, the room of a disk for what
 is not, and loses no acknowledged write. Clients of Redis work with it.
END
# The server writes /etc/larder/larder.conf anew for CONFIG REWRITE, so that the folder is its own. dpkg-statoverride may say otherwise.
cat >"$root/DEBIAN/postinst" <<'END'
#!/bin/sh
set -e
if [ "$1" = configure ]; then
  adduser --system --group --quiet --home /var/lib/larder --no-create-home larder
  mkdir -p /var/lib/larder
  chown larder:larder /var/lib/larder
  chmod 750 /var/lib/larder
  for path in /etc/larder /etc/larder/larder.conf; do
    if [ -e "$path" ] && ! dpkg-statoverride --list "$path" >/dev/null; then chown larder:larder "$path"; fi
  done
  if [ -d /run/systemd/system ]; then
    systemctl daemon-reload
    if [ -z "$2" ]; then
      systemctl enable --now larder
    elif systemctl is-enabled --quiet larder; then # an upgrade, or installed again after it was removed
      systemctl restart larder
    else
      systemctl try-restart larder
    fi
  fi
fi
END
# Removed, the package leaves the service enabled or disabled as it is, for when it is installed again.
cat >"$root/DEBIAN/prerm" <<'END'
#!/bin/sh
set -e
if [ "$1" = remove ] && [ -d /run/systemd/system ]; then systemctl stop larder; fi
END
cat >"$root/DEBIAN/postrm" <<'END'
#!/bin/sh
set -e
if [ "$1" = purge ]; then
  rm -f /etc/systemd/system/multi-user.target.wants/larder.service
  echo "The data stays in /var/lib/larder: remove it by hand."
fi
if [ -d /run/systemd/system ]; then systemctl daemon-reload; fi
END
chmod 755 "$root"/DEBIAN/p*
out=${OUT:-bin}
mkdir -p "$out"
dpkg-deb --root-owner-group -Zgzip --build "$root" "$out/larder_${version}_$arch.deb"
