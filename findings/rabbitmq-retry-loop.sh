#!/usr/bin/env bash
# RabbitMQ 4.2.5: a message that reaches a quorum queue's delivery limit is dropped on its way back from a delay queue. Needs micromamba.
#
# Expected: a work queue dead-letters into a delay queue, whose TTL sends each message back. A message that the worker refuses goes round until the worker accepts it.
# Happens:  that is true for `nack` without requeueing. If the worker requeues the message, or loses its channel, until the delivery limit is reached, the message enters the delay queue and then vanishes.
#           RabbitMQ documents that it breaks a cycle without a rejection, but these `nack`s do not count as rejections. A quorum queue has a limit of 20 even if you set none.
# What to do: read `x-delivery-count` in the worker, and reject the message without requeueing before the limit is reached.
set -euo pipefail
folder=$(mktemp -d)
trap 'kill -9 ${server:-} ${mapper:-} 2>/dev/null || true; wait 2>/dev/null; rm -rf "$folder"' EXIT
cd "$folder"
micromamba create -q -y -p ./env -c conda-forge rabbitmq-server=4.2.5 erlang=27.3.4 >/dev/null
echo '{"type": "module"}' > package.json
npm install --silent --no-audit --no-fund amqplib@2.3.1

read -r port distribution epmd < <(node -e 'const s = [0, 0, 0].map(() => require("net").createServer().listen(0)); console.log(s.map((each) => each.address().port).join(" ")); process.exit()')
printf 'listeners.tcp.default = 127.0.0.1:%s\ndistribution.listener.interface = 127.0.0.1\n' "$port" > rabbitmq.conf
export PATH="$folder/env/bin:$PATH" ERL_EPMD_ADDRESS=127.0.0.1 ERL_EPMD_PORT=$epmd
epmd -port "$epmd" &
mapper=$!
# With RABBITMQ_ALLOW_INPUT, the start script becomes the server, so the trap can end that server.
HOME=$folder RABBITMQ_ALLOW_INPUT=true RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS='-noinput -start_epmd false' \
  RABBITMQ_NODENAME=finding@localhost RABBITMQ_DIST_PORT=$distribution RABBITMQ_CONFIG_FILE=$folder/rabbitmq.conf \
  RABBITMQ_MNESIA_BASE=$folder RABBITMQ_LOG_BASE=$folder RABBITMQ_ENABLED_PLUGINS_FILE=$folder/no-plugins \
  rabbitmq-server > server.log 2>&1 &
server=$!
for _ in {1..180}; do (: < "/dev/tcp/127.0.0.1/$port") 2>/dev/null && break || sleep 1; done

cat > show.js <<'JS'
import { setTimeout } from 'node:timers/promises';
import { connect } from 'amqplib';

const connection = await connect({ hostname: '127.0.0.1', port: Number(process.argv[2]) });
const channel = await connection.createConfirmChannel();
const declare = (name, next, more) =>
  channel.assertQueue(name, { arguments: { 'x-queue-type': 'quorum', 'x-dead-letter-exchange': '', 'x-dead-letter-routing-key': next, ...more } });

const failures = {
  rejected: (worker, message) => worker.nack(message, false, false),
  requeued: (worker, message) => worker.nack(message, false, true),
  closed: (worker) => worker.close(),
};

/** Returns false if no message has come for five seconds. */
async function receive(worker, queue) {
  for (let poll = 0; poll < 250; poll++) {
    const message = await worker.get(queue);
    if (message) return message;
    await setTimeout(20);
  }
  return false;
}

for (const [work, fail] of Object.entries(failures)) {
  const delay = `${work}.delay`;
  await declare(work, delay);
  await declare(delay, work, { 'x-message-ttl': 50 });
  channel.sendToQueue(work, Buffer.from('invoice'), { persistent: true });
  await channel.waitForConfirms();

  // The worker would succeed at the 30th delivery.
  let deliveries = 0;
  while (deliveries < 30) {
    const worker = await connection.createChannel();
    const message = await receive(worker, work);
    if (!message) break;
    if (++deliveries < 30) await fail(worker, message);
    else worker.ack(message);
  }

  const [inWork, inDelay] = await Promise.all([work, delay].map((queue) => channel.checkQueue(queue)));
  const outcome = deliveries === 30 ? 'done' : 'never done';
  console.log(`${work}: ${deliveries} deliveries, ${outcome}, ${inWork.messageCount + inDelay.messageCount} left in the queues`);
}
process.exit();
JS

diff - <(node show.js "$port") <<'SEEN'
rejected: 30 deliveries, done, 0 left in the queues
requeued: 21 deliveries, never done, 0 left in the queues
closed: 21 deliveries, never done, 0 left in the queues
SEEN
echo 'as described'
