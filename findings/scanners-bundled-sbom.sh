#!/usr/bin/env bash
# Trivy 0.70.0 and Syft 1.44.0: their usual scans of a project ignore the SBOM that an installed package ships for its bundled dependencies. Needs micromamba.
#
# Expected: a package that bundles its dependencies lists them in a CycloneDX file, and a scan of the project reports them.
# Happens:  `trivy fs` and `syft dir:` do not read the file, and do not say so. The bundled packages are missing from the result, so no advisory is matched against them.
# What to do: scan with `trivy rootfs`, or give Syft `--select-catalogers +sbom-cataloger`.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
micromamba create -q -y -p ./env -c conda-forge trivy=0.70.0 syft=1.44.0 >/dev/null
export PATH="$folder/env/bin:$PATH" XDG_CACHE_HOME=$folder/cache SYFT_CHECK_FOR_APP_UPDATE=false

library=project/node_modules/library
mkdir -p $library
echo '{"name": "library", "version": "1.0.0"}' > $library/package.json
cat > $library/sbom.cdx.json <<'JSON'
{
  "bomFormat": "CycloneDX",
  "specVersion": "1.5",
  "version": 1,
  "components": [{ "type": "library", "name": "fastify", "version": "5.0.0", "purl": "pkg:npm/fastify@5.0.0" }]
}
JSON

report() {
  local packages
  packages=$("$@")
  if [[ $packages == *pkg:npm/fastify@5.0.0* ]]; then echo "lists fastify: $*"; else echo "misses fastify: $*"; fi
}

scan() {
  report trivy fs --quiet --skip-version-check --format cyclonedx project
  report trivy rootfs --quiet --skip-version-check --format cyclonedx project
  report syft dir:project --quiet --output cyclonedx-json
  report syft dir:project --quiet --output cyclonedx-json --select-catalogers +sbom-cataloger
}

diff - <(scan) <<'SEEN'
misses fastify: trivy fs --quiet --skip-version-check --format cyclonedx project
lists fastify: trivy rootfs --quiet --skip-version-check --format cyclonedx project
misses fastify: syft dir:project --quiet --output cyclonedx-json
lists fastify: syft dir:project --quiet --output cyclonedx-json --select-catalogers +sbom-cataloger
SEEN
echo 'as described'
