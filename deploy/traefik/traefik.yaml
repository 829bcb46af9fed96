# Traefik serves the `route` of every service over HTTPS, with a certificate from Let's Encrypt.
# The guide is docs/guides/networks.md#load-balancing.
#
#   Variables  ACME_EMAIL. Optional: ACME_SERVER, TRAEFIK_IMAGE, and QUORATE_MANAGERS if Traefik
#              must reach the managers at other addresses than the cluster lists.
#   Secrets    TOKEN has the role `metrics`. CA is the output of `quorate ca --json`, or `none`.
#   Worker     --allow container --allow-network host --allow-port 80 --allow-port 443
#
# Traefik can poll only one address for its routes. So it polls a local port of its own, which it
# forwards to any manager that is ready.
name: traefik
secrets: [TOKEN, CA]
# Let's Encrypt limits how often it issues a certificate, so the certificates are worth saving.
volumes:
  certificates: { backup: { every: 1d, live: true } }
services:
  proxy:
    image: ${TRAEFIK_IMAGE:-traefik:v3.7.1}
    # It sees the addresses of visitors, and reaches what listens on 127.0.0.1. And only its own
    # ports become public, whereas --bind-address 0.0.0.0 would open those of every site.
    network: host
    ports: [{ name: web, static: 80 }, { name: websecure, static: 443 }]
    volumes: [{ name: certificates, target: /certificates }]
    env:
      MANAGERS: ${QUORATE_MANAGERS:-${cluster.managers}}
      CLUSTER_CA: { secret: CA }
      DIRECTORY_URL: ${ACME_SERVER:-https://acme-v02.api.letsencrypt.org/directory}
    entrypoint: []
    run: [sh, /etc/traefik/start.sh]
    beforeRollout: { run: [sh, /etc/traefik/check-access.sh], timeout: 5m }
    # Replacing Traefik interrupts every site, so a Traefik that is merely busy must pass its check.
    healthCheck: { run: [sh, /etc/traefik/check-health.sh], timeout: 10s }
    # No load balancer must notice its stop.
    shutdownDelay: 0s
    update: { minHealthyTime: 1s }
    files:
      - target: /etc/traefik/static.yml
        content: |
          global: { checkNewVersion: false }
          entryPoints:
            web:
              address: ':80'
              http: { redirections: { entryPoint: { to: websecure } } }
            websecure:
              address: ':443'
              asDefault: true
              # The time for a whole request to arrive. The default of 60 s would cut off slow uploads.
              transport: { respondingTimeouts: { readTimeout: 30m } }
              http: { tls: { certResolver: letsencrypt } }
            local: { address: '127.0.0.2:7100' }
          certificatesResolvers:
            letsencrypt:
              acme:
                email: "${ACME_EMAIL:?give a mail address for the account at Let's Encrypt}"
                caServer: '${ACME_SERVER:-https://acme-v02.api.letsencrypt.org/directory}'
                httpChallenge: { entryPoint: web }
                # The default, an RSA key of 4096 bits, is slow to make and to use.
                keyType: EC256
          api: { dashboard: false }
          providers:
            file: { filename: /etc/traefik/dynamic.yml }
            # Traefik applies a change within 2 s of a poll. So even if one poll times out, it drops
            # an instance well within the default shutdownDelay of 10 s.
            http:
              endpoint: http://127.0.0.2:7100/v1/discovery/traefik
              pollInterval: 1s
              pollTimeout: 2s
              headers: { Authorization: 'Bearer ${secrets.TOKEN}' }

      # Add your own middlewares and certificates here. Traefik reads it as a Go template.
      - target: /etc/traefik/dynamic.yml
        content: |
          http:
            middlewares:
              retry: { retry: { attempts: 3 } }
              # Only for check-access.sh: a route that named it would receive the token.
              {{- if env "CHECK_ACCESS" }}
              token:
                headers: { customRequestHeaders: { Authorization: 'Bearer ${secrets.TOKEN}' } }
              {{- end }}
            routers:
              managers:
                entryPoints: [local]
                rule: Path(`/v1/discovery/traefik`)
                middlewares: [retry]
                service: managers
              health:
                entryPoints: [local]
                rule: Path(`/api/http/services/traefik.proxy@http`) || Path(`/api/http/routers/acme-http@internal`)
                service: api@internal
            services:
              managers:
                loadBalancer:
                  serversTransport: managers
                  healthCheck: { path: /readyz, interval: 1s, timeout: 900ms }
                  servers:
                    {{- $scheme := eq (env "CLUSTER_CA") "none" | ternary "http://" "https://" }}
                    {{- range regexFindAll "[^, ]+" (env "MANAGERS") -1 }}
                    - url: '{{ if not (contains "://" .) }}{{ $scheme }}{{ end }}{{ . }}'
                    {{- end }}
            serversTransports:
              managers:
                # The certificates in the secret, which is JSON or PEM.
                rootCAs:
                  {{- range regexFindAll "-----BEGIN[^\"]+" (env "CLUSTER_CA" | replace "\n" "\\n") -1 }}
                  - "{{ . }}"
                  {{- end }}

      - target: /etc/traefik/start.sh
        content: |
          set -e
          # Each ACME server has its own acme.json, or staging certificates would stay in use.
          folder=/certificates/$(echo "$DIRECTORY_URL" | cut -d / -f 3)
          mkdir -p "$folder"
          cd "$folder"
          # Traefik ignores the file if others can read it, as they may after a restore.
          touch acme.json
          chmod 600 acme.json
          exec traefik --configFile=/etc/traefik/static.yml

      # The old Traefik stops before the new one starts. So a wrong secret or address must fail the
      # deploy before that, or every site would be down.
      - target: /etc/traefik/check-access.sh
        content: |
          CHECK_ACCESS=1 traefik --global.checkNewVersion=false --api --log.level=WARN \
            --entryPoints.local.address=127.0.0.2:7099 --entryPoints.local.http.middlewares=token@file \
            --providers.file.filename=/etc/traefik/dynamic.yml &
          while kill -0 $! && wget -q -O /dev/null http://127.0.0.2:7099/ 2>&1 | grep -q refused; do sleep 1; done
          for try in $(seq 10); do
            error=$(timeout 3 wget -q -O /dev/null http://127.0.0.2:7099/v1/discovery/traefik 2>&1) && exit
            case $error in *' 401 '* | *' 403 '*)
              echo 'The managers refuse the secret TOKEN. Set it to a token of the role metrics.' >&2
              exit 1
            esac
            sleep 1
          done
          echo "Traefik reaches no manager at $MANAGERS ($error). Check QUORATE_MANAGERS and the secret CA." >&2
          exit 1

      # It asks whether Traefik has routes, not whether its last poll has succeeded. Otherwise it
      # would be replaced by one without any routes, just when none can be fetched.
      - target: /etc/traefik/check-health.sh
        content: |
          is_enabled() { wget -q -O - "http://127.0.0.2:7100/api/http/$1" 2> /dev/null | grep -q '"status":"enabled"'; }
          fail() { echo "$1. See: quorate services logs traefik.proxy"; exit 1; }
          is_enabled services/traefik.proxy@http || fail 'Traefik has no routes from the managers'
          is_enabled routers/acme-http@internal || fail 'Traefik cannot use its acme.json'
