/** One tenant is paused, resumed or limited, and the other tenants of the queue do not notice. */
import { type Handlers, PostponeError } from '../../../../src/index.ts';
import { createTestCluster } from '../../../../src/testing/index.ts';
import t, { type Test } from '../../../support/exact-tap.ts';

const START = Date.parse('2030-01-01T00:00:00Z');

/** The handler `export` logs its id and the second of its start, such as `a@30`, and takes 10 s. */
async function start(t: Test, { slots = 10, handlers = {} as Handlers } = {}) {
  const cluster = await createTestCluster({ now: START, handlerWait: '1m' });
  t.teardown(() => cluster.close());

  const log: string[] = [];
  await cluster.startWorker({
    capacity: { slots },
    handlers: {
      ...handlers,
      async export(id: string) {
        log.push(`${id}@${Math.floor((cluster.now() - START) / 1000)}`);
        await cluster.sleep('10s');
      },
    },
  });

  const { client } = cluster;
  const submit = (id: string, group?: string) =>
    client.submit('export', id, { id, ...(group !== undefined && { group }) });
  const listAlerts = async () => (await client.cluster.getOverview()).alerts;
  return { cluster, client, queues: client.queues, log, submit, listAlerts };
}

t.test('a paused group starts nothing, while its running task and the others go on', async (t) => {
  const { cluster, client, queues, log, submit } = await start(t);
  await submit('running', 'acme');
  await cluster.advance('1s');

  t.match(await queues.pauseGroup('export', 'acme'), {
    pausedAt: START + 1000,
    running: 1,
    bottleneck: { code: 'paused' },
  });
  await submit('held', 'acme');
  await submit('other', 'globex');
  await submit('plain');
  await cluster.advance('59s');

  t.same(log.toSorted(), ['other@1', 'plain@1', 'running@0']);
  t.match(await queues.pauseGroup('export', 'acme'), { pausedAt: START + 1000 }, 'a repeat');
  t.match(await queues.get('export'), {
    paused: false,
    pausedGroups: ['acme'],
    counts: { succeeded: 3, pending: 1 },
    pendingReasons: { paused: 1, limit: 0 },
    bottleneck: { code: 'groupPaused', detail: 'group "acme" is paused' },
  });
  t.match(await client.explain('held'), {
    pendingReason: 'paused',
    summary: /Its group acme is paused in queue \S+ since 2030-01-01/,
    unblock: ['Let the tasks of its group start again: quorate queues resume export --group acme'],
  });

  t.equal((await queues.resumeGroup('export', 'acme')).pausedAt, undefined);
  await cluster.advance('1s');
  t.equal(log.at(-1), 'held@60');
});

t.test('a pause outlasts an empty group, a file, a reset and a resume of the queue', async (t) => {
  const { cluster, client, queues, log, submit } = await start(t);
  await queues.pauseGroup('export', 'acme');
  await queues.updateGroup('export', 'acme', { concurrency: 1 });
  await cluster.advance('1m');

  await client.apply({ queues: { export: { concurrency: 5 } } });
  t.match(
    (await queues.get('export')).settings.groupLimits,
    { acme: { concurrency: 1 } },
    'a limit outlasts the file too',
  );
  await queues.reset('export');
  await queues.pause('export');
  await queues.resume('export');

  await submit('held', 'acme');
  await cluster.advance('1m');
  t.same(log, []);

  await client.cancel('held');
  await client.purgeTasks(0);
  await queues.resumeGroup('export', 'acme');
  t.equal((await queues.get('export')).groups, 0, 'nothing is left of the group');
});

t.test('a paused group does not make its queue late, and hides no other wait', async (t) => {
  const { cluster, queues, submit, listAlerts } = await start(t, { slots: 1 });
  for (const id of 'abc') await submit(id, 'acme');
  await cluster.advance('5s');
  await queues.pauseGroup('export', 'acme');
  await queues.pauseGroup('export', 'abandoned');
  await cluster.advance('5m');

  t.match(await queues.get('export'), { backlog: 2, oldestDueAgeMs: 0 });
  t.match(await listAlerts(), [
    {
      code: 'queuePaused',
      subject: 'export',
      text: 'In queue export, group "acme" and 1 more are paused, and 2 tasks are waiting.',
    },
  ]);

  for (const id of 'uvwxyz') await submit(id, 'globex');
  await cluster.advance('35s');
  t.match(
    (await listAlerts()).find(({ code }) => code === 'queueLate'),
    {
      text: /^Queue export is late \(no node has room\): 2 tasks are waiting, the oldest for 35/,
    },
  );
});

t.test('a retry waits for the pause, and a resume also ends a postponement', async (t) => {
  const attempts: number[] = [];
  const call = (_: unknown, { attempt }: { attempt: number }): void => {
    attempts.push(attempt);
    if (attempts.length === 1) throw new Error('down');
    if (attempts.length === 2) throw new PostponeError('1h', { group: true });
  };
  const { cluster, client, queues } = await start(t, { handlers: { call } });
  await client.submit('call', null, { group: 'acme', backoff: { delay: '10s' } });
  await cluster.advance('1s');

  await queues.pauseGroup('call', 'acme');
  await cluster.advance('1m');
  t.equal(attempts.length, 1);

  await queues.resumeGroup('call', 'acme');
  await cluster.advance('1s');
  await client.submit('call', null, { group: 'acme' });
  await cluster.advance('1s');
  t.equal(attempts.length, 2, 'the group is postponed');

  await queues.resumeGroup('call', 'acme');
  await cluster.advance('1s');
  t.equal(attempts.length, 4, 'both tasks have run');
});

t.test('a limit of one group changes nothing else', async (t) => {
  const { cluster, queues, log, submit } = await start(t);
  const rateLimit = { max: 100, per: 1000, burst: null };
  await queues.upsert('export', {
    concurrency: 8,
    groupLimits: { acme: { rateLimit }, initech: { concurrency: 3 } },
  });
  const before = (await queues.get('export')).settings;

  const { settings } = await queues.updateGroup('export', 'acme', { concurrency: 1 });
  t.same(settings, {
    ...before,
    groupLimits: { ...before.groupLimits, acme: { concurrency: 1, rateLimit } },
  });

  for (const id of ['a1', 'a2']) await submit(id, 'acme');
  for (const id of ['g1', 'g2']) await submit(id, 'globex');
  await cluster.advance('15s');
  t.same(log.toSorted(), ['a1@0', 'a2@10', 'g1@0', 'g2@0']);

  const reset = await queues.updateGroup('export', 'acme', { concurrency: null, rateLimit: null });
  t.same(reset.settings, { ...before, groupLimits: { initech: before.groupLimits['initech'] } });
});

t.test('concurrent changes of one group keep both limits, and upsert replaces both', async (t) => {
  const { queues } = await start(t);
  const rateLimit = { max: 100, per: 1000, burst: null };
  const readLimits = async () => (await queues.get('export')).settings.groupLimits;

  await Promise.all([
    queues.updateGroup('export', 'acme', { concurrency: 1 }),
    queues.updateGroup('export', 'acme', { rateLimit }),
  ]);
  t.same(await readLimits(), { acme: { concurrency: 1, rateLimit } });

  await queues.upsert('export', { groupLimits: { acme: { concurrency: 2 } } });
  t.same(await readLimits(), { acme: { concurrency: 2, rateLimit: null } });

  await queues.updateGroup('export', 'acme', { concurrency: null });
  t.same(await readLimits(), {}, 'the entry goes with its last limit');
});

t.test('a paused group needs no worker until it is resumed', async (t) => {
  const { cluster, client, queues, listAlerts } = await start(t);
  const listCodes = async () => (await listAlerts()).map(({ code }) => code);
  await queues.pauseGroup('import', 'acme');
  await client.submit('import', null, { group: 'acme' });
  await cluster.advance('10m');
  t.same(await listCodes(), ['queuePaused']);

  await queues.resumeGroup('import', 'acme');
  await cluster.advance('10s');
  t.ok((await listCodes()).includes('taskUnschedulable'));
});

t.test('a missing or odd name never reaches the whole queue', async (t) => {
  const { queues } = await start(t);
  const before = await queues.get('export');
  for (const group of ['', undefined, null, 'x'.repeat(129)] as string[]) {
    const refusal = { code: 'invalidRequest' };
    await t.rejects(queues.pauseGroup('export', group), refusal);
    await t.rejects(queues.resumeGroup('export', group), refusal);
    await t.rejects(queues.updateGroup('export', group, { concurrency: 1 }), refusal);
  }
  await t.rejects(queues.updateGroup('export', 'acme', { weight: 2 } as object), {
    code: 'invalidRequest',
  });
  t.same(await queues.get('export'), before);

  const odd = ['a/b c', 'constructor'];
  for (const group of odd) await queues.pauseGroup('export', group);
  await queues.updateGroup('export', 'constructor', { concurrency: 1 });
  t.match(await queues.get('export'), { paused: false, pausedGroups: odd });
});
