# A Django site with its database and workers. See README.md.
name: bookshop
secrets: [DB_PASSWORD, DJANGO_KEY, PAYMENT_KEY, SUBMIT_TOKEN, WORKER_TOKEN]

x-release: &release /srv/bookshop/${RELEASE}
x-clients: &clients
  QUORATE_MANAGERS: ${cluster.managers}
  PGHOST: ${services.db.sql.host}
  PGDATABASE: postgres
  PGUSER: bookshop
  PGPASSWORD: { secret: DB_PASSWORD }
x-django: &django
  <<: *clients
  DJANGO_SETTINGS_MODULE: bookshop.settings
  DJANGO_KEY: { secret: DJANGO_KEY }
  SHOP_TOKEN: { secret: SUBMIT_TOKEN }
  DOMAIN: ${DOMAIN}
  MAIL_HOST: ${MAIL_HOST}

services:
  db:
    run: [sh, '${files.dir}/start-db.sh']
    files: [{ target: /start-db.sh, source: ./start-db.sh }]
    volumes: [{ name: db }]
    ports: [{ name: sql, static: 5432 }]
    # While a backup is being restored, the server has another port, so that no client reaches it.
    env: { PGPORT: '${ports.sql}', PGDATABASE: postgres, PGUSER: bookshop, PGPASSWORD: { secret: DB_PASSWORD } }
    healthCheck: { run: [sh, -c, 'pg_isready -h "$QUORATE_VOLUME_DB"'] }
    # After SIGTERM, PostgreSQL would wait until all clients have left.
    stopSignal: SIGINT

  web:
    cwd: *release
    # Without keep-alive, gunicorn cannot close a connection just as Traefik sends an order on it.
    run: [.venv/bin/python, -m, gunicorn, bookshop.wsgi, --threads, '8', --keep-alive, '0', --bind, '0.0.0.0:${ports.http}']
    stopScope: main
    dependsOn: [db]
    beforeRollout: { run: [.venv/bin/python, -m, django, migrate] }
    ports: [http]
    env: *django
    # Django's CommonMiddleware would refuse a check that names the node's address.
    healthCheck: { http: /, headers: { Host: '${DOMAIN}' } }
    route: { host: '${DOMAIN}' }

  # The workers wait for `web`, because their code needs its migration.
  mails:
    cwd: *release
    run: [node_modules/.bin/quorate, worker, --handlers, quorate.django, --python, .venv/bin/python, --processes, '2']
    dependsOn: [web]
    env: { <<: *django, QUORATE_TOKEN: { secret: WORKER_TOKEN } }

  orders:
    cwd: *release
    run: [node_modules/.bin/quorate, worker, --handlers, order.js]
    dependsOn: [web]
    env:
      <<: *clients
      QUORATE_TOKEN: { secret: WORKER_TOKEN }
      PAYMENT_URL: ${PAYMENT_URL}
      PAYMENT_KEY: { secret: PAYMENT_KEY }

# The default of three attempts lasts for three seconds. Twenty outlast an outage of 14 minutes.
queues:
  order: { defaults: { maxAttempts: 20 } }
  default: { defaults: { maxAttempts: 20 } }

volumes:
  db:
    backup:
      every: 1h
      dump: [sh, -c, 'pg_dump -h "$QUORATE_VOLUME_DB" --format custom --compress 0']
      restore: [sh, -c, 'pg_restore -h "$QUORATE_VOLUME_DB" --dbname template1 --create --clean --if-exists --exit-on-error']
