# Three members of etcd, which find each other by name: docs/guides/networks.md.
# They ask for the same static ports, so each gets a node of its own. It has no TLS and no users.
name: etcd

x-member: &member
  image: ${IMAGE}
  command: [etcd]
  ports: [{ name: client, static: 2379 }, { name: peer, static: 2380 }]
  # This check needs a quorum, so no member can wait for another with dependsOn.
  healthCheck: { http: /health }
  updateGroup: members
  shutdownDelay: 0s

x-env: &env
  ETCD_DATA_DIR: /data/etcd
  ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
  ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
  ETCD_INITIAL_CLUSTER: one=http://one:2380,two=http://two:2380,three=http://three:2380

services:
  one:
    <<: *member
    volumes: [{ name: one, target: /data }]
    env:
      <<: *env
      ETCD_NAME: one
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://one:2380
      ETCD_ADVERTISE_CLIENT_URLS: http://${services.one.client}
  two:
    <<: *member
    volumes: [{ name: two, target: /data }]
    env:
      <<: *env
      ETCD_NAME: two
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://two:2380
      ETCD_ADVERTISE_CLIENT_URLS: http://${services.two.client}
  three:
    <<: *member
    volumes: [{ name: three, target: /data }]
    env:
      <<: *env
      ETCD_NAME: three
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://three:2380
      ETCD_ADVERTISE_CLIENT_URLS: http://${services.three.client}
