#!/usr/bin/env bash
# Node.js 20's HTTPS server answers a valid request with 400, if it follows a large response on the
# same connection while the server is busy. The client does not pipeline: it has read that response.
#
# The socket still counts as full, because its write callback has not run. So the server pauses its
# parser after the next headers, and a body in a second TLS record fails with HPE_PAUSED. Python's
# http.client always sends headers and body in two records. Let clients repeat such a request.
#
# Seen with Node.js 20.20.2, which this installs from npm. It also needs openssl and python3. Output:
#   after 1000 bytes: 200
#   after 30000 bytes: 400 HPE_PAUSED
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
npm install --silent --prefix . node@20.20.2
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key -out cert \
  -subj /CN=localhost -addext subjectAltName=IP:127.0.0.1 2>/dev/null

cat >client.py <<'END'
import http.client, ssl, sys
for size in 1000, 30000:
    context = ssl.create_default_context(cafile="cert")
    connection = http.client.HTTPSConnection("127.0.0.1", int(sys.argv[1]), context=context)
    connection.request("GET", f"/{size}")
    connection.getresponse().read()
    connection.request("POST", "/0", "{}")
    open(f"sent-{size}", "w").close()
    response = connection.getresponse()
    print(f"after {size} bytes: {response.status} {response.read().decode()}".strip())
END
cat >server.cjs <<'END'
const { existsSync, readFileSync } = require('node:fs');
const options = { key: readFileSync('key'), cert: readFileSync('cert') };
const server = require('node:https').createServer(options, (request, response) => {
  const size = Number(request.url.slice(1));
  setTimeout(() => {
    response.end('x'.repeat(size));
    // Other work, until the next request has arrived.
    const until = Date.now() + 5000;
    while (size > 0 && !existsSync(`sent-${size}`) && Date.now() < until);
  }, 50);
});
server.on('clientError', ({ code }, socket) => socket.end(`HTTP/1.1 400 Bad Request\r\n\r\n${code}`));
server.listen(0, '127.0.0.1', () =>
  require('node:child_process')
    .spawn('python3', ['client.py', server.address().port], { stdio: 'inherit' })
    .on('exit', process.exit),
);
END
output=$(node_modules/.bin/node server.cjs)
echo "$output"
[[ $output == $'after 1000 bytes: 200\nafter 30000 bytes: 400 HPE_PAUSED' ]]
