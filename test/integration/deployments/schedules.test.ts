/** A deployment holds back a schedule whose handler it changes. */

import type { Manifest } from '../../../src/protocol/schemas/services.ts';
import { MIGRATES, runs, Shop } from '../../support/deployments/shop.ts';
import t from '../../support/exact-tap.ts';

const handler = (name: string, input = 1) => ({ run: { type: 'handler' as const, name, input } });
const PROGRAM = { run: { type: 'exec' as const, argv: ['report'] } };
const flow = (...names: string[]) => ({
  tasks: names.map((id) => ({ id, ...handler(id) })),
});

type Schedule = NonNullable<Manifest['schedules']>[string];
const every2s = (what: Partial<Schedule>): Pick<Manifest, 'schedules'> => ({
  schedules: { report: { every: '2s', overlap: 'allow', ...what } },
});
const OLD = { task: handler('report') };
const RENAMED = { task: handler('sendReport') };

const first = (what: Partial<Schedule> = OLD) => ({
  services: { web: runs('v1') },
  ...every2s(what),
});
const second = (what: Partial<Schedule> = RENAMED) => ({
  services: { web: runs('v2', MIGRATES) },
  ...every2s(what),
});

/** How many runs the schedule submits in the next five seconds. */
async function countRuns(shop: Shop): Promise<number> {
  const { submitted } = shop.report;
  await shop.cluster.elapse(5000);
  return shop.report.submitted - submitted;
}

async function listNotes(shop: Shop, file: Manifest, query = {}): Promise<string[]> {
  const { changes } = await shop.apply(file, query);
  return changes.flatMap(({ id, notes = [] }) => notes.map(({ code }) => `${id} ${code}`));
}

for (const [change, before, after, isHeld] of [
  ['gets another handler', OLD, RENAMED, true],
  ['gets a program instead of its handler', OLD, { task: PROGRAM }, true],
  [
    'loses a handler of its workflow',
    { workflow: flow('a', 'b') },
    { workflow: flow('a', 'c') },
    true,
  ],
  ['adds a handler to its workflow', { workflow: flow('a') }, { workflow: flow('a', 'b') }, false],
  ['gets another input', OLD, { task: handler('report', 2) }, false],
  ['gets a handler instead of its program', { task: PROGRAM }, OLD, false],
] satisfies [string, Partial<Schedule>, Partial<Schedule>, boolean][])
  t.test(`3: a schedule that ${change} ${isHeld ? 'waits' : 'keeps running'}`, async (t) => {
    const shop = await Shop.open(first(before));
    t.same(await listNotes(shop, second(after)), isHeld ? ['shop.report schedulePaused'] : []);
    t.equal((await countRuns(shop)) === 0, isHeld);

    await shop.cluster.succeed(await shop.untilMigrating('web'));
    await shop.until('succeeded');
    t.ok((await countRuns(shop)) > 0);
  });

t.test('3: catchUp decides about the missed runs, which get the new handler', async (t) => {
  for (const catchUp of ['all', 'latest'] as const) {
    const shop = await Shop.open(first({ ...OLD, catchUp }));
    await shop.apply(second({ ...RENAMED, catchUp }));
    await shop.cluster.elapse(10_000);
    await shop.cluster.succeed(await shop.untilMigrating('web'));
    await shop.until('succeeded');
    await shop.cluster.elapse(200);

    const { submitted, missedRuns } = shop.report;
    t.equal(submitted >= 5, catchUp === 'all');
    t.equal(missedRuns >= 4, catchUp === 'latest');
    for (const { run } of shop.cluster.state.schedules.runs.get('shop.report') ?? [])
      t.match(run, { name: 'sendReport' });
  }
});

for (const [event, end] of Object.entries({
  'a failure': async (shop: Shop) => shop.cluster.crash(await shop.untilMigrating('web')),
  'a rollback': (shop: Shop) => shop.rollback(),
  'a file with the old handler': (shop: Shop) => shop.apply(second(OLD)),
  'a file with only the schedule': (shop: Shop) => shop.apply(every2s(RENAMED)),
}))
  t.test(`3: the schedule continues after ${event}`, async (t) => {
    const shop = await Shop.open(first());
    await shop.apply(second());
    await end(shop);
    t.ok((await countRuns(shop)) > 0);
  });

t.test('3, 13: a failed first deployment of services does not hold the schedule', async (t) => {
  const shop = await Shop.open(every2s(OLD));
  await shop.apply({ services: { web: runs('crash') }, ...every2s(RENAMED) });
  await shop.until('failed');
  t.ok((await countRuns(shop)) > 0);
});

t.test('3, 24: a rollback holds the schedule too, even across a restart', async (t) => {
  const shop = await Shop.open(first(), { ...first(RENAMED), services: { web: runs('v2') } });
  shop.cluster.isDependencyDown = true;
  await shop.rollback();
  await shop.cluster.restartManager();
  await shop.cluster.joinWith('w1', {});
  t.equal(await countRuns(shop), 0);
});

t.test('3: the note appears only if the schedule will have to wait', async (t) => {
  const shop = await Shop.open(first());
  const dryRun = { dryRun: 'true' };
  t.same(await listNotes(shop, first(RENAMED), dryRun), [], 'no service changes');
  t.same(await listNotes(shop, second(), dryRun), ['shop.report schedulePaused']);

  await shop.apply(second());
  t.same(await listNotes(shop, second()), ['shop.report schedulePaused'], 'the file is repeated');
  t.same(await listNotes(shop, every2s(RENAMED)), [], 'the schedule is stored at once');
});
