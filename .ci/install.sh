# Installs the programs that the checks need, and exports the variables that name them. The other
# scripts in this folder source this file after they have set `scratch` to a temporary folder. It
# needs Debian 12, root and micromamba.
#
# Each tool is also listed in REQUIRED_TOOLS. A test that would be skipped for lack of a listed tool
# fails instead, so a broken installation cannot make a run look green (test/runner/required-tools.ts).

export REQUIRED_TOOLS=''

# Behind a proxy, NODE_EXTRA_CA_CERTS makes Node.js read all certificates at every start, which takes
# longer than most of our commands. The tests start thousands of processes, but only npm needs the
# certificates. npm's own setting replaces the built-in certificates, so those are added to the file.
if [[ -f ${NODE_EXTRA_CA_CERTS:-} ]]; then
  export npm_config_cafile=${npm_config_cafile:-$scratch/certificates.pem}
  node -p 'tls.rootCertificates.join("\n")' | cat - "$NODE_EXTRA_CA_CERTS" >"$scratch/certificates.pem"
  unset NODE_EXTRA_CA_CERTS
fi

# Each argument is PROGRAM=PACKAGE, where PROGRAM is a command or the path of an installed file.
install_from_debian() {
  local missing=() pair
  for pair in "$@"; do
    command -v "${pair%=*}" >/dev/null || [[ -e ${pair%=*} ]] || missing+=("${pair#*=}")
  done
  ((${#missing[@]} > 0)) || return 0
  apt-get update -qq
  DEBIAN_FRONTEND=noninteractive apt-get install -qq --no-install-recommends "${missing[@]}"
}

# The first argument names a folder in `scratch`, and the others are the packages.
install_from_conda_forge() {
  micromamba create -q -y -p "$scratch/$1" -c conda-forge "${@:2}"
}

# Unpacks packages into a folder. Each comes from the given suite of Debian, or else from sid. apt
# gets lists of its own for that, so the machine's sources and packages stay as they are.
unpack_from_debian() {
  local folder=$1 suite=$2 apt=$1-apt mirror each
  mkdir -p "$apt/lists/partial" "$apt/parts"
  apt-get update -qq
  mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Codename: bookworm' 'Origin: Debian' | sed -n 1p)
  printf '%s\n' sid "$suite" | uniq | while read -r each; do
    echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror $each main"
  done >"$apt/sources.list"

  local options=(-qq -o "Dir::Etc::SourceList=$apt/sources.list" -o "Dir::Etc::SourceParts=$apt/parts"
    -o "Dir::State::Lists=$apt/lists" -o "Dir::Cache=$apt" -o Acquire::Languages=none)
  apt-get "${options[@]}" update
  (cd "$apt" && apt-get "${options[@]}" -o "APT::Default-Release=$suite" download "${@:3}")
  for each in "$apt"/*.deb; do dpkg-deb -x "$each" "$folder"; done
}

# A new Django reaches Debian's experimental suite before it reaches conda-forge.
install_newest_python() {
  install_from_conda_forge newest-python python=3.15 asgiref sqlparse
  export NEWEST_PYTHON=$scratch/newest-python/bin/python
  unpack_from_debian "$scratch/newest-django" experimental python3-django
  echo "$scratch/newest-django/usr/lib/python3/dist-packages" \
    >"$scratch/newest-python/lib/python3.15/site-packages/django.pth"
}

install_tools() {
  if ! command -v micromamba >/dev/null; then
    echo 'error: micromamba is not on the PATH. It installs Traefik, Podman, Django and mypy, which' \
      'Debian 12 lacks, and without them many checks would be skipped. Install micromamba, or run' \
      '`make verify test`, which does not need it.' >&2
    exit 1
  fi
  install_from_debian promtool=prometheus chromium=chromium dockerd=docker.io \
    docker-registry=docker-registry ip=iproute2 systemd-analyze=systemd curl=curl jq=jq make=make \
    zsh=zsh fish=fish script=bsdutils openssl=openssl tcpdump=tcpdump json_pp=perl pebble=pebble \
    /usr/bin/time=time busybox=busybox /usr/lib/postgresql/15/bin/postgres=postgresql-15 /usr/sbin/nginx=nginx \
    /usr/lib/python3/dist-packages/sklearn=python3-sklearn debootstrap=debootstrap ssh=openssh-client
  REQUIRED_TOOLS+=' promtool prometheus chromium docker zsh fish nginx tcpdump postgresql'
  REQUIRED_TOOLS+=' python3 sklearn json::pp pebble busybox debootstrap'

  install_from_conda_forge tools traefik podman=5.8.2 aardvark-dns actionlint
  PATH=$PATH:$scratch/tools/bin
  install_from_conda_forge stores minio-server garage
  PATH=$PATH:$scratch/stores/bin
  install_from_debian age=age sqlite3=sqlite3
  REQUIRED_TOOLS+=' minio garage age-keygen sqlite3'
  install_from_conda_forge python python=3.13 django=6.0 ruff=0.16 mypy=1.20 pip uv setuptools \
    sentry-sdk sqlalchemy psycopg aiohttp gunicorn celery redis-py 'fastapi-core>=0.135' uvicorn
  export TEST_PYTHON=$scratch/python/bin/python
  install_newest_python
  install_from_conda_forge wagtail python=3.13 django=6.0 wagtail=7.3 watchfiles
  export WAGTAIL_PYTHON=$scratch/wagtail/bin/python
  REQUIRED_TOOLS+=' traefik podman actionlint test_python newest_python wagtail'
}

# The Docker of Debian's unstable suite has the containerd image store.
install_new_docker() {
  export NEW_DOCKER=$scratch/new-docker
  unpack_from_debian "$NEW_DOCKER" sid docker.io containerd
}

# The further programs of the gate and the rotation.
install_nightly_tools() {
  install_from_debian wine=wine /usr/lib/wine/wine64=wine64 qemu-system-x86_64=qemu-system-x86 \
    mkfs.ext4=e2fsprogs containerd=containerd /usr/lib/cni/bridge=containernetworking-plugins \
    nft=nftables strace=strace redis-server=redis-server git=git docker-compose=docker-compose
  install_new_docker
  REQUIRED_TOOLS+=' new_docker'
  install_from_conda_forge nightly etcd gitea coredns kubernetes-server=1.34 kubernetes-client
  PATH=$PATH:$scratch/nightly/bin
  install_from_debian prometheus-alertmanager=prometheus-alertmanager
  install_from_conda_forge receivers ntfy
  PATH=$PATH:$scratch/receivers/bin
  REQUIRED_TOOLS+=' alertmanager ntfy'
  install_from_debian /usr/sbin/mariadbd=mariadb-server
  install_from_conda_forge valkey valkey-server=9
  PATH=$PATH:$scratch/valkey/bin
  # The check of the recipes runs Valkey as the user nobody.
  chmod a+x "$scratch"
  REQUIRED_TOOLS+=' mariadbd valkey-server redis-server'
  REQUIRED_TOOLS+=' wine etcd gitea coredns kubelet kube-apiserver'
}
