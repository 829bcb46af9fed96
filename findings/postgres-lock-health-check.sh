#!/usr/bin/env bash
# PostgreSQL 18.6: after a crash, a container's health check can keep the database from starting.
#
# Expected: a new container starts on the data of a killed container, because no other server runs.
# Happens:  the killed server has left its process id in postmaster.pid, and in the lock file of its
#           socket. Each container counts its process ids from 1, so the first health check of the
#           new container can get that id. PostgreSQL takes any such process of its own user for
#           another server, and exits with `lock file ... already exists`. Debian's 15.18 does the
#           same. In a real container this is a rare race. This script chooses the order in which the
#           processes start, and uses `sleep` as the health check.
# What to do: start the container again, which Quorate does by itself. If you are sure that only one
#           container at a time uses the data, the start script can also remove both files.
#
# Needs root, micromamba and util-linux.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
micromamba create -q -y -p "$folder/env" -c conda-forge postgresql=18.6 > /dev/null
chown nobody .
export PATH=$folder/env/bin:$PATH PGHOST=$folder PGDATA=$folder/data
postgres --version

# Runs a script as process 1 of a new namespace. When the script ends, the kernel kills the rest.
in_container() {
  unshare --pid --fork --mount-proc setpriv --reuid nobody --regid nogroup --clear-groups bash -c "$1"
}
server='postgres -h "" -k "$PGHOST" > log 2>&1 & server=$!'
report='until pg_isready -q; do kill -0 $server 2> /dev/null || { echo refused; exit; }; sleep 0.1; done
  echo ready'

in_container 'initdb --no-sync --auth trust > /dev/null'
first=$(in_container "$server; $report")
echo "the first container: $first, and killed with the process id $(head -n 1 data/postmaster.pid)"

with_check=$(in_container "sleep 600 & $server; $report")
echo "with a health check that has this id: $with_check"
grep -o 'lock file "postmaster.pid" already exists' log

without_check=$(in_container "$server; $report")
echo "the next start on the same files: $without_check"

[ "$first $with_check $without_check" = 'ready refused ready' ]
echo 'as described'
