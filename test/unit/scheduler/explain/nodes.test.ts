/**
 * What `explain` says about the nodes that cannot run a task, and what it advises.
 *
 * `unblock` is the advice. `Cluster` is a state machine in memory, whose clock `at` begins at
 * 1,000,000 ms. `one(command, code)` applies a command and asserts its outcome, and `place` runs
 * the scheduler and returns the node of each task that it has placed.
 */

import { nodeView } from '../../../../src/cluster/queries/views.ts';
import type { TaskEntry } from '../../../../src/cluster/state/state.ts';
import { nodeId, taskId } from '../../../../src/model/ids.ts';
import { explain } from '../../../../src/scheduler/explain/explain.ts';
import { bare, Cluster, register, submit } from '../../../support/cluster/replicas.ts';
import t from '../../../support/exact-tap.ts';

t.test('explain says why a task waits, and what would help', async (t) => {
  const cluster = new Cluster();
  const explainTask = (id: string) => explain(cluster.state, cluster.task(id));
  cluster.submit('a', {
    constraints: [{ label: 'zone', operator: 'in', values: ['x', 'y'] }],
    backoff: { delay: 40 },
  });
  t.match(explainTask('a'), {
    state: 'pending',
    summary: /No node is registered/,
    unblock: [/Start a worker/],
    nodes: [],
  });

  // A node appears, first in the wrong zone and then in a right one.
  cluster.register('n', { labels: { zone: 'z' } });
  t.match(explainTask('a').nodes, [
    {
      nodeId: 'n',
      fits: false,
      reasons: [{ code: 'labelMismatch', detail: 'wanted zone in [x, y], has zone=z' }],
    },
  ]);
  t.match(explainTask('a').unblock, [
    /Give node n or another node the required labels: zone in \[x, y\]/,
  ]);

  cluster.register('n', { labels: { zone: 'x' }, capacity: { slots: 1 } });
  t.match(explainTask('a'), {
    summary: /1 node of 1 could run it now/,
    unblock: [/Nothing is needed/],
    nodes: [{ fits: true, reasons: [] }],
  });

  cluster.place();
  t.match(explainTask('a').summary, /Assigned to node n \(attempt 1 of 3, epoch 1\)/);

  cluster.report('a', 'running');
  t.match(explainTask('a').summary, /Running on node n/);

  // Task a holds the only slot.
  cluster.submit('b');
  t.match(explainTask('b'), {
    summary: /could run it when other tasks end/,
    unblock: [/Wait until tasks on node n/],
    nodes: [
      {
        reasons: [
          { code: 'slotsBusy', detail: 'needs 1 slot, 0 free of 1: busy with other tasks' },
        ],
      },
    ],
  });

  // Three tasks wait for a time. The backoff of 40 ms begins now, and the other waits 10 ms later.
  cluster.report('a', 'failed', { exitCode: 3 });
  cluster.wait(10).one({ type: 'tick' }, 'ok');
  t.match(explainTask('a'), {
    summary:
      /after 1 attempt of 3: the last outcome was failed \(exit code 3\)\. It waits until 1000040/,
    unblock: [/Wait until 1000040/],
  });

  cluster.submit('later', { runAt: cluster.at + 70, startDeadline: cluster.at + 80 });
  t.match(explainTask('later'), {
    summary: /It waits until 1000080\. The task will fail if it has not begun by 1000090/,
    unblock: [/Wait until 1000080/],
  });

  cluster.submit('delayed', { delay: 70, deadline: cluster.at + 100 });
  t.match(explainTask('delayed'), {
    summary: /It waits until 1000080\. The task will fail if it has not ended by 1000110/,
    unblock: [/Wait until 1000080/],
  });

  cluster.submit('huge', { resources: { memoryMiB: 1_000_000 } });
  t.match(explainTask('huge'), {
    summary: /None of 1 node can run it/,
    unblock: [/No node is large enough: add a node with at least 1000000 MiB of memory and 1 slot/],
    nodes: [{ reasons: [{ code: 'memoryInsufficient' }] }],
  });

  // The node is drained, and then lost.
  cluster.one({ type: 'setDraining', nodeId: nodeId('n'), draining: true }, 'ok');
  t.match(explainTask('b'), {
    unblock: [/Undrain node n/],
    nodes: [{ reasons: [{ code: 'nodeDraining' }] }],
  });

  cluster.one({ type: 'setDraining', nodeId: nodeId('n'), draining: false }, 'ok');
  cluster.one(
    { type: 'loseNode', nodeId: nodeId('n'), session: cluster.node('n').session, reason: 'silent' },
    'ok',
  );
  t.match(explainTask('b'), {
    unblock: [/Bring the worker of node n back/],
    nodes: [{ reasons: [{ code: 'nodeLost' }] }],
  });

  // A stopping worker registers without capacity, which hides the real size of its node.
  cluster.register('n', {
    labels: { zone: 'x' },
    capacity: { cpuMillis: 0, memoryMiB: 0, slots: 0 },
  });
  t.match(explainTask('b'), {
    summary: /None of 1 node can run it/,
    unblock: [/^Start a worker for node n again, with capacity/],
    nodes: [
      {
        reasons: [
          {
            code: 'noCapacity',
            detail: /has no capacity: its worker is being stopped/,
          },
        ],
      },
    ],
  });

  cluster.one(
    { type: 'loseNode', nodeId: nodeId('n'), session: cluster.node('n').session, reason: 'silent' },
    'ok',
  );
  t.match(explainTask('b'), {
    unblock: [/^Bring the worker of node n back/],
    nodes: [{ reasons: [{ code: 'nodeLost' }] }],
  });

  cluster.register('small', { labels: { zone: 'x' }, capacity: { slots: 1 } });
  t.match(explainTask('huge'), {
    unblock: [
      /node n back/,
      /^No node whose size is known is large enough: add a node with .* 1000000 MiB/,
    ],
    nodes: [{ nodeId: 'n' }, { nodeId: 'small', reasons: [{ code: 'memoryInsufficient' }] }],
  });

  cluster.one({ type: 'removeNode', nodeId: nodeId('small') }, 'ok');
  cluster.one({ type: 'cancel', taskId: taskId('b'), reason: 'typo' }, 'ok');
  t.match(explainTask('b'), {
    state: 'cancelled',
    summary: 'Cancelled before it ran (typo).',
    nodes: [],
    unblock: [],
  });
});

t.test('devices and secrets are considered in placement and in explain', async (t) => {
  const cluster = new Cluster();
  const explainTask = (id: string) => explain(cluster.state, cluster.task(id));
  cluster.submit('a', { devices: { gpu: 2 } });
  cluster.register('plain');
  t.match(explainTask('a'), {
    summary: /No worker offers 2 gpu\./,
    unblock: [/^Start a worker that offers 2 gpu \(quorate worker --device/],
    nodes: [{ reasons: [{ code: 'devicesInsufficient', detail: 'it offers no gpu' }] }],
  });

  cluster.register('n', { devices: { gpu: ['0', '1', '2', '2'] } });
  t.same(nodeView(cluster.node('n')).devices, { gpu: ['0', '1', '2'] }, 'each counts once');

  cluster.submit('b', { devices: { gpu: 2 } });
  cluster.submit('c', { devices: { gpu: 1 } });
  t.same(cluster.place(), { a: 'n', c: 'n' });
  t.same(nodeView(cluster.node('n')).usedDevices, { gpu: 3 });
  t.match(explainTask('b'), {
    summary: /1 node of 2 could run it when other tasks end/,
    nodes: [{}, {}].map(() => ({ reasons: [{ code: /^devices/ }] })),
    unblock: [/^Wait until tasks on node n/],
  });
  t.match(explainTask('b').nodes.find(({ nodeId: id }) => id === 'n')?.reasons, [
    { code: 'devicesBusy', detail: 'needs 2 gpu, 0 free of 3: busy with other tasks' },
  ]);

  // A stale plan, and a plan made while others were in flight.
  // Task b does not fit, so its assignment is refused, which the epoch 0 shows.
  t.same(
    cluster.one(
      { type: 'assign', pairs: [{ taskId: taskId('b'), nodeId: nodeId('n') }] },
      'assigned',
    ).epochs,
    [0],
  );

  cluster.report('a', 'failed');
  t.same(nodeView(cluster.node('n')).usedDevices, { gpu: 1 });
  t.same(cluster.place(), { b: 'n' });

  cluster.submit('s', { secrets: ['B', 'A', 'B'] });
  t.same(cluster.task('s').options.secrets, ['A', 'B']);
  cluster.one(submit('s', { secrets: ['A', 'B'] }), 'existing');
  t.match(explainTask('s'), {
    summary: /No worker has the secrets A and B\./,
    unblock: [/^Put the secrets A and B into the directory of secrets of a worker/],
  });

  cluster.register('m', { secrets: ['B'] });
  t.match(explainTask('s'), { summary: /No worker has the secrets A and B\./ });
  t.match(explainTask('s').nodes.find(({ nodeId: id }) => id === 'm')?.reasons, [
    { code: 'secretMissing', detail: 'its worker has no secret A (a file in its --secrets)' },
  ]);

  cluster.register('m', { secrets: ['B', 'A'] });
  t.same(cluster.place(), { s: 'm' });
});

t.test(
  'when each node lacks something different, explain lists all that one node would need',
  async (t) => {
    const cluster = new Cluster();
    cluster.register('programs', {
      capabilities: { programs: true, handlers: [] },
      secrets: ['S'],
    });
    cluster.register('gpus', {
      devices: { gpu: ['0', '1'] },
      capabilities: { programs: false, handlers: ['x'] },
    });
    cluster.submit('a', {
      run: { type: 'exec', argv: ['x'], env: {} },
      devices: { gpu: 2 },
      secrets: ['S'],
      resources: { cpuMillis: 0, memoryMiB: 0, slots: 1 },
    });

    t.same(explain(cluster.state, cluster.task('a')).unblock, [
      'Remove the obstacles that are listed for one of the nodes, or add a node without them.',
    ]);
  },
);

t.test('explain lists at most 100 nodes, closest fit first, and gives the total', async (t) => {
  // A single state machine, without the checks that `Cluster` makes after each batch.
  const { state, apply } = bare();
  const nodes = Array.from({ length: 150 }, (_, i) =>
    register(`n${i}`, {
      labels: i === 149 ? { zone: 'a' } : {},
      capacity: { slots: i === 149 ? 1 : 0 },
    }),
  );
  apply(...nodes, submit('a', { constraints: [{ label: 'zone', operator: 'exists' }] }));

  const explanation = explain(state, state.tasks.get(taskId('a')) as TaskEntry);
  t.equal(explanation.nodes.length, 100);
  t.match(explanation.nodes[0], { nodeId: 'n149', fits: true });
  t.match(explanation.summary, /1 node of 150 could run it now.*100 of 150 nodes are listed/);
});
