#!/bin/sh
# Runs as root on each new machine, and again on every machine after you have changed it.
set -e
command -v docker && exit
# A new cloud machine runs apt by itself for its first minutes, and holds the locks of apt meanwhile.
if command -v cloud-init; then cloud-init status --wait || true; fi
export DEBIAN_FRONTEND=noninteractive
apt-get update
apt-get -o DPkg::Lock::Timeout=600 install --yes docker.io
