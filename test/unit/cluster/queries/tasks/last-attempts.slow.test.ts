/**
 * A task does not spend its last attempt on a node that fails most such tasks. These tests cover
 * how long the task waits for another node, in virtual time (see fleet.ts).
 *
 * A fleet has the nodes n0, n1 and so on, with 10 slots each by default. Tasks are named t1, t2 and
 * so on, and have three attempts by default. A success takes `runMs` (20 s), and a failure `failMs`
 * (10 ms). `run(ms)` stops early if all tasks have finished, `restart()` restarts the manager, and
 * `loads()` counts the attempts on each node. `on(...nodes)` restricts a task to those nodes.
 * `createHalfFull()` has two nodes, of which n1 is occupied for good. The limits on failed tasks
 * are bounds for a heuristic, not exact results.
 */

import { listTrouble } from '../../../../../src/manager/alerts/nodes.ts';
import { EVERYTHING } from '../../../../../src/model/access/scope.ts';
import { taskId } from '../../../../../src/model/ids.ts';
import type { Task } from '../../../../../src/model/task.ts';
import { explain } from '../../../../../src/scheduler/explain/explain.ts';
import {
  createHalfFull,
  Fleet,
  failIf,
  run as forHandler,
  on,
  START,
} from '../../../../support/cluster/fleet.ts';
import t from '../../../../support/exact-tap.ts';
import { toAlertQuery } from '../../../../support/manager/alert-query.ts';

const MINUTE = 60_000;
const HOUR = 60 * MINUTE;
/** Long enough for a fleet to finish its backlog, or for a task to hold its slot for good. */
const FOREVER_MS = 1e9;

const createFleet = ({ nodes, slots }: { nodes: number; slots: number }) =>
  new Fleet(nodes, undefined, slots);

/** `count` bad inputs have come to the only node with room, two minutes ago. */
function withBadInputs(count: number, options: Parameters<Fleet['submit']>[1] = {}): Fleet {
  const fleet = Object.assign(createHalfFull(), { runMs: 100 });
  fleet.fate = (_, task) => failIf(task.options.maxLostAttempts > 0);
  return fleet.submit(count, options).run(2 * MINUTE);
}

/** Marks the tasks that succeed in `withBadInputs`. The option has no other effect here. */
const GOOD = { maxLostAttempts: 0 };

t.test('a node that breaks during a backlog fails few of 200 tasks', async (t) => {
  for (const slots of [10, 2])
    for (const gapMs of [0, 7000])
      for (const runMs of [10 * MINUTE, 30 * MINUTE]) {
        const fleet = Object.assign(createFleet({ nodes: 4, slots }), { runMs });
        fleet.fate = (node, _, ms) => failIf(node === 'n0' && ms > 1.5 * runMs);

        for (let i = 0; i < 40; i++) fleet.submit(1).run(gapMs);
        const { failed, pending } = fleet.submit(160).run(HOUR).restart().run(FOREVER_MS)
          .state.counts;
        t.ok(
          failed <= 10 && pending === 0,
          `${slots} slots, ${gapMs}, ${runMs} ms: ${failed} fail`,
        );
      }
});

t.test('last attempts wait while the healthy nodes are full of other work', async (t) => {
  for (const slots of [10, 2]) {
    const fleet = Object.assign(createFleet({ nodes: 4, slots }), { runMs: 10 * MINUTE });
    fleet.fate = (node) => failIf(node === 'n0');
    fleet.submit(3 * slots, { ...forHandler('other'), ...on('n1', 'n2', 'n3') }).run(MINUTE);
    t.match(
      fleet.submit(200).run(FOREVER_MS).state.counts,
      { failed: 0, pending: 0 },
      `${slots} slots`,
    );
  }
});

t.test(
  'tasks of three hours keep their last attempts while others of their batch run',
  async (t) => {
    const fleet = Object.assign(new Fleet(4), { runMs: 3 * HOUR });
    fleet.fate = (node) => failIf(node === 'n0');
    t.equal(fleet.submit(100).run(FOREVER_MS).state.counts.succeeded, 100);
  },
);

t.test('bad inputs wait for an hour, even if more of them keep coming', async (t) => {
  const fleet = withBadInputs(100);
  fleet.run(30 * MINUTE).submit(5);

  // The first 100 have waited for 2 + 30 + 27 = 59 minutes, and then for 61.
  t.equal(fleet.run(27 * MINUTE).state.counts.failed, 0);
  t.match(fleet.restart().run(2 * MINUTE).state.counts, { failed: 100, pending: 5 });
});

t.test('tasks that keep overtaking bad inputs on a peer do not prolong the hour', async (t) => {
  const fleet = Object.assign(createFleet({ nodes: 2, slots: 2 }), { runMs: 10 * MINUTE });
  fleet.fate = (_, task) => failIf(task.options.priority === 0);
  fleet.submit(40, { priority: 5, ...on('n1') }).run(9 * MINUTE);

  t.equal(fleet.submit(20).run(59 * MINUTE).state.counts.failed, 0);
  t.equal(fleet.restart().run(15 * MINUTE).state.counts.failed, 20);
});

t.test('after a short outage, tasks without a timeout meet their deadline', async (t) => {
  for (const [count, peerBusyMs, minutes] of [
    [8, HOUR, 12],
    [8, HOUR, 15],
    [20, 2 * MINUTE, 24],
  ] as const) {
    const fleet = Object.assign(new Fleet(2), { runMs: peerBusyMs });
    fleet.submit(10, { ...forHandler('other'), ...on('n1') }).run(MINUTE);
    fleet.runMs = 10 * MINUTE;

    fleet.fate = (_, __, ms) => failIf(ms < MINUTE + 2000);
    fleet.submit(count, { deadline: fleet.at + minutes * MINUTE }).run(2 * HOUR);
    t.equal(fleet.state.counts.succeeded, 10 + count, `${minutes} minutes`);
  }
});

t.test('an alert and the explanation name the node, while tasks wait', async (t) => {
  for (const group of ['', 'tenant']) {
    const fleet = withBadInputs(20, { group });
    const { state } = fleet;

    t.match(listTrouble(toAlertQuery(state, EVERYTHING)), [
      { code: 'nodeFailing', subject: 'n0', text: /handler work/ },
    ]);
    t.same(listTrouble(toAlertQuery(state, ['other'])), []);
    t.match(explain(state, state.tasks.get(taskId('t20')) as Task), {
      pendingReason: 'nodeSlowed',
      summary: /Node n0 has room, but the node fails most such tasks/,
    });

    t.same(listTrouble(toAlertQuery(fleet.run(HOUR).state, EVERYTHING)), []);
  }
});

t.test('a last attempt starts in time for its deadline', async (t) => {
  // A task with a `deadline` (in minutes) waits for `minutes`. That is at most half of the time
  // left, and leaves room for the timeout. Without a timeout, the task is assumed to need an hour,
  // or nine tenths of the time left if that is less.
  for (const [deadline, timeout, minutes] of [
    [20, MINUTE, 10],
    [20, 15 * MINUTE, 5],
    [50, 0, 5],
    [80, 0, 20],
  ] as const) {
    const urgent = { deadline: START + deadline * MINUTE, timeout };
    const fleet = withBadInputs(300, (i) => (i === 0 || i === 299 ? urgent : {}));
    fleet.fate = () => 'failForGood';

    // Two minutes have passed already. Look one minute before and after the expected start.
    t.equal(fleet.run((minutes - 3) * MINUTE).state.counts.failed, 0);
    t.equal(fleet.run(2 * MINUTE).state.counts.failed, 2);
  }
});

t.test('a last attempt returns to its node once such work has succeeded there', async (t) => {
  for (const [bad, good, group] of [
    [100, 1, ''],
    [100, 10, ''],
    [600, 1, 'tenant'],
  ] as const) {
    const fleet = withBadInputs(bad, { group });
    // Each bad input has used two of its three attempts.
    t.equal(fleet.starts['n0'], 2 * bad);

    fleet
      .submit(good, { ...GOOD, group })
      .run(100)
      .restart()
      .run(MINUTE);
    t.match(fleet.state.counts, { succeeded: good, failed: bad });
  }
});

t.test('a single bad input has all three attempts on the same node', async (t) => {
  // Otherwise any task with two transient errors would wait for the full node.
  t.equal(withBadInputs(1).starts['n0'], 3, 'one task alone says nothing about a node');
});

t.test('a success with other work frees no last attempt', async (t) => {
  const fleet = withBadInputs(20).submit(5, { ...GOOD, ...forHandler('other') });
  t.match(fleet.run(MINUTE).state.counts, { succeeded: 5, failed: 0 });
});

t.test('a few tasks keep their last attempts, but one is too few for a verdict', async (t) => {
  for (const broken of [['n0'], ['n0', 'n1']])
    for (const surplus of [1, 2, 3])
      for (const handlers of [1, 100]) {
        const fleet = Object.assign(createFleet({ nodes: 4, slots: 2 }), { runMs: 30 * MINUTE });
        fleet.fate = (node) => failIf(broken.includes(node));

        // The tasks fill the healthy nodes, and `surplus` more are left for the broken ones.
        const count = 2 * (4 - broken.length) + surplus;
        const { failed } = fleet
          .submit(count, (i) => forHandler(`h${i % handlers}`))
          .run(FOREVER_MS).state.counts;
        t.equal(
          failed,
          surplus === 1 ? 1 : 0,
          `${broken}, ${surplus}, ${handlers} handlers: ${failed}`,
        );
      }
});

t.test('a broken node fails long tasks with one attempt that find no other slot', async (t) => {
  // A pause without proof would save most, but would let bad inputs close a healthy node for hours.
  for (const { count, slots, runMs, maxFailed } of [
    { count: 200, slots: 10, runMs: 10 * MINUTE, maxFailed: 170 },
    { count: 300, slots: 1, runMs: 10 * MINUTE, maxFailed: 297 },
    { count: 300, slots: 4, runMs: 10 * MINUTE, maxFailed: 288 },
    { count: 300, slots: 1, runMs: 24 * HOUR, maxFailed: 297 },
    { count: 3000, slots: 1, runMs: HOUR, maxFailed: 2997 },
  ]) {
    const fleet = Object.assign(createFleet({ nodes: 4, slots }), { runMs });
    fleet.fate = (node) => failIf(node === 'n0');

    fleet.submit(count, { maxAttempts: 1 }).run(10 * runMs);
    const { failed, succeeded } = fleet.restart().run(1e11).state.counts;
    const name = `${slots} slots, ${runMs} ms: ${failed} of ${count} fail`;
    t.ok(failed <= maxFailed && failed + succeeded === count, name);
  }
});

t.test('a repaired node is back within seven run times and one pause', async (t) => {
  for (const runMs of [10_000, 10 * MINUTE, 24 * HOUR]) {
    const fleet = Object.assign(createFleet({ nodes: 4, slots: 4 }), { runMs });
    fleet.fate = (node) => failIf(node === 'n0');
    fleet.submit(450, { maxAttempts: 1 }).run(20 * runMs);

    fleet.fate = () => 'ok';
    // A backlog of long tasks has failed by now (see above).
    fleet.submit(300, { maxAttempts: 1 });
    t.same(fleet.run(7 * runMs + 3 * MINUTE + 1).loads(), [4, 4, 4, 4], `${runMs} ms`);
  }
});

t.test('work that keeps running on a node is exempt from its verdict on mixed work', async (t) => {
  const fleet = Object.assign(new Fleet(2), { runMs: FOREVER_MS });
  fleet.fate = (_, task) => failIf(task.options.maxAttempts === 1);
  fleet.submit(10, on('n1')).submit(1, on('n0')).run(1);

  // Each handler fails only once, so the failures are pooled in the node's rate for "mixed work".
  fleet.submit(100, (i) => ({ ...forHandler(`h${i}`), maxAttempts: 1 })).run(100_000);
  t.equal(fleet.state.health.outliers.size, 1);
  t.same(fleet.submit(9).run(1).loads(), [10, 10]);
});
