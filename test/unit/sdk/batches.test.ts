/** Runs the code of docs/guides/batches.md, with a timer that the test ends. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { transformSync } from 'esbuild';
import { defineHandlers, type Handlers } from '../../../src/index.js';
import { createTestCluster } from '../../../src/testing/index.js';
import t, { type Test } from '../../exact-tap.js';
import { packageRoot } from '../../support/package-root.js';
import { until } from '../manager/process-helpers.js';

const page = readFileSync(join(packageRoot(), 'docs/guides/batches.md'), 'utf8');
const { code } = transformSync(/```ts\n(.*?)```/s.exec(page)?.[1] ?? '', { loader: 'ts' });

async function start(t: Test, texts: readonly string[]) {
  const cluster = await createTestCluster();
  t.teardown(() => cluster.close());
  const sizes: number[] = [];
  const stored = new Set<string>();
  const timers = new Set<() => void>();
  const globals = {
    defineHandlers,
    setTimeout: (callback: () => void) => timers.add(callback) && callback,
    clearTimeout: (callback: () => void) => timers.delete(callback),
    async fetch(_url: string, { body }: { body: string }) {
      const rows: { id: string; text: string }[] = JSON.parse(body);
      sizes.push(rows.length);
      if (rows.some(({ text }) => text === 'bad')) return { ok: false, status: 400 };
      if (sizes.length === 1 && texts.includes('crash')) await cluster.loseWorker();
      else for (const { id } of rows) stored.add(id);
      return { ok: true };
    },
  };
  const load = new Function(...Object.keys(globals), `${code} return handlers;`);
  const handlers: Handlers = load(...Object.values(globals));
  await cluster.startWorker({ handlers, capacity: { slots: 200 } });
  await cluster.client.submitMany(
    texts.map((input) => ({ run: { type: 'handler', name: 'index', input } })),
  );
  async function finish() {
    await cluster.advance('5m');
    const { succeeded, failed } = (await cluster.client.queues.get('index')).counts;
    return { succeeded, failed, stored: stored.size };
  }
  return { sizes, timers, finish };
}

const good = (count: number): string[] => Array(count).fill('good');

t.test('a full batch is sent at once, and the rest when its time is over', async (t) => {
  const { sizes, timers, finish } = await start(t, good(201));
  await until(() => sizes.length === 2 && timers.size === 1, 'only the last item waits');
  for (const callback of timers) callback();
  t.same(await finish(), { succeeded: 201, failed: 0, stored: 201 });
  t.same(sizes, [100, 100, 1]);
});

t.test('a bad item fails alone', async (t) => {
  const { finish } = await start(t, ['bad', ...good(99)]);
  t.same(await finish(), { succeeded: 99, failed: 1, stored: 99 });
});

t.test('a worker that is lost with a batch loses no item', async (t) => {
  const { finish } = await start(t, ['crash', ...good(99)]);
  t.same(await finish(), { succeeded: 100, failed: 0, stored: 100 });
});
