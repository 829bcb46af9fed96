# The application. Deploy it with: TAG=1 quorate apply hello.yaml
name: hello
secrets: [SIGNING_KEY, PULL_PASSWORD, SUBMIT_TOKEN, WORKER_TOKEN]
registries:
  registry.example: { username: you, password: { secret: PULL_PASSWORD } }
services:
  worker:
    image: registry.example/hello:${TAG}
    run: [node_modules/.bin/quorate, worker, --handlers, handlers.mjs]
    replicas: 2
    env:
      QUORATE_MANAGERS: ${cluster.managers}
      QUORATE_TOKEN: { secret: WORKER_TOKEN }
      SIGNING_KEY: { secret: SIGNING_KEY }
  web:
    image: registry.example/hello:${TAG}
    run: [node, server.mjs]
    replicas: 2
    ports: [{ name: http, containerPort: 3000 }]
    healthCheck: { http: /healthz }
    route: { host: hello.example }
    env:
      QUORATE_MANAGERS: ${cluster.managers}
      QUORATE_TOKEN: { secret: SUBMIT_TOKEN }
