# The three machines of the bookshop. See README.md.
package: ../quorate-cluster-0.16.0.tgz
prepare: ./prepare.sh
# Your bucket, for the backups of the cluster and of the database. For AWS, leave out the endpoint.
backups:
  to: s3://my-bucket/bookshop
  endpoint: https://s3.example
settings:
  allow: [exec]
  allowServiceExec: true
machines:
  m1: { ssh: root@one.example, address: 10.0.0.1, role: manager }
  n2:
    ssh: root@two.example
    address: 10.0.0.2
    # Traefik runs here, so your DNS record must point at this machine.
    settings: { allow: [exec, container], allowNetwork: [host], allowPort: [80, 443] }
  n3: { ssh: root@three.example, address: 10.0.0.3 }
