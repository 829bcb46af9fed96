/**
 * A quick handler suddenly hangs in a real worker, while tasks are prefetched behind it.
 *
 * A worker whose handler is quick gets tasks before it has a free slot, which is called
 * prefetching. If the handler then hangs, the worker must hand those tasks back.
 */
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { QuorateClient } from '../../../src/client/index.ts';
import { temporary } from '../../support/e2e/cluster.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { LocalCluster } from '../../support/local-cluster.ts';
import { NEEDS_PYTHON, PYTHON } from '../../support/python.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(0);

/** Each run adds a line to a journal. With `until`, the handler hangs until that file exists. */
const toJavaScript = (
  pause: string,
): string => `import { appendFileSync, existsSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
export default {
  async work({ journal, until }, { taskId }) {
    appendFileSync(journal, taskId + '\\n');
    while (until && !existsSync(until)) ${pause};
  },
};
`;
const BLOCKS = toJavaScript('Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 10)');
const WAITS = toJavaScript('await sleep(10)');
const IN_PYTHON = `import os, time
from quorate import handler
@handler
def work(input, context):
    with open(input["journal"], "a") as file: file.write(context.task_id + "\\n")
    while input.get("until") and not os.path.exists(input["until"]): time.sleep(0.01)
`;

const TASKS = 60;
/** This task of a round hangs. The tasks before it make the handler count as quick. */
const HANGING_INDEX = 40;
/** On a busy machine a handler may not count as quick, and a round then prefetches nothing. */
const MAX_ROUNDS = 30;

/** Returns a function that plays one round, and tells how many tasks were handed back in it. */
async function open(t: Test, name: string, code: string, flags: readonly string[]) {
  const folder = temporary(t);
  writeFileSync(join(folder, name), code);
  const cluster = await LocalCluster.start({
    directory: temporary(t),
    managers: 1,
    workers: [],
    plainText: 'prefetching does not depend on the transport',
  });
  const client = new QuorateClient({ managers: cluster.addresses });
  t.teardown(async () => {
    await client.close();
    await cluster.close();
  });
  cluster.startWorker('w', ['--handlers', join(folder, name), '--slots', '1', ...flags]);

  return async (round: number): Promise<number> => {
    const [journal, until] = [join(folder, `journal-${round}`), join(folder, `go-${round}`)];
    const ids = Array.from({ length: TASKS }, (_, n) => `r${round}-${n}`);
    const readJournal = () =>
      existsSync(journal) ? readFileSync(journal, 'utf8').split('\n').slice(0, -1) : [];
    const getTasks = () => Promise.all(ids.map((id) => client.getTask(id)));

    await client.queues.pause('work');
    await Promise.all(
      ids.map((id, n) =>
        client.submit('work', n === HANGING_INDEX ? { journal, until } : { journal }, { id }),
      ),
    );
    await client.queues.resume('work');
    await waitFor('the handler to hang', () =>
      readJournal().includes(ids[HANGING_INDEX] as string),
    );

    let onNode: string[] = [];
    await waitFor(
      'every other task to have succeeded, or to be free for other workers',
      async () => {
        const tasks = await getTasks();
        onNode = tasks
          .filter(({ state }) => state === 'assigned' || state === 'running')
          .map(({ id }) => id);
        return onNode.length === 1;
      },
      () => `on the node: ${onNode}`,
    );

    writeFileSync(until, '');
    await Promise.all(ids.map((id) => client.waitFor(id)));
    const tasks = await getTasks();

    t.same(readJournal().sort(), ids.toSorted(), 'each task has run once');
    t.ok(tasks.every(({ state, attempt }) => state === 'succeeded' && attempt === 1));
    // A hand-back adds an entry to `attempts`, but does not count in `attempt`.
    return tasks.slice(HANGING_INDEX + 1).filter(({ attempts }) => attempts.length > 1).length;
  };
}

const CASES = [
  ['waits', {}, 'handlers.mjs', WAITS, []],
  ['blocks the event loop', {}, 'handlers.mjs', BLOCKS, []],
  ['blocks its thread', {}, 'handlers.mjs', BLOCKS, ['--threads', '1']],
  ['hangs in Python', NEEDS_PYTHON, 'tasks.py', IN_PYTHON, ['--python', PYTHON]],
] as const;

for (const [name, options, file, code, flags] of CASES)
  t.test(`prefetched tasks are handed back when a quick handler ${name}`, options, async (t) => {
    const play = await open(t, file, code, flags);
    let handedBack = 0;
    for (let round = 0; round < MAX_ROUNDS && handedBack === 0; round++)
      handedBack = await play(round);
    t.ok(handedBack > 0, `${handedBack} tasks were handed back`);
  });

t.test('with --no-prefetch, no task waits behind a handler that hangs', async (t) => {
  const play = await open(t, 'handlers.mjs', WAITS, ['--no-prefetch']);
  t.same([await play(0), await play(1)], [0, 0]);
});
