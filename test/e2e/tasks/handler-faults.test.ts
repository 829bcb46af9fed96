/**
 * A handler throws outside its promise, blocks, or kills its worker. The guilty task must be
 * identified, and the tasks beside it must still succeed. The handlers are in
 * ../../support/e2e/handlers.ts.
 *
 * `untilThere` waits until a file exists, and `compute` blocks its thread until then. `fault`
 * causes one of `FAULTS`, and `deadly` kills its worker with SIGKILL.
 */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { formatErrorChain } from '../../../src/model/tasks/error-text.ts';
import { isAlive, TestCluster, temporary } from '../../support/e2e/cluster.ts';
import { FAULTS } from '../../support/e2e/handlers.ts';
import t from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(0);

/** Waits until a task is in one of these states, and returns the task. */
const waitForState = (client: TestCluster['client'], id: string, ...states: string[]) =>
  waitFor(`${id} to be ${states.join(' or ')}`, async () => {
    const task = await client.getTask(id);
    return states.includes(task.state) && task;
  });

t.test('a fault in one handler ends only its own attempt', async (t) => {
  const { client, local } = await TestCluster.start(t, { managers: 1, workers: ['w1', 'w2'] });
  const file = join(temporary(t), 'end');
  const innocent = ['a', 'b', 'c', 'd', 'e', 'f'];
  await client.submitMany(
    innocent.map((id) => ({
      id,
      run: { type: 'handler', name: 'untilThere', input: { file } },
      maxAttempts: 2,
    })),
  );
  const nodes = new Set<string | null>();
  for (const id of innocent) {
    const task = await waitForState(client, id, 'running');
    nodes.add(task.nodeId);
  }
  t.equal(nodes.size, 2, 'each worker has some');

  // Only `process.exit` ends a worker, and it is the last of the faults.
  for (const [index, how] of Object.keys(FAULTS).entries()) {
    const id = `guilty-${index}`;
    // Only the fault in the abort listener needs a timeout, which triggers it.
    await client.submit({
      id,
      run: { type: 'handler', name: 'fault', input: { how } },
      maxAttempts: 1,
      timeout: how.endsWith('signal') ? 100 : 0,
    });
    const task = await waitForState(client, id, 'failed');
    t.match(
      task.result && formatErrorChain(task.result),
      how === 'process.exit'
        ? /called process\.exit\(0\).*handlers\.ts/s
        : /out of place|ECONNREFUSED|^timed out/,
      how,
    );

    const alive = (): number =>
      [...local.workers.values()].filter(({ pid }) => isAlive(pid as number)).length;
    if (how === 'process.exit') {
      await waitFor('one worker to end', () => alive() === 1);
      t.match(
        await local.workers.get(task.attempts[0]?.nodeId as string)?.exited,
        { code: 1 },
        'the worker exits with 1 although the handler passed 0',
      );
    } else t.equal(alive(), 2, `both workers survive ${how}`);
  }

  writeFileSync(file, '');
  for (const id of innocent) {
    const task = await waitForState(client, id, 'succeeded', 'failed', 'cancelled');
    t.match(task, { state: 'succeeded', attempt: 1 }, `${id} lost no attempt`);
  }
});

t.test(
  'a handler that blocks the event loop past its timeout is identified; other tasks lose no attempt, and the worker exits',
  async (t) => {
    const { client, local } = await TestCluster.start(t, { managers: 1, workers: ['w1'] });
    const file = join(temporary(t), 'end');
    const running = (id: string) =>
      waitFor(`${id} to run`, async () => (await client.getTask(id)).state === 'running');
    await client.submit({
      id: 'beside',
      run: { type: 'handler', name: 'untilThere', input: { file } },
      maxAttempts: 2,
    });
    await running('beside');

    const run = { type: 'handler', name: 'compute', input: { file: `${file}-never` } } as const;
    await client.submit({ id: 'holds', run, maxAttempts: 1, timeout: 500, stopTimeout: 100 });
    const task = await waitForState(client, 'holds', 'failed');
    t.match(
      task.result && formatErrorChain(task.result),
      /blocked the worker's main loop for .*handlers\.ts/s,
    );
    t.equal(task.attempts[0]?.outcome, 'timedOut');
    t.match(await local.workers.get('w1')?.exited, { code: 1 });

    writeFileSync(file, '');
    local.startWorker('w2');
    t.match(await waitForState(client, 'beside', 'succeeded'), { attempt: 1 });
  },
);

t.test(
  'a task that kills its worker is identified; the other tasks lose two attempts and then run alone',
  async (t) => {
    // A loss counts as a crash only if the worker returns within its lease, even on a slow machine.
    const { client, local } = await TestCluster.start(t, {
      managers: 1,
      workers: ['w1'],
      managerArgs: ['--lease', '2m'],
    });
    const file = join(temporary(t), 'end');
    const beside = ['a', 'b'];
    await client.submitMany(
      beside.map((id) => ({
        id,
        run: { type: 'handler', name: 'untilThere', input: { file } },
        maxAttempts: 2,
      })),
    );
    for (const id of beside)
      await waitFor(`${id} to run`, async () => (await client.getTask(id)).state === 'running');

    await client.submit({
      id: 'poison',
      run: { type: 'handler', name: 'deadly' },
      maxAttempts: 1000,
      backoff: { delay: 0 },
    });
    // After two deaths, each suspect runs alone. The innocent tasks may then finish, and the third
    // death identifies the guilty task.
    for (const death of ['the first', 'the second', 'the third']) {
      t.match(await local.workers.get('w1')?.exited, { signal: 'SIGKILL' }, death);
      if (death === 'the second') writeFileSync(file, '');
      local.startWorker('w1');
    }

    const poison = await waitForState(client, 'poison', 'failed');
    t.match(poison, { attempt: 3, result: { error: /^poisonous: / } });
    for (const id of beside)
      t.match(await client.waitFor(id, { timeout: 90_000 }), { state: 'succeeded', attempt: 3 });
  },
);

t.test('with threads, a handler that computes forever affects no other task', async (t) => {
  const { client, local } = await TestCluster.start(t, {
    managers: 1,
    workers: ['w1'],
    workerArgs: ['--threads', '2'],
  });
  const file = join(temporary(t), 'end');
  await client.submit({
    id: 'beside',
    run: { type: 'handler', name: 'untilThere', input: { file } },
    maxAttempts: 1,
  });
  await waitFor('it to run', async () => (await client.getTask('beside')).state === 'running');

  await client.submit({
    id: 'holds',
    run: { type: 'handler', name: 'compute', input: { file: `${file}-never` } },
    maxAttempts: 1,
    timeout: 500,
    stopTimeout: 100,
  });
  const holds = await waitForState(client, 'holds', 'failed');
  t.match(holds, {
    attempts: [{ outcome: 'timedOut' }],
    result: { error: /its thread was ended/ },
  });
  t.equal((await client.nodes.get('w1')).capacity.slots, 2);

  writeFileSync(file, '');
  t.match(await client.waitFor('beside', { timeout: 90_000 }), {
    state: 'succeeded',
    attempt: 1,
  });
  t.equal(local.workers.get('w1')?.alive, true);
});
