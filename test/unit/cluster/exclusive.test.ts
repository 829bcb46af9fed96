/** An exclusive attempt that is given up stays open until its lease has run out. */

import type { Command } from '../../../src/model/command.js';
import { nodeId, taskId } from '../../../src/model/ids.js';
import t from '../../exact-tap.js';
import { Cluster, item, register } from './helpers.js';

const [a, n] = [taskId('a'), nodeId('n')];
const run = { type: 'exec', argv: ['true'] } as const;

function start(options: object = {}): Cluster {
  const c = new Cluster();
  c.submit('a', { run, exclusive: true, ...options });
  c.register('n');
  c.place();
  c.report('a', 'running');
  return c;
}
const expire = (c: Cluster): Command => ({
  type: 'expireLease',
  taskId: a,
  epoch: c.task('a').status.epoch,
});
const report = (c: Cluster, lease: 'held' | 'expired'): Command => ({
  type: 'report',
  nodeId: n,
  session: c.node('n').session,
  items: [{ ...item('a', c.task('a').status.epoch, 'released'), lease } as never],
});

t.test('an exclusive attempt without proof of its end waits for its lease', async (t) => {
  const endings: [(c: Cluster) => Command, string][] = [
    [(c) => ({ type: 'loseNode', nodeId: n, session: c.node('n').session, reason: '' }), 'lost'],
    [() => ({ type: 'removeNode', nodeId: n }), 'lost'],
    [() => register('n', { incarnation: 'another' }), 'lost'],
    [() => register('n', {}), 'lost'],
    [() => ({ type: 'cancel', taskId: a, reason: '', force: true }), 'cancelled'],
    [(c) => report(c, 'held'), 'released'],
  ];
  for (const [command, outcome] of endings) {
    const c = start();
    c.one(expire(c), 'stale');
    c.apply(command(c));
    c.register('other');
    t.same(c.wait(60_000).place(), {});
    t.match(c.task('a').status, { state: 'running', revocation: { outcome } });
    c.one(expire(c), 'ok');
    t.match(c.task('a').status, { revocation: null, attempts: [{ outcome }] });
    c.one(expire(c), 'stale');
  }
});

t.test('nothing shortens the wait for a revoked lease', async (t) => {
  const c = start({ timeout: 10, unique: { key: 'k', ttl: 0, maxWait: 0, onConflict: 'replace' } });
  const { epoch } = c.task('a').status;
  c.one({ type: 'removeNode', nodeId: n }, 'ok');
  c.register('n');
  c.submit('b', { run, unique: { key: 'k', ttl: 0, maxWait: 0, onConflict: 'replace' } });
  c.one({ type: 'cancel', taskId: a, reason: '', force: true }, 'ok');
  c.one({ type: 'retry', taskId: a }, 'taskNotFinished');
  c.one({ type: 'timeoutAttempt', taskId: a, epoch }, 'stale');
  t.same(c.place(), {});
  c.one(expire(c), 'ok');
  t.same([c.stateOf('a'), c.place()], ['cancelled', { b: 'n' }]);
});

t.test('an attempt that its worker has killed for want of a lease is lost at once', async (t) => {
  const c = start({ maxAttempts: 1 });
  c.apply(report(c, 'expired'));
  t.match(c.task('a').status, { state: 'failed', attempts: [{ outcome: 'lost' }] });
});
