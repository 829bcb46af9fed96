/** The facts in an explanation. */

import { PENDING_REASONS } from '../../../src/model/queue.js';
import type { ExplainContext } from '../../../src/scheduler/explain/context.js';
import { explain } from '../../../src/scheduler/explain/explain.js';
import { findPendingReason } from '../../../src/scheduler/explain/pending-reason.js';
import t from '../../exact-tap.js';
import { containing } from '../../pattern.js';
import { slow } from '../../slow.js';
import { Cluster, submit } from '../cluster/helpers.js';

const why = (c: Cluster, id: string, context: Partial<ExplainContext> = {}) =>
  explain(c.state, c.task(id), { scheduler: c.scheduler, ...context });

t.test('a pending task has one reason, on leader and follower', async (t) => {
  const c = new Cluster();
  c.register('n', { capacity: { slots: 3 } });
  c.apply(
    { type: 'pause', queue: 'paused' },
    { type: 'upsertQueue', name: 'one', settings: { concurrency: 1 }, merge: false },
  );
  const unique = { key: 'k', ttl: 0, maxWait: 0, onConflict: 'replace' } as const;
  c.apply(submit('suspended'));
  c.place();
  c.suspend('suspended', [{ kind: 'wait', name: 'go' }]);
  c.apply(submit('backoff'), submit('holder', { unique }), submit('first', { queue: 'one' }));
  c.place();
  c.report('backoff', 'failed');
  const resources = { slots: 3 };
  c.apply(
    submit('scheduled', { resources, delay: 5 }),
    submit('paused', { resources, queue: 'paused' }),
    submit('limit', { resources, queue: 'one' }),
    submit('dependency', { resources, unique }),
    submit('noSuchNode', { resources: { slots: 4 } }),
    submit('capacity', { resources, priority: -1 }),
  );
  c.place();
  // A slowed node needs peers, so cluster/health.slow.test.ts covers that reason.
  for (const reason of PENDING_REASONS.filter((each) => each !== 'nodeSlowed')) {
    const { id } = c.task(reason);
    t.equal(findPendingReason(c.state, id, c.at, c.scheduler), reason);
    t.equal(findPendingReason(c.follower.state, id, c.at, null), reason);
  }
  t.equal(why(c, 'first').pendingReason, null);
  t.equal(why(c, 'capacity').reservation?.taskId, 'capacity', 'none of the others reserves');
  t.match(why(c, 'limit').summary, containing('The limit concurrency of queue one holds it back.'));
});

t.test('explain names the task ahead in an ordered group', async (t) => {
  const c = new Cluster();
  c.register('n');
  c.apply({ type: 'upsertQueue', name: 'work', settings: { ordered: true }, merge: false });
  c.apply(submit('a', { group: 'g', delay: 1000 }), submit('b', { group: 'g' }));
  t.same(c.place(), {});
  t.match(why(c, 'b').summary, containing('task a must finish first'));
  t.same(why(c, 'b').unblock, ['Wait for task a, or cancel it.']);
  c.submit('c', { group: 'g', priority: 9 });
  c.place();
  t.equal(why(c, 'c').position, 2, 'a priority changes no position there');
});

slow.test('the position of a task is its real turn among all groups', async (t) => {
  const c = new Cluster();
  c.register('n', { capacity: { cpuMillis: 0, memoryMiB: 0, slots: 1 } });
  c.submit('running');
  c.place();
  const ids: string[] = [];
  const add = (id: string, options: Parameters<typeof submit>[1]): void => {
    ids.push(id);
    c.apply(submit(id, options));
  };
  for (let at = 0; at < 6; at++) add(`large${at}`, { group: 'large' });
  for (let at = 0; at < 39; at++) add(`single${at}`, { group: `g${at}` });
  for (let at = 0; at < 3; at++) add(`plain${at}`, {});
  for (let at = 0; at < 2; at++) add(`last${at}`, { group: 'last' });
  c.place();
  const estimates = ids.map((id) => why(c, id).position);
  const started = ['running'];
  while (started.length <= ids.length) {
    c.report(started.at(-1) as string, 'succeeded');
    started.push(Object.keys(c.place())[0] as string);
  }
  t.same(
    estimates,
    ids.map((id) => started.indexOf(id)),
  );
});

t.test('a raised limit takes effect in the next pass', async (t) => {
  for (const limit of [
    (concurrency: number) => ({ concurrency }),
    (concurrency: number) => ({ perGroup: { concurrency } }),
  ]) {
    const c = new Cluster();
    c.register('n');
    for (const id of 'abcd') c.submit(id, { group: 'g' });
    const startsAt = (n: number) => {
      c.apply({ type: 'upsertQueue', name: 'work', settings: limit(n), merge: false });
      return Object.keys(c.place());
    };
    t.same([startsAt(1), c.place(), startsAt(3)], [['a'], {}, ['b', 'c']]);
  }
});

t.test('explain lists all work that competes for the same nodes, and no other', async (t) => {
  const c = new Cluster();
  const capabilities = (...handlers: string[]) => ({ capabilities: { programs: false, handlers } });
  const many = (name: string, length: number) =>
    Array.from({ length }, (_, i) => submit(`${name}${i}`, { run: { type: 'handler', name } }));
  c.register('n', capabilities('mail', 'transcode'));
  c.register('other', capabilities('report'));
  c.apply(...many('transcode', 250), ...many('report', 9));
  c.place();
  c.apply(...many('mail', 3));
  c.place();
  const getRecentWaits = (queue: string) =>
    queue === 'mail' ? { count: 100, meanMs: 50_000, maxMs: 100_000 } : null;
  t.same(why(c, 'mail1', { getRecentWaits }).facts, [
    'It is number 2 in queue mail.',
    'On the same nodes, queue transcode has 4 running and 246 pending, up to priority 0.',
    'On the same nodes, queue mail has 0 running and 2 more pending, up to priority 0.',
    'Waiting time of the last 100 starts in its queue: mean 50 s, longest 100 s.',
  ]);
  t.notMatch(
    JSON.stringify(why(c, 'mail1', { canSee: (name) => name === 'mail' })),
    containing('transcode'),
  );
});

t.test('explain does not deny the backlog that the limit of a group holds back', async (t) => {
  const c = new Cluster();
  c.register('n');
  const settings = { perGroup: { concurrency: 1 } };
  c.apply({ type: 'upsertQueue', name: 'work', settings, merge: false });
  for (const id of 'abcd') c.submit(id, { group: 'g' });
  c.place();
  t.equal(why(c, 'c').facts.at(-1), 'On the same nodes, queue work has 1 running.');
});

t.test('explain shows the reservation, and advises a priority only if it helps', async (t) => {
  const c = new Cluster();
  const advice = (id: string) => /priority.*/.exec(why(c, id).unblock.join())?.[0];
  c.register('n');
  c.submit('running');
  c.place();
  c.apply(submit('large', { resources: { slots: 4 }, priority: 5, queue: 'big' }), submit('small'));
  c.place();
  t.ok(why(c, 'large').facts.includes('Node n is reserved for it.'));
  t.match(why(c, 'small').nodes, [{ fits: false, reasons: [{ detail: /for task large/ }] }]);
  t.notMatch(JSON.stringify(why(c, 'small', { canSee: (name) => name === 'work' })), /large|big/);
  t.same([advice('large'), advice('small')], [undefined, 'priority 6.']);
  for (const id of ['a', 'b']) c.submit(id, { resources: { slots: 4 }, priority: 1000 });
  c.place();
  t.same([advice('a'), advice('b'), why(c, 'b').position], [undefined, undefined, 2]);
});
