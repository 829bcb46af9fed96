#!/bin/bash
# kubelet-node.sh COMMAND...: starts a Kubernetes cluster of one node with the images in ./images.tar,
# and runs the command beside it. Its files go to the working directory. Everything else is in private
# namespaces and control groups, which end with the command. Needs root and cgroup v1.
set -eu
hierarchies=$(awk -F: '$2 != "" { print $2 }' /proc/self/cgroup)

if [ $$ != 1 ]; then
  groups=()
  clean_up() {
    kill -KILL $(jobs -p) 2>/dev/null || true
    for group in "${groups[@]}"; do
      for _ in $(seq 100); do find "$group" -depth -type d -delete 2>/dev/null && break; sleep 0.2; done
    done
  }
  trap clean_up EXIT
  while IFS=: read -r _ name path; do
    parent=/sys/fs/cgroup/${name#name=}$path
    [ -n "$name" ] && [ -d "$parent" ] || continue
    mkdir "$parent/quorate-kubelet-$$"
    groups+=("$parent/quorate-kubelet-$$")
    [ "$name" != cpuset ] || cp "$parent"/cpuset.{cpus,mems} "${groups[-1]}"
  done </proc/self/cgroup
  (
    for group in "${groups[@]}"; do echo $BASHPID >"$group/cgroup.procs"; done
    exec unshare --net --mount --uts --pid --cgroup --fork --kill-child --mount-proc bash "$0" "$@"
  ) &
  wait $!
  exit
fi

address=10.77.0.1
hostname node1
mount --make-rshared /
mount -t sysfs sysfs /sys
mount -t tmpfs tmpfs /sys/fs/cgroup
for name in $hierarchies; do
  mkdir "/sys/fs/cgroup/${name#name=}"
  mount -t cgroup -o "${name/#name=/none,name=}" cgroup "/sys/fs/cgroup/${name#name=}"
done
mount -t tmpfs tmpfs /run
mkdir lib log cni
mount --bind lib /var/lib
mount --bind log /var/log
cover() { echo "$2" >"/run/${1##*/}" && mount --bind "/run/${1##*/}" "$1"; }
# The kubelet demands these values, which belong to the whole machine.
cover /proc/sys/vm/overcommit_memory 1
cover /proc/sys/kernel/panic 10
cover /proc/sys/kernel/panic_on_oops 1
# Like a user's machine, the command cannot resolve the names of pods.
cover /etc/nsswitch.conf 'hosts: files'
ip -batch - <<END
link set lo up
link add eth0 up type veth peer name eth1
link set eth1 up
address add $address/24 dev eth0
route add default via 10.77.0.254
END
echo 1 >/proc/sys/net/ipv4/ip_forward

token=$(openssl rand -hex 16)
echo "$token,admin,admin,system:masters" >tokens.csv
openssl ecparam -name prime256v1 -genkey -noout -out accounts.key
export KUBECONFIG=$PWD/kubeconfig HOME=$PWD XDG_CONFIG_HOME=$PWD
cat >kubeconfig <<END
clusters: [{ name: test, cluster: { server: "https://$address:6443", insecure-skip-tls-verify: true } }]
users: [{ name: test, user: { token: "$token" } }]
contexts: [{ name: test, context: { cluster: test, user: test, namespace: jobs } }]
current-context: test
END
cat >cni/pods.conflist <<END
{ "cniVersion": "1.0.0", "name": "pods", "plugins": [{ "type": "bridge", "isDefaultGateway": true,
  "ipam": { "type": "host-local", "subnet": "10.244.0.0/24" } }] }
END
cat >containerd.toml <<END
version = 2
[plugins."io.containerd.internal.v1.opt"]
path = "$PWD/opt"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "sandbox:test"
restrict_oom_score_adj = true
disable_apparmor = true
cni = { bin_dir = "/usr/lib/cni", conf_dir = "$PWD/cni" }
END
cat >kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: { anonymous: { enabled: true }, webhook: { enabled: false } }
authorization: { mode: AlwaysAllow }
clusterDNS: [$address]
clusterDomain: cluster.local
resolvConf: ""
failSwapOn: false
oomScoreAdj: 0
protectKernelDefaults: true
imageGCHighThresholdPercent: 100
evictionHard: { memory.available: 10Mi }
localStorageCapacityIsolation: false
volumePluginDir: $PWD/plugins
featureGates: { KubeletInUserNamespace: true }
syncFrequency: 10s
END
cat >Corefile <<END
. {
  kubernetes cluster.local {
    kubeconfig $KUBECONFIG test
    ttl 30
  }
  cache 30
}
END

start() { "$@" >"log/$1.log" 2>&1 & }
await() {
  for _ in $(seq 150); do "$@" >/dev/null 2>&1 && return; sleep 2; done
  tail log/*.log
  "$@"
}
start containerd --config containerd.toml
start etcd --data-dir /run/etcd
start kube-apiserver --etcd-servers http://127.0.0.1:2379 --cert-dir certificates --token-auth-file tokens.csv \
  --service-account-{key,signing-key}-file=accounts.key --service-account-issuer https://kubernetes.default.svc \
  --advertise-address $address --kubelet-preferred-address-types InternalIP
await ctr version
ctr --namespace k8s.io images import images.tar
await kubectl get --raw /readyz
# The only Service is headless, so kube-proxy is not needed.
start kube-controller-manager --kubeconfig kubeconfig --leader-elect=false --secure-port 0 \
  --node-monitor-grace-period 10m --flex-volume-plugin-dir "$PWD/plugins"
start kube-scheduler --kubeconfig kubeconfig --leader-elect=false --secure-port 0
start coredns -conf Corefile
start kubelet --config kubelet.yaml --kubeconfig kubeconfig --node-ip $address
kubectl create namespace jobs
kubectl label namespace jobs pod-security.kubernetes.io/enforce=restricted
for number in $(seq 12); do
  mkdir -p "disks/$number"
  cat <<END
---
apiVersion: v1
kind: PersistentVolume
metadata: { name: disk-$number }
spec:
  capacity: { storage: 10Gi }
  accessModes: [ReadWriteOnce]
  local: { path: $PWD/disks/$number }
  nodeAffinity: { required: { nodeSelectorTerms: [matchExpressions: [{ key: kubernetes.io/hostname, operator: Exists }]] } }
END
done | kubectl create --filename - >/dev/null
await kubectl wait --for=condition=ready --timeout=0 node/node1
"$@"
