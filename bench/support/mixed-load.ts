/** Every kind of work that a cluster has, with names that never repeat, so that a leak shows. */
import { strictEqual } from 'node:assert/strict';
import type { QuorateClient, TaskOptions } from '../../src/client/index.ts';
import { defineHandlers } from '../../src/worker/index.ts';
import { createInput } from './payload.ts';

export const handlers = defineHandlers({
  echo: async (input: unknown) => input,
  async fail({ attempts, text }: { attempts: number; text: string }, { attempt }) {
    if (attempt <= attempts) throw new Error(`order ${text} was refused`);
    return attempt;
  },
  async order(_: null, { step, sleep, runChildren, waitForSignal }) {
    await step('charge', async () => 1);
    await sleep('pause', '2s');
    await runChildren('labels', [{ name: 'echo', input: 1 }]);
    await waitForSignal('packed');
  },
});

type Client = QuorateClient<typeof handlers>;
type Task = Parameters<Client['submitMany']>[0][number];
type Run = Extract<Task['run'], { type: string }>;

export interface Activity {
  /** How often it is begun, by the clock. */
  readonly perMinute: number;
  /** Rejects if the cluster does not do what it should. `id` is new each time. */
  run(client: Client, id: string): Promise<unknown>;
}

const handler = (name: keyof typeof handlers, input: unknown) =>
  ({ type: 'handler', name, input }) as Run;
const echo = handler('echo', 1);
const LARGE_INPUT = createInput(16 * 1024);

async function expectEnd(client: Client, id: string, state = 'succeeded'): Promise<void> {
  strictEqual((await client.waitFor(id)).state, state, `the end of task ${id}`);
}

const task = (
  perMinute: number,
  options: (id: string) => TaskOptions & { run: Run },
  state = 'succeeded',
): Activity => ({
  perMinute,
  async run(client, id) {
    await client.submit({ id, ...options(id) } as Task);
    await expectEnd(client, id, state);
  },
});

export const ACTIVITIES: Readonly<Record<string, Activity>> = {
  plain: task(3000, (id) => ({ run: echo, labels: { order: id } })),
  grouped: task(1200, (id) => ({ run: echo, queue: 'limited', group: id })),
  large: task(180, (id) => ({ run: handler('echo', [id, LARGE_INPUT]) })),
  delayed: task(300, () => ({ run: echo, delay: '30s' })),
  unique: task(300, (id) => ({ run: echo, unique: { key: id, ttl: '1m' } })),
  retried: task(120, (text) => ({ run: handler('fail', { attempts: 1, text }), maxAttempts: 3 })),
  failed: task(
    60,
    (text) => ({ run: handler('fail', { attempts: 1, text }), maxAttempts: 1 }),
    'failed',
  ),
  program: task(60, () => ({ run: { type: 'exec', argv: ['echo', 'hello'] } })),
  array: task(60, () => ({ run: echo, array: { from: 1, to: 10 } })),
  cancelled: {
    perMinute: 120,
    async run(client, id) {
      await client.submit({ id, run: echo, delay: '1h' });
      await client.cancel(id);
      await expectEnd(client, id, 'cancelled');
    },
  },
  workflow: {
    perMinute: 60,
    async run(client, id) {
      const flow = client.workflow(id);
      const first = flow.add('echo', 0);
      const parts = [1, 2, 3].map((part) => flow.add('echo', part, { dependsOn: [first] }));
      flow.add('echo', 4, { dependsOn: parts });
      await flow.submit();
      await expectEnd(client, id);
    },
  },
  steps: {
    perMinute: 60,
    async run(client, id) {
      await client.submit({ id, run: handler('order', null) });
      await client.signal(id, 'packed');
      await expectEnd(client, id);
    },
  },
  rollout: {
    perMinute: 0.5,
    async run(client, id) {
      await client.services.upsert('web', {
        command: ['sleep', '86400'],
        env: { RELEASE: id },
        replicas: 2,
      });
      await client.services.waitFor('web');
    },
  },
  dashboard: {
    perMinute: 12,
    run: (client) =>
      Promise.all([
        client.cluster.getOverview(),
        client.queues.list(),
        client.cluster.getThroughput(),
        client.listTasks({ limit: 50 }),
        client.getErrorGroups({ since: Date.now() - 60_000 }),
      ]),
  },
};

/** The queue and the schedule that the activities have beside them. */
export async function prepare(client: Client): Promise<void> {
  await client.queues.upsert('limited', { perGroup: { concurrency: 1 } });
  await client.schedules.upsert('often', { every: '1s', task: { run: echo } });
}
