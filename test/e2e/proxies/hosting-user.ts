/**
 * An application for hosting.long.ts. It submits, waits and reads events until its input ends, and
 * then prints what it has seen.
 */
import { once } from 'node:events';
import { QuorateClient, Worker } from '../../../src/index.ts';
import { sleep, systemClock } from '../../../src/shared/clock.ts';
import { silentLogger } from '../../../src/shared/logger.ts';

const managers = ['https://jobs.example'];
const client = new QuorateClient({ managers, token: process.env['APP_TOKEN'] });
const ended = once(process.stdin.resume(), 'end');

const nodes = ['a', 'b', 'c'];
let starts = 0;
const hold = async (): Promise<void> => {
  if (++starts === nodes.length) console.log('running');
  await ended;
};
for (const nodeId of nodes) {
  const handlers = { [`hold-${nodeId}`]: hold, quick: async () => {} };
  const token = process.env['WORKER_TOKEN'];
  await new Worker({
    nodeId,
    managers,
    token,
    handlers,
    capacity: { slots: 4 },
    logger: silentLogger,
  }).start();
}
const held = Promise.all(nodes.map((node) => client.run(`hold-${node}`, null, { maxAttempts: 1 })));

const events: string[] = [];
const reading = (async () => {
  for await (const { id } of client.events({
    since: 0,
    types: ['task.succeeded'],
    handler: 'quick',
  })) {
    if (id === 'last') return;
    events.push(id);
  }
})();

const submitted: string[] = [];
while (!process.stdin.readableEnded) {
  submitted.push((await client.submit('quick', null)).id);
  await sleep(systemClock, 100);
}

await held;
for (const id of submitted) await client.waitFor(id);
await client.submit('quick', null, { id: 'last' });
await reading;
process.stdout.write(`${JSON.stringify({ starts, submitted, events: events.sort() })}\n`, () =>
  process.exit(0),
);
