/**
 * An exclusive attempt that is given up stays open until its lease has run out.
 *
 * Until then its `revocation` holds the outcome that it will get. `Cluster` applies commands to
 * three replicas that must agree. `one(command, code)` asserts the outcome, `place` runs the
 * scheduler and returns the node of each task that it assigns, and `wait` advances `at`, the time
 * of the next batch.
 */

import type { Command } from '../../../../../src/model/command.ts';
import { nodeId, taskId } from '../../../../../src/model/ids.ts';
import { Cluster, item, register } from '../../../../support/cluster/replicas.ts';
import t from '../../../../support/exact-tap.ts';

const [TASK, NODE] = [taskId('a'), nodeId('n')];
const run = { type: 'exec', argv: ['true'] } as const;

function withRunningTask(options: object = {}): Cluster {
  const cluster = new Cluster();
  cluster.submit('a', { run, exclusive: true, ...options });
  cluster.register('n');
  cluster.place();
  cluster.report('a', 'running');
  return cluster;
}

const expire = (cluster: Cluster): Command => ({
  type: 'expireLease',
  taskId: TASK,
  epoch: cluster.task('a').status.epoch,
});

/** The worker hands the attempt back. Only `expired` says that it has killed the program. */
const report = (cluster: Cluster, lease: 'held' | 'expired'): Command => ({
  type: 'report',
  nodeId: NODE,
  session: cluster.node('n').session,
  items: [{ ...item('a', cluster.task('a').status.epoch, 'released'), lease } as never],
});

t.test('an exclusive attempt without proof of its end waits for its lease', async (t) => {
  const endings: [(cluster: Cluster) => Command, string][] = [
    [
      (cluster) => ({
        type: 'loseNode',
        nodeId: NODE,
        session: cluster.node('n').session,
        reason: '',
      }),
      'lost',
    ],
    [() => ({ type: 'removeNode', nodeId: NODE }), 'lost'],
    [() => register('n', { incarnation: 'another' }), 'lost'],
    // The same worker registers again, without the attempt.
    [() => register('n', {}), 'lost'],
    [() => ({ type: 'cancel', taskId: TASK, reason: '', force: true }), 'cancelled'],
    [(cluster) => report(cluster, 'held'), 'released'],
  ];

  for (const [command, outcome] of endings) {
    const cluster = withRunningTask();
    // A lease that has not been revoked cannot be expired.
    cluster.one(expire(cluster), 'stale');

    cluster.apply(command(cluster));
    cluster.register('other');
    t.same(cluster.wait(60_000).place(), {});
    t.match(cluster.task('a').status, { state: 'running', revocation: { outcome } });

    cluster.one(expire(cluster), 'ok');
    t.match(cluster.task('a').status, { revocation: null, attempts: [{ outcome }] });
    cluster.one(expire(cluster), 'stale');
  }
});

t.test('nothing shortens the wait for a revoked lease', async (t) => {
  const cluster = withRunningTask({
    timeout: 10,
    unique: { key: 'k', ttl: 0, maxWait: 0, onConflict: 'replace' },
  });
  const { epoch } = cluster.task('a').status;

  cluster.one({ type: 'removeNode', nodeId: NODE }, 'ok');
  cluster.register('n');

  cluster.submit('b', { run, unique: { key: 'k', ttl: 0, maxWait: 0, onConflict: 'replace' } });
  cluster.one({ type: 'cancel', taskId: TASK, reason: '', force: true }, 'ok');
  cluster.one({ type: 'retry', taskId: TASK }, 'taskNotFinished');
  cluster.one({ type: 'timeoutAttempt', taskId: TASK, epoch }, 'stale');
  t.same(cluster.place(), {});

  cluster.one(expire(cluster), 'ok');
  t.same([cluster.stateOf('a'), cluster.place()], ['cancelled', { b: 'n' }]);
});

t.test('an attempt that its worker has killed for want of a lease is lost at once', async (t) => {
  const cluster = withRunningTask({ maxAttempts: 1 });
  cluster.apply(report(cluster, 'expired'));
  t.match(cluster.task('a').status, { state: 'failed', attempts: [{ outcome: 'lost' }] });
});
