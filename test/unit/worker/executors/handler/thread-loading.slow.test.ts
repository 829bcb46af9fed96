/**
 * A thread gets an attempt only when it has loaded its module. The threads are real, and the clock
 * is virtual.
 *
 * The handler `echo` returns at once, `holds` never returns, and `exit` ends its thread. The module
 * reads a file while it is imported, and then waits, throws or loads. `cluster.ends` lists the
 * outcomes that the worker has reported to the fake cluster.
 */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import t, { type Test } from '../../../../support/exact-tap.ts';
import { settle } from '../../../../support/manual-clock.ts';
import { waitFor } from '../../../../support/wait.ts';
import { handler, setUp } from '../../../../support/worker/helpers.ts';

t.setTimeout(300_000);
const NO_TIMEOUT = 0;

/** The first thread is ready. `setImport` decides what happens to later threads. */
async function open(t: Test, threads: number) {
  const folder = mkdtempSync(join(tmpdir(), 'quorate-loading-'));
  t.teardown(() => rmSync(folder, { recursive: true, force: true }));
  const file = join(folder, 'import');
  const handlers = new URL('./loading-handlers.ts', import.meta.url);
  handlers.searchParams.set('file', file);

  const { clock, cluster, worker, logged } = await setUp(t, { handlers, threads });
  await worker.handlers;
  void worker.start();
  await clock.until(() => cluster.open > 0, 'the stream is open', 20_000);

  const assign = async (id: string, name: string, timeout = 3000) => {
    cluster.assign('n1', id, handler(name, 7), { timeout });
    await settle();
  };
  const ended = async (id: string) => {
    await waitFor(`the end of ${id}`, () => cluster.ends(id).length > 0);
    return cluster.ends(id)[0];
  };
  const setImport = (how: 'wait' | 'throw' | 'load') => writeFileSync(file, how);
  return { clock, cluster, logged, assign, ended, setImport };
}

t.test('the time for which a thread loads does not count towards a timeout', async (t) => {
  const { clock, cluster, assign, ended, setImport } = await open(t, 3);
  setImport('wait');
  await assign('busy', 'holds', NO_TIMEOUT);

  for (const id of ['a', 'b', 'c']) await assign(id, 'echo');
  await clock.advance(20_000);
  t.same(cluster.ends(), []);

  setImport('load');
  for (const id of ['a', 'b', 'c']) t.match(await ended(id), { state: 'succeeded' });
});

t.test('a thread that is free takes the attempt for which another one is loading', async (t) => {
  const { assign, ended, setImport } = await open(t, 2);
  setImport('wait');
  await Promise.all([assign('a', 'echo'), assign('b', 'echo')]);
  t.match([await ended('a'), await ended('b')], [{ state: 'succeeded' }, { state: 'succeeded' }]);
});

t.test(
  'a module that can no longer be loaded, or whose import hangs, fails the task',
  async (t) => {
    const { clock, assign, ended, setImport } = await open(t, 1);
    setImport('throw');
    // End the only thread, so that the next attempt needs a new thread.
    await assign('exit', 'exit');
    await ended('exit');

    await assign('a', 'echo');
    t.match(await ended('a'), {
      state: 'failed',
      result: { error: 'the handler module could not be loaded: the database is down' },
    });

    setImport('wait');
    await assign('b', 'echo');
    await clock.advance(60_000);
    t.match(await ended('b'), {
      state: 'failed',
      result: { error: 'the handler module could not be loaded within 60000 ms' },
    });

    setImport('load');
    await assign('c', 'echo');
    t.match(await ended('c'), { state: 'succeeded' });
  },
);

t.test('while one thread has the module, a thread that cannot load it fails no task', async (t) => {
  const { clock, cluster, logged, assign, ended, setImport } = await open(t, 2);
  setImport('throw');
  await assign('busy', 'holds', NO_TIMEOUT);

  await assign('a', 'echo', NO_TIMEOUT);
  await waitFor('the warning', () => logged.some((line) => /further thread could not/.test(line)));
  t.same(cluster.ends(), []);

  setImport('load');
  await clock.advance(5000);
  t.match(await ended('a'), { state: 'succeeded' });
});

t.test('an attempt that finds all threads busy for its whole timeout is returned', async (t) => {
  const { clock, assign, ended } = await open(t, 1);
  await assign('busy', 'holds', NO_TIMEOUT);

  await assign('a', 'echo');
  await clock.advance(3000);
  t.match(await ended('a'), {
    state: 'released',
    rejected: true,
    result: { error: 'no thread was free within its timeout of 3000 ms' },
  });
});
