#!/usr/bin/env bash
# Builds a Debian package in bin, or in $OUT, with the binary, the systemd unit, a configuration that upgrades preserve, and a system user.
# $PROGRAM may name a binary that has already been built from this tree for $GOARCH.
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
Recommends: ca-certificates
Suggests: redis-tools
Section: database
Priority: optional
Installed-Size: $(du -sk "$root" | cut -f1)
Description: durable, Redis-compatible cache
 Larder serves hot data from memory, keeps cold data on disk, and loses no
 acknowledged write. It works with Redis clients.
END
# CONFIG REWRITE replaces /etc/larder/larder.conf, so the server must own that directory, unless dpkg-statoverride specifies otherwise.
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
# Removing the package preserves whether the service is enabled, for a later reinstallation.
cat >"$root/DEBIAN/prerm" <<'END'
#!/bin/sh
set -e
if [ "$1" = remove ] && [ -d /run/systemd/system ]; then systemctl stop larder; fi
END
cat >"$root/DEBIAN/postrm" <<'END'
#!/bin/sh
set -e
if [ "$1" = purge ]; then
  rm -f /etc/systemd/system/multi-user.target.wants/larder.service /etc/systemd/system/larder.service.d/backups.conf \
    /etc/systemd/system/larder.service.d/backups.env
  echo "The data stays in /var/lib/larder: remove it by hand."
fi
if [ -d /run/systemd/system ]; then systemctl daemon-reload; fi
END
chmod 755 "$root"/DEBIAN/p*
out=${OUT:-bin}
mkdir -p "$out"
dpkg-deb --root-owner-group -Zgzip --build "$root" "$out/larder_${version}_$arch.deb"
