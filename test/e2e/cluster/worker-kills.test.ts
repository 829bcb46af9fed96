/** What happens to the tasks of a real worker that is killed or stopped. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { sleep, systemClock } from '../../../src/shared/clock.ts';
import { isAlive, TestCluster, temporary } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(0);

const TASKS = 8;
/**
 * The delays in ms between the deaths of the worker and the leader. Setting
 * LEADER_DIES_MS=0,1500,3000,4500,5500 selects the long form, which also checks timing.
 */
const LEADER_DIES_MS = process.env['LEADER_DIES_MS']?.split(',').map(Number);
/**
 * The time within which a dead worker's tasks run elsewhere (docs/decisions/cluster.md#failover).
 * Only the long form enforces it.
 */
const PROMISED_MS = 12_000;

t.test(
  'tasks of a dead worker run elsewhere, whether or not the leader dies too',
  { timeout: 0 },
  async (t) => {
    const cluster = await TestCluster.start(t, {
      workers: ['spare'],
      workerArgs: ['--slots', '20'],
    });
    const { client, local } = cluster;
    const recoveryMs: Record<string, number> = {};

    // In the first round (null), the leader stays alive. The handler `stuckFirst` hangs in its
    // first attempt, and returns at once in the second.
    for (const [round, leaderDiesMs] of [null, ...(LEADER_DIES_MS ?? [0])].entries()) {
      const name = leaderDiesMs === null ? 'alone' : `with the leader ${leaderDiesMs} ms later`;
      const node = `doomed-${round + 1}`;

      // Only the doomed node takes tasks at first: all first attempts run there.
      await client.nodes.drain('spare');
      await local.startWorker(node).ready;
      const ids = Array.from({ length: TASKS }, (_, index) => `${node}-task-${index}`);
      await client.submitMany(
        ids.map((id) => ({
          id,
          run: { type: 'handler', name: 'stuckFirst' },
          maxAttempts: 3,
          backoff: { delay: 0 },
        })),
      );
      await waitFor('all tasks to run on the doomed node', async () => {
        const tasks = await Promise.all(ids.map((id) => client.getTask(id)));
        return tasks.every((task) => task.state === 'running' && task.nodeId === node);
      });
      await client.nodes.undrain('spare');

      const killedMs = systemClock.nowMs();
      const killLeader = async (): Promise<number | null> => {
        if (leaderDiesMs === null) return null;
        await sleep(systemClock, leaderDiesMs);
        return (await cluster.killLeader()).serverId;
      };
      const [leader] = await Promise.all([killLeader(), cluster.killWorker(node)]);
      const tasks = await Promise.all(ids.map((id) => client.waitFor(id, { timeout: 90_000 })));
      recoveryMs[name] = systemClock.nowMs() - killedMs;

      for (const task of tasks) {
        t.match(
          task,
          { state: 'succeeded', nodeId: 'spare', attempt: 2, result: { value: { attempt: 2 } } },
          `${name}: ${task.id} was done by the spare worker`,
        );
        t.match(task.attempts, [
          { nodeId: node, outcome: 'lost' },
          { nodeId: 'spare', outcome: 'succeeded' },
        ]);
        t.ok(
          (task.attempts[1]?.epoch ?? 0) > (task.attempts[0]?.epoch ?? 0),
          'under a larger epoch',
        );
      }
      t.equal((await client.nodes.get(node)).state, 'lost');
      if (leader !== null) await cluster.restart(leader);
    }

    t.comment(
      `until the tasks of a dead worker were done elsewhere: ${Object.entries(recoveryMs)
        .map(([name, ms]) => `${name} ${(ms / 1000).toFixed(1)} s`)
        .join(', ')} (promised: under ${PROMISED_MS / 1000} s)`,
    );
    const isLongForm = LEADER_DIES_MS !== undefined;
    const limitMs = isLongForm ? PROMISED_MS : 60_000;
    t.ok(
      Object.values(recoveryMs).every((ms) => ms < limitMs),
      isLongForm ? 'within the promised time' : 'the cluster did not hang',
    );
  },
);

t.test(
  'SIGTERM: workers finish what they can and return the rest without using up an attempt; managers exit cleanly',
  async (t) => {
    const cluster = await TestCluster.start(t, {
      workers: ['w1'],
      workerArgs: ['--drain-timeout', '5s'],
    });
    const { client, local } = cluster;

    // This program outlasts the drain on w1, and ends at once on any other node.
    const { id } = await client.submit({
      id: 'sleeper',
      run: {
        type: 'exec',
        argv: [
          'sh',
          '-c',
          'if [ "$QUORATE_NODE_ID" = w1 ]; then echo $$; exec sleep 600; fi; echo again',
        ],
      },
      maxAttempts: 2,
      backoff: { delay: 60_000 },
    });
    // This handler finishes when the file exists, which will be during the drain.
    const file = join(temporary(t), 'end');
    const quick = await client.submit({
      id: 'quick',
      run: { type: 'handler', name: 'untilThere', input: { file } },
      maxAttempts: 1,
    });
    for (const taskId of [id, quick.id])
      await waitFor(
        `${taskId} to run`,
        async () => (await client.getTask(taskId)).state === 'running',
      );

    const first = local.workers.get('w1');
    if (first === undefined) throw new Error('w1 was never started');
    const stopping = local.stopOne(first);
    await waitFor(
      'w1 to announce its shutdown',
      async () => (await client.nodes.get('w1')).capacity.slots === 0,
    );
    writeFileSync(file, '');
    const ended = await stopping;
    t.match(
      ended,
      { exit: { code: 0, signal: null }, clean: true },
      `the worker ended by itself${first.lastLines()}`,
    );

    const handedBack = await client.getTask(id);
    t.match(
      handedBack,
      {
        state: 'pending',
        attempt: 0,
        attempts: [
          { attempt: 1, nodeId: 'w1', outcome: 'released', reason: 'worker shutting down' },
        ],
      },
      'no lease had to run out',
    );
    t.match(
      await client.getTask(quick.id),
      { state: 'succeeded', nodeId: 'w1' },
      'the task that could finish within the grace period did',
    );

    await local.startWorker('w2').ready;
    const task = await client.waitFor(id, { timeout: 90_000 });
    t.match(
      task,
      { state: 'succeeded', nodeId: 'w2', attempt: 1, result: { output: 'again\n' } },
      'it used no attempt, and it did not back off',
    );

    // The whole cluster stops right after it has acknowledged 200 more tasks.
    const submitted = await client.submitMany(
      Array.from({ length: 200 }, (_, index) => ({
        id: `last-${index}`,
        run: { type: 'handler' as const, name: 'digest', input: { text: 'x' } },
      })),
    );
    t.ok(submitted.every(({ error }) => error === null));
    t.strictSame(await cluster.stop(), [], 'every process ended with exit code 0');
    t.strictSame(local.pids.filter(isAlive), []);

    // The same data again: everything that was acknowledged is there and gets done.
    for (const { serverId } of local.places) local.startManager(serverId);
    await Promise.all([...local.managers.values()].map((child) => child.ready));
    await local.startWorker('w3').ready;
    await cluster.settle();
    const view = await waitFor('a leader', () => local.view());
    t.match(
      view.tasks,
      { succeeded: 202, failed: 0, pending: 0 },
      'all 202 tasks are done after the cluster was stopped and started',
    );
  },
);
