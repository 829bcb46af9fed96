#!/usr/bin/env bash
# dockerode 5.0.1 with docker-modem 5.0.7: with the option `agent`, each call gets slower the more
# other calls are open, such as waits for containers.
#
# Expected: while the debug log is off, the cost of a ping does not depend on other connections.
# Happens:  with five open waits, one ping formats all five sockets as text, and discards the text.
#           Without the option `agent`, the ping formats none of them.
# Why:      docker-modem prepares a line for its debug log even if that log is off. The line describes
#           the options of the request to any depth, and the agent leads to all of its sockets.
# What to do: give the agent a method util.inspect.custom that returns a short name.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
echo '{"type": "module"}' > package.json
npm install --silent --no-audit --no-fund --ignore-scripts dockerode@5.0.1 docker-modem@5.0.7

cat > show.js <<'JS'
import { once } from 'node:events';
import { Agent, createServer } from 'node:http';
import { Socket } from 'node:net';
import { inspect } from 'node:util';
import Docker from 'dockerode';

// The work is done before a request is sent, so the other side does not have to be a real engine.
const server = createServer((request, response) => request.url === '/_ping' && response.end('OK'));
await once(server.listen('engine.sock'), 'listening');
const formatted = new Set();
Socket.prototype[inspect.custom] = function () {
  if (this._httpMessage?.path?.includes('/wait')) formatted.add(this);
  return 'Socket';
};
const agents = {
  'no agent': undefined,
  'plain agent': new Agent(),
  'agent with a short name': Object.assign(new Agent(), { [inspect.custom]: () => 'Agent' }),
};
for (const [name, agent] of Object.entries(agents)) {
  const docker = new Docker({ socketPath: 'engine.sock', agent });
  for (let count = 0; count < 5; count++) {
    docker.getContainer(`job-${count}`).wait();
    await once(server, 'request');
  }
  formatted.clear();
  await docker.ping();
  console.log(`${name}: ${formatted.size} sockets formatted`);
}
process.exit();
JS

diff - <(env -u DEBUG -u DOCKER_HOST node show.js) <<'SEEN'
no agent: 0 sockets formatted
plain agent: 5 sockets formatted
agent with a short name: 0 sockets formatted
SEEN
echo 'as described'
