#!/bin/sh
# Installs what the bookshop's own programs need on Debian 13. Quorate brings its own Node.js.
set -e
export DEBIAN_FRONTEND=noninteractive
apt-get update
apt-get install --yes docker.io nodejs npm postgresql python3-venv
# The bookshop runs its own PostgreSQL, which needs the port.
systemctl disable --now postgresql
