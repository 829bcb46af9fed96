#!/usr/bin/env bash
# Nomad 1.11.3: a version that `nomad job scale` has made is stable even if its deployment fails, so `auto_revert` does not undo it. Needs micromamba.
#
# Expected: a version becomes stable when its deployment succeeds. If the added instances fail, the job returns to the old count, as after `nomad job run` with a higher count.
# Happens:  the scaled version inherits the mark from the version before it. When its deployment fails, the latest stable version is the failed version itself, and the job stays there.
# What to do: check the deployment after scaling, and revert by hand. Do not choose the target of a rollback by `Stable` alone.
set -euo pipefail
folder=$(mktemp -d)
trap 'cleanup' EXIT
cleanup() {
  if [[ -n ${agent:-} ]]; then kill "$agent" || true; fi
  wait
  rm -rf "$folder"
}
cd "$folder"
micromamba create -q -y -p ./env -c conda-forge nomad=1.11.3 >/dev/null
read -r http rpc serf < <(node -e 'const s = [0, 0, 0].map(() => require("net").createServer().listen(0)); console.log(s.map((each) => each.address().port).join(" ")); process.exit()')
export PATH="$folder/env/bin:$PATH" NOMAD_ADDR=http://127.0.0.1:$http

cat > agent.hcl <<HCL
data_dir             = "$folder/data"
disable_update_check = true
ports {
  http = $http
  rpc  = $rpc
  serf = $serf
}
consul {
  auto_advertise   = false
  server_auto_join = false
  client_auto_join = false
}
client {
  cpu_total_compute = 1000
  options           = { "driver.allowlist" = "raw_exec", "fingerprint.denylist" = "env_aws,env_gce,env_azure,env_digitalocean" }
}
HCL
# As root, Nomad would leave control groups and mounts behind.
unprivileged=()
if ((EUID == 0)); then
  chown 65534 .
  unprivileged=(setpriv --reuid 65534 --regid 65534 --clear-groups)
fi
HOME=$folder TMPDIR=$folder "${unprivileged[@]}" nomad agent -dev -config agent.hcl > agent.log 2>&1 &
agent=$!
for _ in {1..120}; do [[ $(nomad node status 2>&1) == *ready* ]] && break || sleep 1; done

# Only the first instance can run, as if the program had a licence for one seat.
deploy() {
  nomad job run - <<HCL
job "$1" {
  group "web" {
    count = $2
    update {
      auto_revert       = true
      min_healthy_time  = "2s"
      healthy_deadline  = "15s"
      progress_deadline = "20s"
    }
    task "web" {
      driver = "raw_exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "test \$NOMAD_ALLOC_INDEX = 0 && exec sleep 600"]
      }
      resources {
        cpu    = 20
        memory = 32
      }
    }
  }
}
HCL
}

{
  deploy run 1
  deploy run 2 || true
  deploy scale 1
  nomad job scale scale 2 || true
} > commands.log 2>&1

show() {
  for job in run scale; do
    echo "with job $job:"
    nomad job history -t '{{range .}}version {{.Version}}: count {{(index .TaskGroups 0).Count}}, stable {{.Stable}}{{println}}{{end}}' "$job"
    nomad job deployments -t '{{range .}}{{if eq .JobVersion 1}}deployment of version 1: {{.Status}}{{end}}{{end}}' "$job"
  done | grep .
}
diff - <(show) <<'SEEN'
with job run:
version 2: count 1, stable true
version 1: count 2, stable false
version 0: count 1, stable true
deployment of version 1: failed
with job scale:
version 1: count 2, stable true
version 0: count 1, stable true
deployment of version 1: failed
SEEN
echo 'as described'
