#!/usr/bin/env bash
# MinIO RELEASE.2025-01-20: unfinished uploads cannot be listed by a folder. Needs micromamba, and curl 7.75 or later.
#
# Expected: ListMultipartUploads with the prefix `backups/` lists the unfinished upload to `backups/a`, as the S3 API says.
# Happens:  MinIO answers 200 with an empty list, unless the prefix is the upload's whole key. A job that cleans up the unfinished uploads in its own folder finds nothing, and reports no error.
# What to do: remember the key of each upload, for example in a small marker object, and ask for exactly that key.
set -euo pipefail
folder=$(mktemp -d)
trap 'kill "${server:-}" 2>/dev/null || true; wait; rm -rf "$folder"' EXIT
cd "$folder"
micromamba create -q -y -p ./env -c conda-forge minio-server=2025.01.20.14.49.07 >/dev/null
read -r port console < <(node -e 'const s = [0, 0].map(() => require("net").createServer().listen(0)); console.log(s.map((each) => each.address().port).join(" ")); process.exit()')
MINIO_ROOT_USER=finding MINIO_ROOT_PASSWORD=finding-secret MINIO_UPDATE=off \
  env/bin/minio server --address "127.0.0.1:$port" --console-address "127.0.0.1:$console" --certs-dir certs data >/dev/null 2>&1 &
server=$!

s3() {
  curl -sf --retry 60 --retry-delay 1 --retry-all-errors --aws-sigv4 aws:amz:us-east-1:s3 -u finding:finding-secret \
    -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' -X "$1" "http://127.0.0.1:$port/$2"
}
s3 PUT bucket >/dev/null
s3 POST 'bucket/backups/a?uploads=' >/dev/null

show() {
  for prefix in backups%2F backups%2Fa; do
    answer=$(s3 GET "bucket?prefix=$prefix&uploads=")
    echo "prefix ${prefix/\%2F//}: $(grep -c '<Upload>' <<<"$answer") uploads"
  done
}
diff - <(show) <<'SEEN'
prefix backups/: 0 uploads
prefix backups/a: 1 uploads
SEEN
echo 'as described'
