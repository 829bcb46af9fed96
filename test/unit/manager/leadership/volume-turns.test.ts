/** Which process of an embedded agent gets which volume. */
import { TURN_MS, VolumeTurns } from '../../../../src/scheduler/nodes/volume-turns.js';
import { nodeId } from '../../../../src/model/ids.js';
import t from '../../../exact-tap.js';
import { Cluster } from '../../cluster/helpers.js';

/** Nodes a, b and c, with one slot and the handlers `work` and their name. Node a has x and y. */
function open() {
  const c = new Cluster();
  const turns = new VolumeTurns();
  const volumes = [...'xy'].map((name) => ({ name, id: name }));
  for (const id of 'abc')
    c.register(id, {
      capacity: { slots: 1 },
      capabilities: { programs: false, handlers: [id, 'work'] },
      volumes,
    });
  const submit = (id: string, name: string, names: string) =>
    c.submit(id, {
      run: { type: 'handler', name, input: null },
      volumes: [...names].map((name) => ({ name, target: '', readOnly: false, shared: false })),
    });
  /** Returns the keepers of x and y, and moves those that no task uses. */
  function step(nowMs: number, live = 'abc'): string {
    const nodes = [...live].map((id) => c.node(id));
    const keepers = turns.choose(
      c.state,
      [...c.state.volumes.byName.values()],
      nodes,
      c.node('a'),
      nowMs,
    );
    for (const [id, node] of keepers) c.apply({ type: 'moveVolume', id, nodeId: nodeId(node.id) });
    return `${keepers.get('x')?.id}${keepers.get('y')?.id}`;
  }
  return { c, submit, step };
}

t.test('each node with work gets a turn, also for a task with two volumes', async (t) => {
  const { submit, step } = open();
  submit('1', 'b', 'x');
  submit('2', 'c', 'xy');
  submit('3', 'a', 'x');
  const times = [0, 0, TURN_MS - 1, TURN_MS, TURN_MS, 2 * TURN_MS];
  t.same(
    times.map((nowMs) => step(nowMs)),
    ['ba', 'ba', 'ba', 'cc', 'cc', 'ac'],
  );
  t.equal(step(2 * TURN_MS, 'ab'), 'aa', 'the manager inherits');
});

t.test('a volume leaves a node whose slots other work has taken', async (t) => {
  const { c, submit, step } = open();
  submit('long', 'work', 'x');
  t.same(c.place(), { long: 'a' });
  submit('next', 'work', 'x');
  submit('other', 'work', 'y');
  t.same([step(0), step(1)], ['aa', 'ab']);
});
