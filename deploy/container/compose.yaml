# FOR DEVELOPMENT ONLY: without TLS and tokens, every program and local user controls the cluster.
# A cluster on one machine: three managers and a worker in containers. docker compose up --detach --scale worker=2
# It is published only on 127.0.0.1:7101. For production, see docs/operations/setup.md.
x-manager: &manager
  image: quorate
  command: manager --insecure
  environment:
    QUORATE_INITIAL_CLUSTER: m1=m1:7101,m2=m2:7101,m3=m3:7101
  restart: unless-stopped
  stop_grace_period: 30s

services:
  m1:
    <<: *manager
    hostname: m1
    ports: ['127.0.0.1:7101:7101']
    volumes: ['m1:/data']
  m2:
    <<: *manager
    hostname: m2
    volumes: ['m2:/data']
  m3:
    <<: *manager
    hostname: m3
    volumes: ['m3:/data']
  worker:
    image: quorate
    command: worker --insecure --allow exec --exec-user quorate-task
    # Root, with only the capabilities to run programs as another user and to clean up after them.
    user: root
    cap_drop: [ALL]
    cap_add: [CHOWN, DAC_OVERRIDE, FOWNER, KILL, SETGID, SETUID]
    security_opt: ['no-new-privileges:true']
    # For a worker and all its programs. Keep the sum over all workers below the machine's memory.
    mem_limit: 1g
    memswap_limit: 1g
    # nproc does not apply to root, so programs cannot use up the worker's own processes.
    pids_limit: 4096
    ulimits: { nproc: 2048 }
    environment:
      QUORATE_MANAGERS: http://m1:7101,http://m2:7101,http://m3:7101
    restart: unless-stopped
    # Tasks get 10 seconds to finish (--drain-timeout), and then their own grace period.
    stop_grace_period: 1m

volumes:
  m1:
  m2:
  m3:
