# A shop with its database, as programs. For containers, remove each "#>" and stopScope. See README.md.
name: shop
services:
  db:
    #> image: ${IMAGE}
    #> user: ${IMAGE_USER}
    run: [sh, '${files.dir}/etc/start-db.sh', -c, 'max_connections=${MAX_CONNECTIONS:-100}']
    files: [{ target: /etc/start-db.sh, source: ./start-db.sh }]
    volumes: [{ name: db, target: /var/lib/shop }]
    ports: [{ name: sql, static: 5432 }]
    env:
      PATH: &path ${SHOP_PATH:-/usr/lib/postgresql/15/bin:/usr/local/bin:/usr/bin:/bin}
      PGPASSWORD: { secret: SHOP_DB_PASSWORD }
      # While a backup is being restored, the server has another port, so that no client reaches it.
      PGPORT: ${ports.sql}
    healthCheck:
      run: [sh, -c, 'pg_isready -h "$QUORATE_VOLUME_DB" -U shop -d postgres']
    # A fast shutdown, which does not wait for clients. No proxy must notice it first.
    stopSignal: SIGINT
    shutdownDelay: 0s
    update: &update { minHealthyTime: 1s }

  api:
    #> image: ${IMAGE}
    #> user: ${IMAGE_USER}
    #> network: host
    run: [node, /srv/shop/api.mjs]
    replicas: 2
    dependsOn: [db]
    beforeRollout:
      run: [sh, -c, 'psql "$DATABASE_URL" -1 -v ON_ERROR_STOP=1 -f ${files.dir}/etc/schema.sql']
    files: [{ target: /etc/schema.sql, source: ./schema.sql }]
    ports: [http]
    env:
      PATH: *path
      PORT: ${ports.http}
      DATABASE_URL: &database postgres://shop@${services.db.sql}/postgres
      PGPASSWORD: { secret: SHOP_DB_PASSWORD }
      QUORATE_MANAGERS: ${QUORATE_MANAGERS}
      QUORATE_TOKEN: { secret: SHOP_SUBMIT_TOKEN }
    healthCheck: { http: /healthz }
    route: { pathPrefix: /orders/ }
    # Traefik polls every second, but can hold a change back for two more seconds.
    shutdownDelay: 6s
    # By default, the stop signal would also reach a psql that is still storing an order.
    stopScope: main
    update: *update

  receipts:
    #> image: ${IMAGE}
    #> user: ${IMAGE_USER}
    #> network: host
    run: [node, /srv/shop/node_modules/quorate-cluster/dist/bin/quorate.js, worker, --handlers, /srv/shop/handlers.mjs]
    # The migration of the API creates its table.
    dependsOn: [api]
    env:
      PATH: *path
      DATABASE_URL: *database
      PGPASSWORD: { secret: SHOP_DB_PASSWORD }
      QUORATE_MANAGERS: ${QUORATE_MANAGERS}
      QUORATE_TOKEN: { secret: SHOP_WORKER_TOKEN }
    update: *update

  traefik:
    #> image: ${IMAGE}
    #> network: host
    # A flag would show the token to every user of the node, and Traefik does not mix flags with variables.
    run: [sh, -c, 'TRAEFIK_PROVIDERS_HTTP_HEADERS_AUTHORIZATION="Bearer $TOKEN" exec traefik']
    files:
      - { target: /etc/managers.yml, source: ./managers.yml }
      - { target: /etc/quorate.pem, secret: SHOP_CA }
    ports: [{ name: web, static: 80 }]
    constraints: [{ label: node.id, operator: in, values: ['${WEB_NODE}'] }]
    env:
      PATH: *path
      MANAGERS: ${QUORATE_MANAGERS}
      TOKEN: { secret: SHOP_METRICS_TOKEN }
      TRAEFIK_GLOBAL_CHECKNEWVERSION: 'false'
      TRAEFIK_ENTRYPOINTS_WEB_ADDRESS: :${ports.web}
      TRAEFIK_ENTRYPOINTS_WEB_ASDEFAULT: 'true'
      TRAEFIK_ENTRYPOINTS_MANAGERS_ADDRESS: 127.0.0.2:7100
      TRAEFIK_PING_ENTRYPOINT: web
      TRAEFIK_PROVIDERS_FILE_FILENAME: ${files.dir}/etc/managers.yml
      TRAEFIK_PROVIDERS_HTTP_ENDPOINT: http://127.0.0.2:7100/v1/discovery/traefik
      TRAEFIK_PROVIDERS_HTTP_POLLINTERVAL: 1s
    healthCheck: { http: /ping }
    shutdownDelay: 0s
    update: *update

queues:
  # The database is away for a moment in each update.
  sendReceipt: { defaults: { maxAttempts: 100, backoff: { delay: 1s, maxDelay: 5s } } }

volumes:
  db:
    backup:
      every: 1h
      dump: [sh, -c, 'pg_dump -h "$QUORATE_VOLUME_DB" -U shop --format custom --compress 0 postgres']
      restore: [sh, -c, 'pg_restore -h "$QUORATE_VOLUME_DB" -U shop --dbname template1 --create --clean --if-exists --exit-on-error']
