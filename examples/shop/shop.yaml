# A shop with its database, as programs. For containers, remove each "#>". See README.md.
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
    # Traefik polls every second.
    shutdownDelay: 3s
    update: *update

  receipts:
    #> image: ${IMAGE}
    #> user: ${IMAGE_USER}
    #> network: host
    run: [node, /srv/shop/node_modules/quorate/dist/bin/quorate.js, worker, --handlers, /srv/shop/handlers.mjs]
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
    run:
      - traefik
      - --global.checkNewVersion=false
      - --entryPoints.web.address=:${ports.web}
      - --entryPoints.web.asDefault=true
      - --entryPoints.managers.address=127.0.0.2:7100
      - --ping.entryPoint=web
      - --providers.file.filename=${files.dir}/etc/managers.yml
      - --providers.http.endpoint=http://127.0.0.2:7100/v1/discovery/traefik
      - --providers.http.pollInterval=1s
    files:
      - { target: /etc/managers.yml, source: ./managers.yml }
      - { target: /etc/quorate.pem, secret: SHOP_CA }
    ports: [{ name: web, static: 80 }]
    constraints: [{ label: node.id, operator: in, values: ['${WEB_NODE}'] }]
    env:
      PATH: *path
      MANAGERS: ${QUORATE_MANAGERS}
      TOKEN: { secret: SHOP_METRICS_TOKEN }
    healthCheck: { http: /ping }
    shutdownDelay: 0s
    update: *update

queues:
  # The database is away for a moment in each update.
  sendReceipt: { defaults: { maxAttempts: 100, backoff: { delay: 1s, maxDelay: 5s } } }

schedules:
  dump:
    cron: 0 3 * * *
    task:
      run:
        type: exec
        #> image: ${IMAGE}
        #> user: ${IMAGE_USER}
        argv:
          - sh
          - -c
          - pg_dump -h "$QUORATE_VOLUME_DB" -U shop -f "$QUORATE_VOLUME_DUMPS/$(date +%F).sql" postgres
        env: { PATH: *path }
      volumes:
        - { name: db, target: /var/lib/shop, readOnly: true }
        - { name: dumps, target: /var/backups }
