/** Every duration in a request takes a string or milliseconds. Uses virtual time. */

import t from '../../../support/exact-tap.ts';
import { VirtualCluster } from '../../../support/manager/virtual-cluster.ts';
import { containing } from '../../../support/pattern.ts';

const run = { type: 'exec' as const, argv: ['true'] };

/** Returns the task options that set each duration, by the path of the field. */
const options = (duration: number | string) => ({
  timeout: { timeout: duration },
  stopTimeout: { stopTimeout: duration },
  delay: { delay: duration },
  logRetention: { logRetention: duration },
  'backoff.delay': { backoff: { delay: duration } },
  'backoff.maxDelay': { backoff: { maxDelay: duration } },
  'unique.ttl': { unique: { key: 'k', ttl: duration } },
  'run.childTimeout': { run: { ...run, childTimeout: duration } },
});

t.test('both notations give the same task, and an invalid one names its field', async (t) => {
  const sim = await VirtualCluster.open();
  const get = (id: string) => sim.wait(sim.call(sim.leader, 'getTask', { params: { id } }));
  const submit = (id: string, option: object) =>
    sim.wait(sim.call(sim.leader, 'submitTask', { body: { id, run, ...option } }));

  for (const text of ['soon', '30', '-1s'])
    for (const [id, option] of Object.entries(options(text)))
      await t.rejects(submit('a', option), {
        code: 'invalidRequest',
        message: containing(`${id}: "${text}" is not`),
      });

  for (const [id, option] of Object.entries(options('36501d')))
    await t.rejects(submit('a', option), {
      code: 'invalidRequest',
      message: containing(`${id}: 36501d is out of range`),
    });
  await t.rejects(
    submit('a', { stopTimeout: '61m' }),
    /61m is out of range: give a duration from 0 to 1h/,
  );

  for (const [id, option] of Object.entries(options('30s'))) await submit(id, option);
  for (const [id, option] of Object.entries(options(30_000))) {
    t.match(await get(id), option);
    t.match(await submit(id, option), { existing: true });
  }
  t.same((await get('backoff.delay')).backoff, { delay: 30_000, maxDelay: 1_800_000, jitter: 0 });
});

t.test('long polls, purges, schedules and tokens take strings', async (t) => {
  const sim = await VirtualCluster.open();
  const { leader } = sim;
  await sim.wait(sim.submit(leader, { id: 'a' }));

  const params = { id: 'a' };
  for (const route of ['getTask', 'getLog', 'getStream'] as const) {
    const poll = (wait: string) => sim.codeOf(sim.call(leader, route, { params, query: { wait } }));
    const startedAt = sim.scheduler.nowMs;
    t.same([await poll('2s'), await poll('61s')], ['ok', 'invalidRequest']);
    t.equal(Math.round((sim.scheduler.nowMs - startedAt) / 1000), 2);
  }

  await sim.wait(sim.call(leader, 'cancelTask', { params, body: {} }));
  const purge = (olderThan: string) =>
    sim.wait(sim.call(leader, 'purgeTasks', { body: { olderThan } }));
  await t.rejects(purge('old'), { code: 'invalidRequest' });
  t.match(await purge('1h'), { purged: 0 });

  const body = { id: 's', every: '1h', task: { run, timeout: '1m', backoff: { delay: '2s' } } };
  t.match(await sim.wait(sim.call(leader, 'upsertSchedule', { body })), {
    task: { timeout: 60_000, backoff: { delay: 2000 } },
  });

  const request = { name: 'ci', role: 'read' as const, ttl: '1h', secret: 'a'.repeat(40) };
  const create = (extra = {}) =>
    sim.wait(sim.call(leader, 'createToken', { body: { ...request, ...extra } }));
  const token = await create();
  t.equal(token.expiresAt, token.createdAt + 3_600_000);
  t.same(await create(), token, 'a repeated request does not extend it');
  await t.rejects(create({ expiresAt: 2e12 }), /not both/);
});
