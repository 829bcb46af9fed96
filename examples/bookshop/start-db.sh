# Starts PostgreSQL on the volume. Its socket is there too, for the backup and for `services exec`.
set -eu
for bin in /usr/lib/postgresql/*/bin; do PATH=$bin:$PATH; done
cd "$QUORATE_VOLUME_DB"
if [ ! -e data ]; then
  # An interrupted initdb must not leave half a database under the real name.
  rm -rf new
  echo "$PGPASSWORD" | initdb -D new -U "$PGUSER" --pwfile /dev/stdin --no-locale -E UTF8 --auth scram-sha-256
  printf 'local all all trust\nhost all all all scram-sha-256\n' > new/pg_hba.conf
  sync new/pg_hba.conf
  mv new data
  sync .
fi
# An upgrade of Debian adds a newer server, which cannot read these files.
PATH=/usr/lib/postgresql/$(cat data/PG_VERSION)/bin:$PATH
exec postgres -D data -h '*' -p "$QUORATE_PORT_SQL" -k "$PWD" -c unix_socket_permissions=0700
