/**
 * One application that submits jobs and runs them, for bench/embedded.ts.
 * `application.mjs bullmq REDIS_PORT` or `application.mjs BUILT_CLONE DATA_DIR`
 */
import { randomBytes } from 'node:crypto';
import { setTimeout } from 'node:timers/promises';
import { closedLoop, serve } from './remote.mjs';

const CONCURRENCY = 100;
/** Milliseconds from the submit to the start of each job of this window. */
let delays = [];
const handle = async ({ submittedAt }) => delays.push(performance.now() - submittedAt);

async function openBullMq(port) {
  const { Queue, QueueEvents, Worker } = await import('bullmq');
  const options = { connection: { host: '127.0.0.1', port } };
  const queue = new Queue('jobs', options);
  queue.setMaxListeners(0);
  const events = new QueueEvents('jobs', options);
  new Worker('jobs', ({ data }) => handle(data), { ...options, concurrency: CONCURRENCY, removeOnComplete: { count: 2000 } });
  await events.waitUntilReady();
  const submit = (data) => queue.add('handle', data);
  return { submit, run: (data) => submit(data).then((job) => job.waitUntilFinished(events)) };
}

async function openAgent(build, dataDir) {
  const { startAgent } = await import(`${build}/dist/lib/agent.js`);
  const agent = await startAgent({ dataDir, handlers: { handle }, worker: { capacity: { slots: CONCURRENCY } } });
  return { submit: (data) => agent.client.submit('handle', data), run: (data) => agent.client.run('handle', data) };
}

const [build, place] = process.argv.slice(2);
const jobs = await (build === 'bullmq' ? openBullMq(Number(place)) : openAgent(build, place));
await jobs.run({ submittedAt: 0 });
const firstResultMs = performance.now();

serve(async ({ call, bytes = 0, pauseMs, ...load }) => {
  if (call === undefined) return firstResultMs;
  const text = randomBytes(bytes / 2).toString('hex');
  delays = [];
  const startedAt = performance.now();
  const { requests, errors, firstError } = await closedLoop(load, async () => {
    await jobs[call]({ submittedAt: performance.now(), text });
    if (pauseMs !== undefined) await setTimeout(pauseMs);
  });
  if (errors > 0) throw new Error(firstError);
  while (delays.length < requests) await setTimeout(1);
  if (pauseMs === undefined) return requests / ((performance.now() - startedAt) / 1000);
  return delays.sort((a, b) => a - b)[requests >> 1];
});
