/**
 * The processes of an embedded agent take turns with its volumes. Nodes and volumes have names of
 * one letter here, so 'ba' means that node b gets volume x, and node a gets volume y.
 *
 * Only one node at a time can have a volume. That node is the volume's *keeper*.
 */

import { nodeId } from '../../../../src/model/ids.ts';
import { TURN_MS, VolumeTurns } from '../../../../src/scheduler/nodes/volume-rotation.ts';
import { Cluster } from '../../../support/cluster/replicas.ts';
import t from '../../../support/exact-tap.ts';

/** Nodes a, b and c, each with one slot. Node a is the manager's own, and begins with x and y. */
function open() {
  const cluster = new Cluster();
  const turns = new VolumeTurns();
  const volumes = [...'xy'].map((name) => ({ name, id: name }));
  for (const id of 'abc')
    cluster.register(id, {
      capacity: { slots: 1 },
      capabilities: { programs: false, handlers: [id, 'work'] },
      volumes,
    });

  /** Every node has the handler `work`. The handlers `a`, `b` and `c` exist only on that node. */
  const submit = (id: string, handler: string, volumeNames: string) =>
    cluster.submit(id, {
      run: { type: 'handler', name: handler, input: null },
      volumes: [...volumeNames].map((name) => ({
        name,
        target: '',
        readOnly: false,
        shared: false,
      })),
    });

  /** Chooses the keepers of x and y among the `live` nodes, and moves volumes that are not in use. */
  function step(nowMs: number, live = 'abc'): string {
    const nodes = [...live].map((id) => cluster.node(id));
    const keepers = turns.choose(
      cluster.state,
      [...cluster.state.volumes.byName.values()],
      nodes,
      cluster.node('a'),
      nowMs,
    );
    for (const [id, node] of keepers)
      cluster.apply({ type: 'moveVolume', id, nodeId: nodeId(node.id) });
    return `${keepers.get('x')?.id}${keepers.get('y')?.id}`;
  }

  return { cluster, submit, step };
}

t.test('each node with work gets a turn, also for a task with two volumes', async (t) => {
  const { submit, step } = open();
  submit('1', 'b', 'x');
  submit('2', 'c', 'xy');
  submit('3', 'a', 'x');

  // A turn takes one step to move the volumes, and begins with the next step.
  const times = [0, 0, TURN_MS - 1, TURN_MS, TURN_MS, 2 * TURN_MS];
  t.same(
    times.map((nowMs) => step(nowMs)),
    ['ba', 'ba', 'ba', 'cc', 'cc', 'ac'],
  );
  t.equal(step(2 * TURN_MS, 'ab'), 'aa', "without node c, the manager's own node inherits y");
});

t.test('a volume leaves a node whose slots other work has taken', async (t) => {
  const { cluster, submit, step } = open();
  submit('long', 'work', 'x');
  t.same(cluster.place(), { long: 'a' });

  submit('next', 'work', 'x');
  submit('other', 'work', 'y');

  // `long` keeps x and the only slot of node a, so y moves on to node b.
  t.same([step(0), step(1)], ['aa', 'ab']);
});
