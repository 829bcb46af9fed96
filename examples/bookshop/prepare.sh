#!/bin/sh
# Installs what the bookshop's own programs need on Debian 13. Quorate brings its own Node.js.
set -e
# A new cloud machine runs apt by itself for its first minutes, and holds the locks of apt meanwhile.
if command -v cloud-init; then cloud-init status --wait || true; fi
export DEBIAN_FRONTEND=noninteractive
apt-get update
apt-get -o DPkg::Lock::Timeout=600 install --yes ca-certificates curl docker.io libatomic1 postgresql python3-venv
# The bookshop runs its own PostgreSQL, which needs the port.
systemctl disable --now postgresql

# The bookshop's workers need Node.js 26, and Debian's package is older.
if ! node -e 'process.exit(parseInt(process.versions.node) >= 26 ? 0 : 1)' 2> /dev/null; then
  url=https://nodejs.org/dist/latest-v26.x
  architecture=$(dpkg --print-architecture | sed s/amd64/x64/)
  folder=$(mktemp -d)
  trap 'rm -rf "$folder"' EXIT
  cd "$folder"
  curl -fsSL "$url/SHASUMS256.txt" | grep "linux-$architecture.tar.gz$" > checksum
  archive=$(awk '{ print $2 }' checksum)
  curl -fsSLO "$url/$archive"
  sha256sum --check checksum
  tar -xzf "$archive" -C /usr/local --strip-components 1 --no-same-owner
fi
