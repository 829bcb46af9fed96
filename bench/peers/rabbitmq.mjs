/**
 * The workers and callers of bench/payloads.ts on RabbitMQ, with quorum queues on three nodes.
 *
 * A submit is a message to the queue `tasks`, which RabbitMQ confirms once a majority has synced it.
 * If the caller waits for a result, the worker publishes the result to a second quorum queue, and
 * acknowledges the task only after that result is confirmed. So a call waits for two commits, as in
 * Quorate, and a crash loses neither the task nor its result.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { connect } from 'amqplib';
import { runWindow, SLOTS, WORKERS } from '../support/payload.ts';
import { serve } from './remote.mjs';

const [TASKS, RESULTS] = ['tasks', 'results'];
const QUORUM_QUEUE = {
  durable: true,
  // All connections go to the first node. With the leaders there too, no message takes a detour.
  arguments: { 'x-queue-type': 'quorum', 'x-quorum-initial-group-size': 3, 'x-queue-leader-locator': 'client-local' },
};
/** Callers acknowledge this many results with one message, so that a result costs no further commit. */
const RESULTS_PER_ACK = 100;

/** The callers that wait for a result, by the id of their task. */
const waiting = new Map();
let completions = 0;
let submits = null;

/** Each channel has its own connection, so flow control on a publisher never holds up a consumer. */
async function openChannel(port) {
  const connection = await connect({ hostname: '127.0.0.1', port }, { noDelay: true });
  return connection.createConfirmChannel();
}

/** Resolves when RabbitMQ has confirmed the message. */
function publish(channel, queue, value, properties) {
  return new Promise((resolve, reject) => {
    const content = Buffer.from(JSON.stringify(value));
    channel.sendToQueue(queue, content, { persistent: true, ...properties }, (error) => (error ? reject(error) : resolve()));
  });
}

async function declareQueues(ports) {
  const channels = await Promise.all(ports.map(openChannel));
  for (const queue of [TASKS, RESULTS]) {
    await channels[0].assertQueue(queue, QUORUM_QUEUE);
    // If a node had failed to join the cluster, RabbitMQ would silently keep fewer copies.
    for (const channel of channels) await channel.checkQueue(queue);
  }
  await Promise.all(channels.map((channel) => channel.close()));
}

async function startWorker(port) {
  const [tasks, results] = await Promise.all([openChannel(port), openChannel(port)]);
  await tasks.prefetch(SLOTS);
  await tasks.consume(TASKS, async (message) => {
    const { messageId, replyTo } = message.properties;
    const result = JSON.parse(message.content).rows.length;
    if (replyTo !== undefined) await publish(results, replyTo, result, { correlationId: messageId });
    tasks.ack(message);
    completions++;
  });
}

async function receiveResults(port) {
  const channel = await openChannel(port);
  let received = 0;
  await channel.prefetch(10 * RESULTS_PER_ACK);
  await channel.consume(RESULTS, (message) => {
    const { correlationId } = message.properties;
    waiting.get(correlationId)(JSON.parse(message.content));
    waiting.delete(correlationId);
    if (++received % RESULTS_PER_ACK === 0) channel.ack(message, true);
  });
}

const submit = (messageId, input) => publish(submits, TASKS, input, { messageId });

function run(messageId, input) {
  const result = new Promise((resolve) => waiting.set(messageId, resolve));
  return Promise.all([result, publish(submits, TASKS, input, { messageId, replyTo: RESULTS })]);
}

serve(async ({ ports, ...window }) => {
  if (submits === null) {
    await declareQueues(ports);
    await Promise.all(Array.from({ length: WORKERS }, () => startWorker(ports[0])));
    await receiveResults(ports[0]);
    submits = await openChannel(ports[0]);
  }

  const before = completions;
  return runWindow(window, {
    submit,
    submitMany: (ids, input) => Promise.all(ids.map((id) => submit(id, input))),
    run,
    async drain(tasks) {
      while (completions - before < tasks) await sleep(1);
    },
  });
});
