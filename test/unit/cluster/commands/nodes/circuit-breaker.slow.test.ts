/**
 * How the scheduler treats nodes on which tasks fail. A node is slowed on suspicion, and degraded
 * once other nodes succeed with the same work. Bad inputs, which fail everywhere, must not close a
 * healthy node. Each test sets `fleet.fate`, which decides how attempts end, and runs the fleet in
 * virtual time (see fleet.ts).
 *
 * A *slowed* node must pause between two starts of the failing work. A *degraded* node has kept
 * failing while its peers succeeded, which raises an alert.
 *
 * A fleet has the nodes n0, n1 and so on, with 10 slots each by default. Tasks are named t1, t2 and
 * so on, and have three attempts by default. A success takes `runMs` (20 s), and a failure `failMs`
 * (10 ms). `run(ms)` stops early if all tasks have finished, `restart()` restarts the manager, and
 * `loads()` counts the attempts on each node. `on(...nodes)` restricts a task to those nodes.
 * `createHalfFull()` has two nodes, of which n1 is occupied for good. `queuedSeq` is the number of
 * a task, and `draw(n)` a fixed pseudo-random number from 0 to 1. The limits on failed tasks are
 * bounds for a heuristic, not exact results.
 */

import { formatExplanation } from '../../../../../src/cli/commands/explain.ts';
import type { SpecRequest } from '../../../../../src/cluster/commands/tasks/spec.ts';
import { findDegradedNodes } from '../../../../../src/cluster/queries/nodes/failing-nodes.ts';
import { queueView } from '../../../../../src/cluster/queries/queues/queues.ts';
import { nodeView } from '../../../../../src/cluster/queries/views.ts';
import { FAILURE_RATE_BYTES } from '../../../../../src/cluster/state/sizes.ts';
import { checkNodeSpace, getNodeLimit } from '../../../../../src/cluster/state/usage.ts';
import { listTrouble } from '../../../../../src/manager/alerts/nodes.ts';
import { findBottleneck } from '../../../../../src/manager/leadership/queues/bottleneck.ts';
import { EVERYTHING } from '../../../../../src/model/access/scope.ts';
import { nodeId, taskId } from '../../../../../src/model/ids.ts';
import { handlerOf, type Task } from '../../../../../src/model/task.ts';
import { explain } from '../../../../../src/scheduler/explain/explain.ts';
import { createCauseContext } from '../../../../../src/scheduler/explain/pending-reason.ts';
import {
  createHalfFull,
  draw,
  type Fate,
  Fleet,
  failIf,
  run as forHandler,
  type Options,
  on,
  START,
} from '../../../../support/cluster/fleet.ts';
import { register } from '../../../../support/cluster/replicas.ts';
import t from '../../../../support/exact-tap.ts';
import { toAlertQuery } from '../../../../support/manager/alert-query.ts';
import { packageRoot } from '../../../../support/package-root.ts';
import { loadBuild } from '../../../../support/scheduler/cluster.ts';
import { drawSituation, playSituation } from '../../../../support/scheduler/situations.ts';

/** Longer than any test here. A task with this run time holds its slot for good. */
const FOREVER_MS = 1e9;

const createFleet = ({ nodes, slots }: { nodes: number; slots: number }) =>
  new Fleet(nodes, undefined, slots);

t.test('a good task behind bad inputs starts within a minute', async (t) => {
  for (const [count, options] of [
    [20, { maxAttempts: 1 }],
    [25, { maxAttempts: 1 }],
    [100, {}],
    [700, { maxAttempts: 2 }],
  ] as const)
    for (const [handlers, gapMs] of [
      [1, 0],
      [1, 600_000],
      [7, 0],
    ] as const) {
      const fleet = createHalfFull();
      let startedAt = Number.POSITIVE_INFINITY;
      fleet.fate = (_, { queuedSeq }) => {
        // The first 10 tasks fill n1. The bad inputs follow, and then the good task.
        if (queuedSeq <= 10 + count) return 'fail';
        startedAt = fleet.at;
        return 'ok';
      };

      const { at } = fleet
        .submit(count, (i) => ({
          ...options,
          ...(i % handlers > 0 && forHandler(`h${i % handlers}`)),
        }))
        .run(gapMs);
      fleet.submit(1, options).run(1500).restart().run(120_000);
      t.ok(startedAt - at <= 60_000, `${count} of ${handlers} handlers: ${startedAt - at} ms`);

      // The good task never ends, so last attempts wait for an hour.
      const hasOneAttempt = 'maxAttempts' in options && options.maxAttempts === 1;
      if (!hasOneAttempt) fleet.run(3_600_000);
      // All bad inputs have failed, and no node was ever degraded.
      t.same([fleet.state.counts.failed, ...fleet.everDegraded], [count]);
    }
});

t.test('long tasks that began beside bad inputs delay a good task by a minute', async (t) => {
  for (const maxAttempts of [1, 3]) {
    const fleet = Object.assign(new Fleet(2), { runMs: FOREVER_MS });
    fleet.fate = (node, { id }) => failIf(node === 'n0' && id !== 't111');

    // The last task, t111, is the only one that would succeed on n0.
    fleet.submit(111, { maxAttempts }).run(61_000);
    t.equal(fleet.state.tasks.get(taskId('t111'))?.status.nodeId, 'n0', `${maxAttempts} attempts`);
  }
});

t.test('a repaired node is tried although only last attempts wait', async (t) => {
  const fleet = Object.assign(new Fleet(2), { runMs: 600_000 });
  fleet.fate = (node, _, ms) => failIf(node === 'n0' && ms < 500_000);

  fleet.submit(50, { maxAttempts: 2 }).run(700_000);
  t.not(fleet.loads()[0], 0);
});

t.test('a node that chance or an outage has slowed does not stay idle for long', async (t) => {
  const build = await loadBuild(packageRoot());
  // Each seed stands for one generated cluster and workload, which is played on this build.
  for (const seed of [200_059, 200_308]) {
    const { needlessWaitMs, elapsedMs } = playSituation(build, drawSituation(seed));
    t.ok(needlessWaitMs < 60_000 + elapsedMs / 10, `${seed}: ${needlessWaitMs} of ${elapsedMs} ms`);
  }
});

t.test('nodes that fail more often than others lose few of 300 single attempts', async (t) => {
  for (const [broken, share, maxFailed] of [
    [['n0'], 0.9, 75],
    [['n0', 'n1', 'n2'], 1, 90],
    [['n0'], 1, 30],
  ] as [string[], number, number][])
    for (const runMs of [100, 2000, 20_000, 60_000]) {
      const fleet = Object.assign(new Fleet(4), { runMs });
      fleet.fate = (node, { queuedSeq }) =>
        failIf(broken.includes(node) && draw(queuedSeq) < share);

      const { failed, pending } = fleet.submit(300, { maxAttempts: 1 }).run().state.counts;
      t.ok(
        failed <= maxFailed && pending === 0,
        `${broken} at ${share}, ${runMs} ms: ${failed} fail`,
      );
    }
});

t.test('broken nodes are degraded, and no task fails for good', async (t) => {
  const cases: [broken: string[], runMs: number, options: Partial<SpecRequest>][] = [
    [['n0'], 20_000, {}],
    [['n0'], 200_000, {}],
    [['n3'], 1000, { backoff: { delay: 0 } }],
    [['n0'], 20_000, { maxAttempts: 2 }],
    [['n0'], 20_000, { resources: { memoryMiB: 100 } }],
    [['n0', 'n1', 'n2'], 20_000, {}],
  ];
  for (const [broken, runMs, options] of cases) {
    const fleet = new Fleet(4);
    const name = JSON.stringify([broken, runMs, options]);
    fleet.runMs = runMs;
    fleet.fate = (node) => failIf(broken.includes(node));

    fleet.submit(300, options).run(1500).restart().run();
    t.equal(fleet.state.counts.succeeded, 300, name);
    t.same([...fleet.everDegraded].sort(), broken, name);
  }
});

t.test('a degraded node gets little of that work, and recovers by itself', async (t) => {
  const fleet = new Fleet(4);
  fleet.fate = (node, task) => failIf(node === 'n0' && task.options.priority === 0);
  fleet.submit(200).run().restart();
  t.match(listTrouble(toAlertQuery(fleet.state, EVERYTHING)), [
    { text: /^Node n0 is degraded for handler work:/ },
  ]);

  // The node still gets its quarter of the tasks of another handler.
  fleet.starts['n0'] = 0;
  fleet.submit(40, { run: { type: 'handler', name: 'other' }, priority: 1 }).run();
  t.equal(fleet.starts['n0'], 10);

  // Of the failing work, it gets only an occasional trial.
  fleet.submit(1500).run(600_000);
  const trials = fleet.starts['n0'] - 10;
  t.ok(trials >= 3 && trials <= 6, `${trials} trials in ten minutes`);

  // After the repair, a trial succeeds and the node fills up again.
  fleet.fate = () => 'ok';
  t.same(fleet.run(270_000).loads(), [10, 10, 10, 10]);
  t.same(listTrouble(toAlertQuery(fleet.state, EVERYTHING)), []);
  t.equal(fleet.run().state.counts.succeeded, 200 + 40 + 1500);
});

t.test('a broken node is found even if tasks are never retried', async (t) => {
  for (const runMs of [100, 1000]) {
    const fleet = Object.assign(new Fleet(4), { runMs });
    fleet.fate = (node) => failIf(node === 'n0');

    for (let i = 0; i < 50; i++) fleet.submit(4, { maxAttempts: 1 }).run();

    // Short tasks are all done before the node is tried again.
    t.same([...fleet.everDegraded], runMs === 100 ? [] : ['n0']);
    t.ok(fleet.state.counts.failed < 25);
    // The epoch counts all assignments in the cluster.
    t.equal(fleet.state.epoch, 200, 'no task started twice');
  }
});

t.test('a broken node does not get every task of a quiet cluster', async (t) => {
  for (const resources of [{}, { memoryMiB: 100 }]) {
    const fleet = new Fleet(4);
    fleet.runMs = 2000;
    fleet.fate = (node) => failIf(node === 'n0');

    for (let i = 0; i < 200; i++) {
      fleet.at += 5000;
      fleet.apply();
      fleet.submit(1, { maxAttempts: 1, resources }).run();
    }

    t.same([...fleet.everDegraded], ['n0']);
    t.ok(fleet.state.counts.failed < 40, `${fleet.state.counts.failed} of 200 fail`);
  }
});

t.test('a repaired node recovers although the other nodes have room', async (t) => {
  for (const resources of [{}, { memoryMiB: 100 }]) {
    const fleet = new Fleet(4);
    fleet.fate = (node) => failIf(node === 'n3');
    fleet.submit(200, { resources }).run();
    t.equal(findDegradedNodes(fleet.state).length, 1);

    fleet.fate = () => 'ok';
    for (let i = 0; i < 15; i++) fleet.submit(1, { resources }).run();
    t.same(listTrouble(toAlertQuery(fleet.state, EVERYTHING)), []);
  }
});

t.test('bad tasks that fit on one node only do not degrade it', async (t) => {
  const fleet = new Fleet(2);
  fleet.apply(register('large', { capacity: { memoryMiB: 1e6 } }));
  fleet.runMs = 100;
  fleet.fate = (_, task) => failIf(task.options.resources.memoryMiB > 100);

  for (let i = 0; i < 30; i++)
    for (const memoryMiB of [100, 1e6]) fleet.submit(1, { resources: { memoryMiB } }).run();
  t.same([fleet.state.counts.failed, ...fleet.everDegraded], [30]);
});

t.test('bad tasks and shared outages degrade no node', async (t) => {
  // Hashes a number to the range from 0 to 99.
  const scramble = (n: number): number => (Math.imul(n * n, 0x9e3779b1) >>> 8) % 100;
  const fates: Record<string, Fleet['fate']> = {
    'all tasks are bad': () => 'fail',
    'every fourth is bad': (_, { queuedSeq }) => failIf(queuedSeq % 4 === 0),
    'most are bad': (_, { queuedSeq }) => failIf(scramble(queuedSeq) < 80),
    'a burst is bad': (_, { queuedSeq }) => failIf(queuedSeq > 35 && queuedSeq < 150),
    'attempts fail at random': (_, task) => failIf(scramble(task.status.epoch) < 30),
    'first attempts fail': (_, task) => failIf(task.status.attempt === 1),
    'an outage': (_, __, ms) => failIf(ms > 3000 && ms < 15_000),
    'repeated outages': (_, __, ms) => failIf(ms % 9000 < 2500),
  };

  for (const [name, fate] of Object.entries(fates))
    for (const batch of [200, 4]) {
      const fleet = new Fleet(4);
      fleet.runMs = 2000;
      fleet.fate = fate;

      for (let i = 0; i < 200; i += batch) fleet.submit(batch).run(500);
      fleet.run(60_000);
      t.same([fleet.state.tasks.size, ...fleet.everDegraded], [0], `${name}, ${batch} at a time`);
    }
});

t.test('a broken node fails only a bounded part of a long backlog', async (t) => {
  const fleet = new Fleet(2);
  fleet.fate = (node) => failIf(node === 'n0');
  fleet.submit(2000, { backoff: { delay: 0 } }).run(10_000);
  t.ok((fleet.starts['n0'] as number) < 600);
});

t.test('a broken node fails few tasks that have only one attempt', async (t) => {
  const kinds: Record<string, (index: number) => Options> = {
    'one handler': () => ({}),
    'two handlers': (i) => forHandler(`h${i % 2}`),
    '100 handlers': (i) => forHandler(`h${i % 100}`),
    constraints: (i) => on('n0', `n${1 + (i % 3)}`),
    sizes: (i) => ({ resources: { memoryMiB: 1 + (i % 50) } }),
  };
  // The columns are kind, count, runMs, failMs and maxFailed.
  const cases = [
    ['constraints', 300, 20_000, 10, 30],
    ['sizes', 300, 20_000, 10, 30],
    ['two handlers', 300, 20_000, 10, 35],
    // Work is not slowed before it has failed on the node.
    ['100 handlers', 300, 20_000, 10, 100 + 15],
    // The node waits for the first success elsewhere for a minute at most.
    ['one handler', 300, 60_000, 10, 30],
    ['one handler', 300, 20_000, 5000, 30],
    ['one handler', 3000, 20_000, 10, 90],
    ['one handler', 300, 100, 10, 30],
    ['one handler', 3000, 1000, 10, 90],
    // A pause without proof would save most of these, but would let bad inputs close a healthy node for hours.
    ['one handler', 300, 600_000, 10, 270],
    ['one handler', 3000, 300_000, 10, 2970],
  ] as const;

  for (const [kind, count, runMs, failMs, maxFailed] of cases) {
    const fleet = Object.assign(new Fleet(4), { runMs, failMs });
    fleet.fate = (node) => failIf(node === 'n0');

    fleet.submit(count, (i) => ({ ...kinds[kind]?.(i), maxAttempts: 1 }));
    const { failed, succeeded } = fleet.run(1500).restart().run(FOREVER_MS).state.counts;
    const name = `${kind}, ${runMs} ms: ${failed} of ${count} fail`;
    t.ok(failed <= maxFailed && failed + succeeded === count, name);
  }
});

t.test('bad inputs on the healthy node do not hide the broken one', async (t) => {
  for (const [share, failMs] of [
    [0.2, 10],
    [0.2, 5000],
    [0.3, 10],
    [0.4, 10],
  ] as const) {
    const fleet = Object.assign(new Fleet(2), { failMs });
    fleet.fate = (node, { queuedSeq }) => failIf(node === 'n0' || draw(queuedSeq) < share);

    const starts = fleet.submit(400, { maxAttempts: 1 }).run().starts['n0'] as number;
    t.ok(starts <= 40, `${share}, ${failMs} ms: ${starts} starts`);
    t.notOk(fleet.everDegraded.has('n1'));
  }
});

t.test('a node that fails part of the work gets less of it than its peers', async (t) => {
  for (const nodes of [2, 4])
    for (const share of [0.35, 0.5, 0.7])
      for (const failMs of [10, 20_000]) {
        const fleet = Object.assign(new Fleet(nodes), { failMs });
        fleet.fate = (node, { queuedSeq }) => failIf(node === 'n0' && draw(queuedSeq) < share);

        const { n0 = 0, n1 = 0 } = fleet.submit(200 * nodes, { maxAttempts: 1 }).run().starts;
        t.ok(n0 < n1, `${nodes} nodes, ${share}, ${failMs} ms: ${n0} against ${n1} starts`);
      }
});

t.test('a restart changes no decision', async (t) => {
  const play = ({ restarts }: { restarts: boolean }) => {
    const fleet = Object.assign(createFleet({ nodes: 12, slots: 2 }), { runMs: 7000 });
    fleet.fate = (node, { status }, ms) =>
      failIf(draw(status.epoch) < (node > 'n3' && ms < 90_000 ? 0.9 : 0.15));
    fleet.submit(300, (i) => ({ ...forHandler(`h${i % 3}`), queue: 'all' }));

    return Array.from({ length: 12 }, () => {
      if (restarts) fleet.restart();
      const { nodes } = fleet.run(15_000).state;
      return Object.fromEntries(
        [...nodes].map(([id, node]) => [id, structuredClone(node.failureRates)]),
      );
    });
  };

  t.same(play({ restarts: true }), play({ restarts: false }));
});

t.test('the cache of candidates changes no decision', async (t) => {
  const play = (seed: number, { hasCache }: { hasCache: boolean }) => {
    const fleet = Object.assign(createFleet({ nodes: 3, slots: 4 }), { runMs: 700, failMs: 300 });
    const { nodes, health } = fleet.state;
    if (!hasCache) health.candidates.get = () => undefined;
    fleet.fate = (node, { status }) =>
      failIf(draw(1000 * seed + status.epoch) < (node === 'n0' ? 0.6 : 0.15));

    fleet.submit(120, (i) => ({ ...forHandler(`h${i % 6}`), queue: 'all', maxAttempts: 1 })).run();
    return JSON.stringify([...nodes.values()].map(({ failureRates }) => failureRates));
  };

  const seeds = Array.from({ length: 30 }, (_, seed) => seed);
  t.same(
    seeds.filter((seed) => play(seed, { hasCache: true }) !== play(seed, { hasCache: false })),
    [],
  );
});

t.test('many broken nodes are all found', async (t) => {
  const fleet = createFleet({ nodes: 40, slots: 2 });
  fleet.fate = (node) => failIf(Number(node.slice(1)) % 2 === 0);
  t.equal(fleet.submit(600).run(30_000).restart().run().state.counts.succeeded, 600);
  t.equal(fleet.everDegraded.size, 20);
});

t.test('a proven node takes the work again once its peers stop doing it', async (t) => {
  const fleet = new Fleet(2);
  fleet.fate = (node) => failIf(node === 'n0');
  fleet.submit(200, { maxAttempts: 1 }).run(100_000);
  t.same([...fleet.everDegraded], ['n0']);

  fleet.runMs = FOREVER_MS;
  fleet.submit(10, { ...forHandler('other'), ...on('n1'), priority: 1 });
  t.equal(fleet.run(360_000).state.counts.pending, 0);
});

t.test('two broken nodes of four fail no task for good', async (t) => {
  // For over an hour, only last attempts wait, and the broken nodes get nothing to fail.
  const fleet = Object.assign(createFleet({ nodes: 4, slots: 2 }), {
    runMs: 600_000,
    failMs: 1000,
  });
  fleet.fate = (node) => failIf(node === 'n0' || node === 'n1');

  fleet.submit(60, (i) => forHandler(`h${i % 3}`));
  t.equal(fleet.run(FOREVER_MS).state.counts.succeeded, 60);

  fleet.at += 864_000_000;
  fleet.apply();
  t.strictSame(
    listTrouble(toAlertQuery(fleet.state, EVERYTHING)),
    [],
    'the verdicts end once no task waits',
  );
});

t.test('a broken node fails no task for good, however many handlers there are', async (t) => {
  for (const runMs of [100, 20_000, 600_000])
    for (const count of [60, 300]) {
      const fleet = Object.assign(new Fleet(4), { runMs });
      fleet.fate = (node) => failIf(node === 'n0');

      fleet.submit(count, (i) => forHandler(`h${i % 100}`)).run(FOREVER_MS);
      t.equal(fleet.state.counts.succeeded, count, `${count} tasks of ${runMs} ms`);
    }
});

t.test('before there is proof, a slowed node starts a task every few seconds', async (t) => {
  const fleet = Object.assign(new Fleet(4), { runMs: FOREVER_MS });
  const times = new Set<number>();
  fleet.fate = (node, _, ms) => {
    if (node === 'n0') times.add(ms);
    return failIf(node === 'n0');
  };

  fleet.submit(300, { maxAttempts: 1 }).run(60_000);
  const startTimes = [...times];
  // A gap is the time from a failure to the next start. Twelve rounds fit into the minute.
  const gaps = startTimes.slice(1).map((ms, i) => ms - (startTimes[i] as number) - fleet.failMs);
  t.same(gaps, Array(11).fill(5000));
  t.same([...fleet.everDegraded], []);
});

t.test('a fast failure earns a node no more work than a success', async (t) => {
  const countStarts = (fate: Fate, failMs: number): number => {
    const fleet = Object.assign(new Fleet(4), { failMs });
    fleet.fate = (node) => (node === 'n0' ? fate : 'ok');
    return fleet.submit(600).run().starts['n0'] as number;
  };

  const healthy = countStarts('ok', 10);
  for (const failMs of [1, 300, 3000])
    t.ok(countStarts('fail', failMs) < healthy / 3, `${failMs} ms`);
});

t.test('bad handlers do not slow the work that succeeds on the node', async (t) => {
  const all = ['n0', 'n1', 'n2', 'n3'];
  for (const handlers of [1, 3, 20])
    for (const where of [['n0'], all]) {
      const fleet = new Fleet(4);
      fleet.fate = (node, task) => failIf(where.includes(node) && task.options.queue === 'bad');
      fleet.submit(400).run(3000);

      fleet.submit(200, (i) => ({
        ...forHandler(`h${i % handlers}`),
        queue: 'bad',
        maxAttempts: 1,
      }));
      for (let i = 0; i < 4; i++)
        t.same(fleet.run(20_000).loads(), [10, 10, 10, 10], `${handlers} handlers on ${where}`);
    }
});

t.test('a task keeps its last attempt for a healthy node, although all are busy', async (t) => {
  for (const handlers of [1, 100]) {
    const fleet = Object.assign(new Fleet(4), { runMs: 1_800_000 });
    fleet.fate = (node) => failIf(node === 'n0');

    fleet.submit(35, (i) => forHandler(`h${i % handlers}`)).run(FOREVER_MS);
    t.equal(fleet.state.counts.succeeded, 35, `${handlers} handlers`);
  }
});

t.test('bad inputs between good ones slow the only free node once', async (t) => {
  for (const isBad of [
    (n: number) => n % 60 < 30,
    (n: number) => draw(n) < 0.5,
    (n: number) => draw(n) < 0.9,
  ]) {
    const fleet = Object.assign(createHalfFull(), { runMs: 100 });
    fleet.fate = (_, { queuedSeq }) => failIf(isBad(queuedSeq));
    t.equal(fleet.submit(900, { maxAttempts: 1 }).run(65_000).state.counts.pending, 0);
  }
});

t.test('nodes, queues and explanations say that a node is slowed, while it is', async (t) => {
  const fleet = createHalfFull();
  fleet.fate = () => 'fail';
  const { state } = fleet.submit(30, { maxAttempts: 1 }).run(1000);

  const listSlowed = () => [...state.nodes.values()].map((node) => nodeView(node).slowed);
  t.same(listSlowed(), [['handler work'], []]);
  const context = createCauseContext(state, null, fleet.at);
  const queue = queueView(context, 'work');
  t.match(queue, { backlog: 20, pendingReasons: { capacity: 0, nodeSlowed: 20 } });
  t.equal(findBottleneck(context, queue)?.code, 'nodeSlowed');
  t.match(
    formatExplanation(explain(state, state.tasks.get(taskId('t40')) as Task)),
    /^t40 .*\(nodeSlowed\)\nPending. Node n0 has room, but the node is slowed/,
  );

  fleet.run(30_000);
  t.same(listSlowed(), [[], []]);
});

t.test('work that is new on a node does not wait behind the bad handlers', async (t) => {
  for (const handlers of [2, 8])
    for (const maxAttempts of [1, 3]) {
      const fleet = Object.assign(new Fleet(2), { runMs: FOREVER_MS });
      fleet.submit(10, on('n1')).run(1);

      fleet.fate = (_, task) => failIf(handlerOf(task.run) !== 'other');
      fleet.submit(100, (i) => ({ ...forHandler(`h${i % handlers}`), maxAttempts })).run(300_000);

      fleet.submit(10, { ...forHandler('other'), maxAttempts });
      t.same(fleet.run(2000).loads(), [10, 10], `${handlers} handlers, ${maxAttempts} attempts`);
    }
});

t.test('a broken node fails the tasks that fill its slots, and few more', async (t) => {
  for (const [slots, failMs] of [
    [1, 10],
    [4, 10],
    [16, 5000],
    [32, 10],
    [32, 5000],
  ] as const) {
    const fleet = Object.assign(createFleet({ nodes: 4, slots }), { failMs });
    fleet.fate = (node) => failIf(node === 'n0');

    const { failed } = fleet.submit(300, { maxAttempts: 1 }).run().state.counts;
    t.ok(failed <= Math.max(20, slots + 8), `${slots} slots, ${failMs} ms: ${failed} fail`);
  }
});

t.test('work that has succeeded on a node is not slowed when it returns', async (t) => {
  for (const [handlers, maxAttempts, hasWorked] of [
    [3, 1, false],
    [90, 1, false],
    [20, 3, true],
  ] as const) {
    const fleet = new Fleet(4);
    const bad = (i: number): Options => ({ ...forHandler(`h${i % handlers}`), maxAttempts });
    fleet.submit(40).run();
    if (hasWorked) fleet.submit(160, bad).run();

    fleet.fate = (node, task) => failIf(node === 'n0' && task.options.priority < 0);
    fleet.submit(500, (i) => ({ ...bad(i), priority: -1 })).run(70_000);
    t.same(fleet.restart().loads(), [0, 10, 10, 10]);

    t.same(fleet.submit(10, { maxAttempts: 1 }).run(1).loads(), [10, 10, 10, 10], `${handlers}`);
  }
});

t.test('a node that breaks after it has run all handlers fails few tasks', async (t) => {
  for (const handlers of [5, 30, 100])
    for (const maxAttempts of [1, 2]) {
      const fleet = new Fleet(4);
      const options = (i: number): Options => ({
        ...forHandler(`h${(7 * i) % handlers}`),
        maxAttempts,
      });
      fleet.submit(200, options).run();

      fleet.fate = (node) => failIf(node === 'n0');
      const { failed } = fleet.submit(300, options).run().state.counts;
      t.ok(
        failed <= (maxAttempts === 1 ? Math.max(30, handlers + 15) : 0),
        `${handlers} handlers: ${failed} fail`,
      );
    }
});

t.test('the only node that could run a task is not slowed', async (t) => {
  for (const only of [on('large'), { resources: { memoryMiB: 1e5 } }]) {
    const fleet = new Fleet(2);
    fleet.apply(register('large', { labels: { host: 'large' }, capacity: { memoryMiB: 1e6 } }));
    fleet.fate = (node) => failIf(node === 'large');
    fleet.submit(900, { resources: { memoryMiB: 1 } }).run(200_000);
    t.same([...fleet.everDegraded], ['large']);

    const { failed } = fleet.state.counts;
    fleet.submit(100, { ...only, maxAttempts: 1 }).run(300);
    t.equal(fleet.state.counts.failed - failed, 100);
  }
});

t.test('a node is no longer slowed once the only other node drains', async (t) => {
  const fleet = new Fleet(2);
  fleet.fate = (node) => failIf(node === 'n0');
  fleet.submit(300, { maxAttempts: 1 }).run(10_000);

  fleet.fate = () => 'ok';
  fleet.apply({ type: 'setDraining', nodeId: nodeId('n1'), draining: true });
  t.same(fleet.run(1).loads(), [10, 10]);
});

t.test('a node that instances fill is no alternative to a slowed one', async (t) => {
  // `fill` gives all slots of the node to an instance of a service.
  const fleet = new Fleet(2).fill('n1').run(1);
  fleet.fate = () => 'fail';
  fleet.submit(100, { maxAttempts: 1 }).run(300);
  t.equal(fleet.state.counts.failed, 100, 'filled from the start');
});

t.test('a node is no longer slowed once an instance fills the other node', async (t) => {
  for (const maxAttempts of [1, 2]) {
    const fleet = new Fleet(2);
    fleet.fate = (node) => failIf(node === 'n0');
    fleet.submit(10, on('n1')).run(1);
    fleet.submit(maxAttempts === 1 ? 100 : 5, { maxAttempts, priority: -1 }).run(19_000);

    const { pending } = fleet.state.counts;
    fleet.fate = () => 'ok';
    const loads = fleet.fill('n1').run(1100).loads();
    t.same(loads, [Math.min(pending, 10), 1], `filled later, ${maxAttempts} attempts`);
    t.ok(pending >= 5);
  }
});

t.test('failure rates count towards the limit of the nodes, and end with the worker', async (t) => {
  const fleet = new Fleet(2);
  fleet.fate = () => 'fail';
  const { state } = fleet.submit(1, { maxAttempts: 1 }).run().restart();
  // The node has one rate for the handler, and one that pools all kinds of work.
  t.equal(state.health.rates, 2);

  state.usage.nodeBytes = getNodeLimit(state) - 2 * FAILURE_RATE_BYTES;
  fleet.submit(1, forHandler('other')).run();
  t.equal(checkNodeSpace(state, 1)?.usedBytes, getNodeLimit(state), 'and no further');

  fleet.restart().apply(register('n0', { incarnation: 'restarted' }));
  t.equal(fleet.state.health.rates, 0);
});

t.test('the cluster is at full speed within seconds after an outage', async (t) => {
  for (const handlers of [1, 100])
    for (const runMs of [1000, 600_000])
      for (const isOneBusy of [false, true]) {
        const name = `${handlers} handlers, ${runMs} ms, one node busy: ${isOneBusy}`;
        const fleet = Object.assign(new Fleet(4), { runMs: FOREVER_MS });
        if (isOneBusy) fleet.submit(10, on('n3')).run(1);

        fleet.runMs = runMs;
        fleet.fate = () => 'fail';
        for (let i = 0; i < 20; i++) {
          const until = fleet.at + 3000;
          fleet.submit(5, (n) => forHandler(`h${(5 * i + n) % handlers}`)).run(3000);
          fleet.at = until;
          fleet.apply();
        }

        fleet.fate = () => 'ok';
        fleet.submit(240, (i) => forHandler(`h${i % handlers}`));
        t.same(fleet.run(4999).loads(), [10, 10, 10, 10], name);
        t.same([...fleet.everDegraded], [], name);
      }
});

t.test('tasks that fail at random cost nodes of one slot little time', async (t) => {
  const fleet = Object.assign(createFleet({ nodes: 4, slots: 1 }), { runMs: 1000, failMs: 1000 });
  fleet.fate = (_, { queuedSeq }) => failIf(draw(queuedSeq) < 0.4);
  fleet.submit(800, { maxAttempts: 1 }).run();
  // Without any slowing, 800 tasks of a second take 200 s on four slots.
  t.ok(fleet.at - START < 1.1 * 200_000, `${fleet.at - START} ms`);
});

t.test('tasks of 1 ms that fail at random cost little time', async (t) => {
  for (const [share, slots] of [
    [0.05, 4],
    [0.2, 1],
    [0.2, 10],
  ] as const) {
    const fleet = Object.assign(createFleet({ nodes: 4, slots }), { runMs: 1, failMs: 1 });
    fleet.fate = (_, { queuedSeq }) => failIf(draw(queuedSeq) < share);

    const ms = fleet.submit(2000, { maxAttempts: 1 }).run().at - START;
    // Allow 10% more than 2000 tasks of 1 ms need on four nodes without any slowing.
    t.ok(ms <= (1.1 * 2000) / (4 * slots), `${share} on ${slots} slots: ${ms} ms`);
    t.same([...fleet.everDegraded], []);
  }
});

t.test('a rejected task waits for a node that differs, at no cost', async (t) => {
  for (const [nodes, variant] of [
    [30, 'new'],
    [4, ''],
  ] as const) {
    // Only n2 accepts the tasks. In the large fleet, it stands out by its declared `variant`.
    const fleet = new Fleet(nodes, (i) => (i === 2 ? variant : ''));
    fleet.fate = (node) => (node === 'n2' ? 'ok' : 'reject');

    fleet.submit(100, { maxAttempts: 1 }).run(1000).restart().run();
    t.equal(fleet.state.counts.succeeded, 100);
  }
});

t.test('a rejected task fails when no node is left to try, or after eight moves', async (t) => {
  for (const [nodes, starts] of [
    [1, 1],
    [3, 3],
    [30, 9],
  ] as const) {
    const fleet = new Fleet(nodes);
    fleet.fate = () => 'reject';
    t.match(fleet.submit(1).run().state, { epoch: starts, counts: { failed: 1 } });
  }
});

t.test('rejected tasks fail when the node that they wait for drains', async (t) => {
  const fleet = new Fleet(2);
  fleet.fate = (node) => (node === 'n1' ? 'ok' : 'reject');
  fleet.submit(30).run(1000);

  fleet.apply({ type: 'setDraining', nodeId: nodeId('n1'), draining: true });
  // Of the 30 tasks, 10 are running on n1.
  t.equal(fleet.run(1000).state.counts.failed, 20, 'the node that they waited for is gone');
});

t.test('a short task backfills behind one that waits although a broken node is free', async (t) => {
  const fleet = new Fleet(2);
  fleet.fate = (node) => (node === 'n0' ? 'fail' : 'ok');
  fleet.submit(9, { ...on('n1'), timeout: 60_000 }).run(1);

  // These slow n0, and then reserve the last slot of n1.
  fleet.submit(30, (i) => ({
    ...forHandler(`h${i % 2}`),
    maxAttempts: 1,
    resources: { slots: 2 },
  }));
  fleet.run(10_000);

  // t40 has no timeout. t41 is sure to end before the reserved slot can be used, so it may start.
  fleet
    .submit(2, (i) => ({ ...forHandler('h0'), maxAttempts: 1, timeout: i === 0 ? 0 : 30_000 }))
    .run(1);
  t.strictSame(
    ['t40', 't41'].map((id) => fleet.state.tasks.get(taskId(id))?.status.nodeId),
    [null, 'n1'],
  );
});
