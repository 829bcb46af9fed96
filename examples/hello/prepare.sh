#!/bin/sh
# Runs as root on each new machine, and again on every machine after you have changed it.
set -e
command -v docker && exit
export DEBIAN_FRONTEND=noninteractive
apt-get update
apt-get install --yes docker.io
