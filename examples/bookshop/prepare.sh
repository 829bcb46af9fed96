#!/bin/sh
# Installs what the bookshop's own programs need on Debian 13. Quorate brings its own Node.js.
set -e
# A new cloud machine runs apt by itself for its first minutes, and holds the locks of apt meanwhile.
if command -v cloud-init; then cloud-init status --wait || true; fi
export DEBIAN_FRONTEND=noninteractive
apt-get update
apt-get -o DPkg::Lock::Timeout=600 install --yes docker.io nodejs npm postgresql python3-venv
# The bookshop runs its own PostgreSQL, which needs the port.
systemctl disable --now postgresql
