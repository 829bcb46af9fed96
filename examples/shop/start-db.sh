# Starts PostgreSQL on the volume, with these arguments. Its socket is there too, for the dump.
set -eu
cd "$QUORATE_VOLUME_DB"
if [ ! -e data ]; then
  # An interrupted initdb must not leave half a database under the real name.
  rm -rf new
  echo "$PGPASSWORD" | initdb -D new -U shop --pwfile /dev/stdin --no-locale -E UTF8 --auth scram-sha-256
  printf 'local all all trust\nhost all all all scram-sha-256\n' > new/pg_hba.conf
  sync new/pg_hba.conf
  mv new data
  sync .
fi
exec postgres -D data -h '*' -p "$QUORATE_PORT_SQL" -k "$PWD" -c unix_socket_permissions=0700 "$@"
