/** BullMQ on one Redis: add, addBulk, add to completed, add to started, and flows. Driven over IPC by the benches of the same subjects. */
import { setTimeout as sleep } from 'node:timers/promises';
import { FlowProducer, Queue, QueueEvents, Worker } from 'bullmq';
import { Pickups } from '../support/latency.ts';
import { runWindow, SLOTS, WORKERS } from '../support/payload.ts';
import { closedLoop, input, serve } from './remote.mjs';

let queue = null;
let workers = [];
let completions = 0;
let flows = null;
let onMerged = null;
const pickups = new Pickups();

const options = (port) => ({ connection: { host: '127.0.0.1', port, maxRetriesPerRequest: null } });

serve(async (request) => {
  if (queue === null || queue.name !== request.queue) queue = new Queue(request.queue, options(request.port));
  switch (request.type) {
    case 'add':
      return closedLoop(request, (n) => queue.add('noop', input(`${request.tag}-${n}`), { jobId: `${request.tag}-${n}` }));
    case 'addBulk':
      return closedLoop(request, (n) =>
        queue.addBulk(Array.from({ length: request.batch }, (_, at) => ({ name: 'noop', data: input(`${request.tag}-${n + at}`), opts: { jobId: `${request.tag}-${n + at}` } }))),
      );
    case 'obliterate':
      await queue.obliterate({ force: true });
      return null;
    case 'lifecycle': {
      // Count the worker's `completed` events, which fire after Redis has accepted the completion.
      let completed = 0;
      let finish;
      const all = new Promise((resolve) => {
        finish = resolve;
      });

      const work = request.waitMs ? () => sleep(request.waitMs, null) : async () => null;
      workers = Array.from({ length: request.workers }, () => {
        const worker = new Worker(request.queue, work, { ...options(request.port), concurrency: request.slots });
        worker.on('completed', () => {
          completed += 1;
          if (completed === request.tasks) finish();
        });
        worker.on('error', () => {});
        return worker;
      });
      await Promise.all(workers.map((worker) => worker.waitUntilReady()));

      if (request.backlog) await queue.pause();
      let started = performance.now();
      let next = 0;
      await Promise.all(
        Array.from({ length: request.callers }, async () => {
          while (next < request.tasks) {
            const first = next;
            const count = Math.min(request.batch, request.tasks - first);
            next += count;
            if (count === 1) await queue.add('noop', input(`${request.tag}-${first}`), { jobId: `${request.tag}-${first}`, removeOnComplete: false });
            else await queue.addBulk(Array.from({ length: count }, (_, at) => ({ name: 'noop', data: input(`${request.tag}-${first + at}`), opts: { jobId: `${request.tag}-${first + at}` } })));
          }
        }),
      );
      if (request.backlog) {
        started = performance.now();
        await queue.resume();
      }
      await all;
      const seconds = (performance.now() - started) / 1000;

      await Promise.all(workers.map((worker) => worker.close()));
      workers = [];
      return { tasks: request.tasks, seconds };
    }
    case 'pickup': {
      // Connected once, as Quorate's are in bench/support/latency-load.ts.
      if (workers.length === 0) {
        const work = async (job) => {
          pickups.started(job.id);
          return null;
        };
        workers = Array.from({ length: request.workers }, () => new Worker(request.queue, work, { ...options(request.port), concurrency: request.slots }));
        for (const worker of workers) worker.on('error', () => {});
        await Promise.all(workers.map((worker) => worker.waitUntilReady()));
      }
      return pickups.run(request, (id) => queue.add('noop', input(id), { jobId: id }));
    }
    case 'payloads': {
      if (workers.length === 0) {
        workers = Array.from({ length: WORKERS }, () => new Worker(request.queue, async (job) => job.data.rows.length, { ...options(request.port), concurrency: SLOTS }));
        for (const worker of workers) worker.on('error', () => {}).on('completed', () => completions++);
        await Promise.all(workers.map((worker) => worker.waitUntilReady()));
      }

      // Only callers that wait for results pay for the stream of events.
      const events = request.window.call === 'run' ? new QueueEvents(request.queue, options(request.port)) : null;
      await events?.waitUntilReady();
      events?.setMaxListeners(0);
      queue.setMaxListeners(0);

      const before = completions;
      const submit = (jobId, data) => queue.add('count', data, { jobId });
      const completed = await runWindow(request.window, {
        submit,
        submitMany: (ids, data) => queue.addBulk(ids.map((jobId) => ({ name: 'count', data, opts: { jobId } }))),
        run: async (jobId, data) => (await submit(jobId, data)).waitUntilFinished(events),
        async drain(tasks) {
          while (completions - before < tasks) await sleep(20);
        },
      });
      await events?.close();
      return completed;
    }
    case 'flow': {
      if (flows === null) {
        flows = new FlowProducer(options(request.port));
        const work = async (job) => (job.name === 'merge' ? Object.keys(await job.getChildrenValues()).length : 1);
        workers = Array.from({ length: request.workers }, () => new Worker(request.queue, work, { ...options(request.port), concurrency: request.slots }));
        for (const worker of workers) worker.on('error', () => {}).on('completed', (job, results) => job.name === 'merge' && onMerged(results));
        await Promise.all([flows, ...workers].map((each) => each.waitUntilReady()));
      }
      const started = performance.now();
      const merged = new Promise((resolve) => {
        onMerged = resolve;
      });
      const part = (index, children) => ({ name: 'noop', queueName: request.queue, data: { index }, children });
      let children = [];
      for (let index = 0; index < request.tasks; index++)
        if (request.shape === 'chain') children = [part(index, children)];
        else children.push(part(index));
      await flows.add({ name: 'merge', queueName: request.queue, children });
      return { results: await merged, seconds: (performance.now() - started) / 1000 };
    }
    default:
      throw new Error(`unknown request ${request.type}`);
  }
});
