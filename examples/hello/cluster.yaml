# The machines. Install or change them with: quorate cluster apply cluster.yaml
package: ./quorate-cluster-0.16.0.tgz
prepare: ./prepare.sh
# Your bucket. For AWS, leave out the endpoint.
backups:
  to: s3://my-bucket/hello
  endpoint: https://s3.example
  region: us-east-1
settings:
  allow: [container]
machines:
  a1:
    ssh: root@one.example
    address: 10.0.0.1
    # Only this machine may run Traefik, so your DNS record stays correct.
    settings: { allowNetwork: [host], allowPort: [80, 443] }
  a2: { ssh: root@two.example, address: 10.0.0.2 }
  a3: { ssh: root@three.example, address: 10.0.0.3 }
