# Traefik polls for routes through itself, so that it reaches any manager that is ready.
http:
  routers:
    managers:
      entryPoints: [managers]
      rule: Path(`/v1/discovery/traefik`)
      service: managers
  services:
    managers:
      loadBalancer:
        serversTransport: quorate
        healthCheck: { path: /readyz, interval: 1s, timeout: 900ms }
        servers:
          {{- range splitList "," (env "MANAGERS") }}
          - url: '{{ . }}'
          {{- end }}
  serversTransports:
    quorate: { rootCAs: ['${files.dir}/etc/quorate.pem'] }
