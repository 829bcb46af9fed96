/** `quorate apply` keeps the settings of a queue that an update has set last. */

import { QUEUE_SETTINGS } from '../../../../src/model/queue.ts';
import type { QueueOptions } from '../../../../src/protocol/schemas/queues.ts';
import { VERSION_10 } from '../../../support/cluster/replicas.ts';
import t from '../../../support/exact-tap.ts';
import { VirtualCluster } from '../../../support/manager/virtual-cluster.ts';
import { ServiceCluster } from '../../../support/services/service-cluster.ts';

const params = { id: 'mail' };

async function open(options: Parameters<typeof VirtualCluster.open>[0] = {}) {
  const cluster = new ServiceCluster(await VirtualCluster.open(options));
  const apply = async (mail: QueueOptions, query = {}) => {
    const body = { name: 'shop', queues: { mail } };
    const { changes } = await cluster.call('apply', { body, query });
    return changes[0];
  };
  const update = (body: QueueOptions) => cluster.call('updateQueue', { params, body });
  const read = async () => (await cluster.call('getQueue', { params })).settings;
  return { cluster, apply, update, read };
}

/** A value for each setting, and another value. A new setting without a case does not compile. */
const CASES: Record<keyof QueueOptions, readonly [QueueOptions, QueueOptions]> = {
  concurrency: [{ concurrency: 5 }, { concurrency: 6 }],
  rateLimit: [
    { rateLimit: { max: 14, per: '1s', burst: 2 } },
    { rateLimit: { max: 1, per: '1m' } },
  ],
  limitedBy: [{ limitedBy: 'ses' }, { limitedBy: 'smtp' }],
  perGroup: [{ perGroup: { concurrency: 5 } }, { perGroup: { concurrency: 6 } }],
  groupLimits: [
    { groupLimits: { a: { concurrency: 5 } } },
    { groupLimits: { a: { concurrency: 6 } } },
  ],
  ordered: [{ ordered: true }, { ordered: false }],
  haltOnFailure: [
    { ordered: true, haltOnFailure: true },
    { ordered: true, haltOnFailure: false },
  ],
  maxPending: [{ maxPending: 5 }, { maxPending: 6 }],
  weight: [{ weight: 5 }, { weight: 6 }],
  retention: [{ retention: { failed: '1d' } }, { retention: { failed: '2d' } }],
  defaults: [
    { defaults: { backoff: { delay: '3s', jitter: 0.5 } } },
    { defaults: { backoff: { delay: '4s' } } },
  ],
};

for (const [name, [value, other]] of Object.entries(CASES)) {
  t.test(`${name} stays until a file names it, and goes with that line`, async (t) => {
    const { cluster, apply, update, read } = await open();
    await cluster.call('apply', { body: { queues: { ses: { weight: 2 }, smtp: { weight: 2 } } } });
    const nulls = Object.fromEntries(Object.keys(value).map((setting) => [setting, null]));

    for (const file of [value, other, nulls]) {
      await apply(file);
      const declared = await read();

      const { settings: updated } = await update(value);
      t.match(await apply({}), { action: 'none', notes: [{ code: 'settingsKept' }] });
      t.strictSame(await read(), updated);

      t.match(await apply(file), { notes: [{ code: 'settingsTakenOver' }] });
      t.strictSame(await read(), declared);

      t.equal((await apply({}))?.notes, undefined);
      t.strictSame(await read(), QUEUE_SETTINGS);
    }
  });
}

t.test('each field of a section and each limit of a group is kept by itself', async (t) => {
  const { cluster, apply, update, read } = await open();
  const rateLimit = { max: 1, per: 1000, burst: null };
  await apply({ concurrency: 9, groupLimits: { gone: { concurrency: 9 } } });
  await update({
    perGroup: { rateLimit },
    groupLimits: { toString: { concurrency: 1 }, 'a.b': { concurrency: 2, rateLimit } },
    retention: { failed: '1d' },
  });
  await cluster.restartManager();

  const file = { perGroup: { concurrency: 3 }, groupLimits: { 'a.b': { concurrency: 4 } } };
  const before = await read();
  const plan = await apply(file, { dryRun: 'true' });
  t.match(
    plan?.notes?.map(({ text }) => text),
    [
      /\(perGroup.rateLimit.max: 1, perGroup.rateLimit.per: 1s, groupLimits.toString.concurrency: 1, .*retention.failed: 1d\)/,
      /takes over .*\(groupLimits.a.b.concurrency\)/,
    ],
  );
  t.strictSame(await read(), before, 'a dry run changes nothing');

  await apply(file);
  t.strictSame(await read(), {
    ...QUEUE_SETTINGS,
    perGroup: { concurrency: 3, rateLimit },
    groupLimits: {
      toString: { concurrency: 1, rateLimit: null },
      'a.b': { concurrency: 4, rateLimit },
    },
    retention: { ...QUEUE_SETTINGS.retention, failed: 86_400_000 },
  });

  await apply({ groupLimits: { 'a.b': null } });
  t.strictSame(Object.keys((await read()).groupLimits), ['toString']);
});

t.test('upsert, reset and an update to null leave nothing to keep', async (t) => {
  const { cluster, apply, update, read } = await open();
  const changes = [
    () => cluster.call('upsertQueue', { params, body: { concurrency: 5, weight: 2 } }),
    () => cluster.call('resetQueue', { params }),
    () => update({ concurrency: null }),
  ];
  // A task keeps the queue's entry alive after the reset.
  await cluster.call('submitTask', { body: { run: { type: 'handler', name: 'mail' } } });

  for (const change of changes) {
    await update({ concurrency: 5 });
    await change();
    t.equal((await apply({}))?.notes, undefined);
    t.strictSame(await read(), QUEUE_SETTINGS);
  }
});

t.test('a refusal names the kept setting that the file does not show', async (t) => {
  const { apply, update } = await open();
  await apply({ ordered: true });
  await update({ haltOnFailure: true });
  await t.rejects(apply({}), { message: /would not be ordered.*keeps .*\(haltOnFailure: true\)/ });
});

t.test('before the upgrade is finished, nothing is kept or stored', async (t) => {
  const { cluster, apply, update, read } = await open({ version: VERSION_10 });
  await update({ concurrency: 5 });
  t.equal(cluster.state.queues.byName.get('mail')?.updates, null);
  await apply({});
  t.strictSame(await read(), QUEUE_SETTINGS);

  await cluster.call('finishUpgrade');
  await update({ concurrency: 5 });
  await apply({});
  t.equal((await read()).concurrency, 5);
});
