/**
 * A scope limits a caller or a node to certain queues.
 *
 * `cluster.one(command, code)` applies a command and asserts the code of its outcome.
 */

import type { Command } from '../../../../src/model/command.ts';
import { nodeId, taskId } from '../../../../src/model/ids.ts';
import { Cluster, register, submit } from '../../../support/cluster/replicas.ts';
import t from '../../../support/exact-tap.ts';

const scope = ['work', 'team-*'];

t.test('a scope is checked when its command is applied', async (t) => {
  const cluster = new Cluster();
  const cancel = (id: string): Command => ({
    type: 'cancel',
    taskId: taskId(id),
    reason: '',
    scope,
  });

  const outcomes = cluster.apply(
    submit('a', { queue: 'works' }),
    cancel('a'),
    submit('b', { queue: 'team-1' }),
    cancel('b'),
    { type: 'pruneCa', scope },
  );
  t.same(
    outcomes.map(({ code }) => code),
    ['submitted', 'taskNotFound', 'submitted', 'ok', 'outOfScope'],
  );
});

t.test(
  'a node keeps its scope after a restart and a revocation, and assign enforces it',
  async (t) => {
    const cluster = new Cluster();
    const token = {
      id: 'w',
      name: 'w',
      role: 'worker',
      hash: '',
      createdAt: 0,
      expiresAt: null,
      queues: scope,
    } as const;
    cluster.one({ type: 'putToken', token }, 'ok');
    cluster.one(
      { ...register('n', {}), credential: { tokenId: 'w', key: null } } as Command,
      'registered',
    );

    cluster.apply({ type: 'removeToken', id: 'w' }, submit('a', { queue: 'other' }), submit('b'));
    const pairs = ['a', 'b'].map((id) => ({ taskId: taskId(id), nodeId: nodeId('n') }));
    // The epoch 0 means that `a` was not assigned.
    t.same(cluster.one({ type: 'assign', pairs }, 'assigned').epochs, [0, 1]);
  },
);
