/**
 * Refused commands about nodes, and refused reports from them.
 *
 * Each registration gets a new *session* number, and each assignment a new *epoch*.
 * `item(task, epoch, state)` is a worker's report on an attempt.
 *
 * A `Story` is a cluster in memory with one node, `n`. `refuses` asserts the outcome of a command,
 * and that nothing has changed. `start` submits and starts a task. `run` starts a pending task.
 * `fill()` lowers the size limit so that the state is full.
 */

import { getNodeLimit } from '../../../../src/cluster/state/usage.ts';
import type { Command } from '../../../../src/model/command.ts';
import { nodeId, session } from '../../../../src/model/ids.ts';
import { MAX_RETAINED_ATTEMPTS } from '../../../../src/model/tasks/attempts.ts';
import { item, register, submit } from '../../../support/cluster/replicas.ts';
import { N, putToken, Story, stale, verdict } from '../../../support/cluster/story.ts';
import t from '../../../support/exact-tap.ts';

const SUPERSEDED = { code: 'sessionSuperseded', nodeId: 'n' } as const;

t.test('commands for a removed node are refused', async () => {
  const cluster = new Story();
  const commands: Command[] = [
    cluster.reportOf(item('a', 1, 'running')),
    { type: 'setDraining', nodeId: N, draining: true },
    cluster.lossOf(),
    { type: 'removeNode', nodeId: N },
  ];

  cluster.accepts(...commands);
  for (const command of commands) cluster.refuses(command, { code: 'nodeNotFound', nodeId: 'n' });

  // Only the name is reserved now. An operator, who sends no session, can still remove that.
  const worker = { nodeId: N, tokenId: 'a', key: 'k', renewsKey: null };
  cluster.accepts(putToken('a'), { type: 'issueCertificate', id: 'worker/n/1', worker });
  cluster.refuses({ type: 'removeNode', nodeId: N, session: session(1) }, { code: 'nodeNotFound' });
  cluster.accepts({ type: 'removeNode', nodeId: N });
});

t.test('a worker that reconnects does not take its node from a newer one', async () => {
  const cluster = new Story();
  const reconnect = (id: string) => ({ ...register(id, {}), session: session(1) }) as Command;

  cluster.accepts(reconnect('n'), reconnect('unknown'), register('n', { incarnation: 'second' }));
  cluster.refuses(reconnect('n'), SUPERSEDED);
});

t.test('the memory of nodes is limited', async () => {
  const cluster = new Story();
  cluster
    .fill()
    .refuses(register('m', { labels: { large: 'x'.repeat(getNodeLimit(cluster.state)) } }), {
      code: 'stateFull',
      of: 'nodes',
    });
});

t.test('a node is lost, and then removed, only under its current session', async () => {
  const cluster = new Story();
  const old = cluster.lossOf();
  const current = cluster.register('n').session;

  cluster.refuses(old, stale(/registered again/));
  cluster.refuses({ type: 'removeNode', nodeId: N, session: current }, stale(/is not lost/));

  cluster.accepts(cluster.lossOf());
  cluster.refuses(cluster.lossOf(), stale(/lost already/));
  cluster.refuses({ type: 'removeNode', nodeId: N, session: old.session }, stale(/is not lost/));
  cluster.accepts({ type: 'removeNode', nodeId: N, session: current });
});

t.test('reports count neither under an old session nor from a lost node', async () => {
  const cluster = new Story();
  const success = item('a', 1, 'succeeded');
  const old = cluster.start('a').reportOf(success);
  cluster.register('n', { held: [['a', 1]] });

  cluster.refuses(old, SUPERSEDED);
  cluster.accepts(cluster.lossOf()).refuses(cluster.reportOf(success), SUPERSEDED);
});

t.test('a report counts only for the current attempt of its node', async (t) => {
  const cluster = new Story();
  const success = (ofEpoch: number, node = N) =>
    cluster.reportOf(item('a', ofEpoch, 'succeeded'), node);

  cluster.refuses(success(1), verdict('unknown'));
  cluster.accepts(submit('a'), register('m', {})).refuses(success(1), verdict('unknown'));

  cluster.run('a').refuses(success(1, nodeId('m')), verdict('unknown'));
  cluster.refuses(success(2), verdict('unknown'));

  cluster.report('a', 'released');
  t.equal(cluster.reportAs('n', 1, 'a', 1, 'released'), 'accepted', 'a repeat');
  cluster.run('a').refuses(success(1), verdict('superseded'));

  // Push the first attempt out of the task's list of attempts.
  for (let count = 0; count < MAX_RETAINED_ATTEMPTS; count++) {
    cluster.report('a', 'released');
    cluster.run('a');
  }
  cluster.refuses(success(1), verdict('superseded'));
  cluster.refuses(success(99), verdict('unknown'));
});

t.test('only a newer session than that of a lost node may be from before a restore', async () => {
  const cluster = new Story();
  // After a restore from a backup, a worker can have a session that is `ahead` of the stored one.
  const reconnect = (ahead: number) =>
    ({
      ...register('n', { incarnation: 'other' }),
      session: cluster.node(N).session + ahead,
    }) as Command;

  cluster.refuses(reconnect(1), SUPERSEDED);
  cluster.accepts(cluster.lossOf()).refuses(reconnect(0), SUPERSEDED);

  cluster.accepts(reconnect(1));
});
