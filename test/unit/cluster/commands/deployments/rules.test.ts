/**
 * The rules of src/model/deployment.ts, in the order of their numbers. Each title begins
 * with that number. The files integration/deployments/edges-*.test.ts have the rare cases.
 */

import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { getQueueSettings } from '../../../../../src/cluster/state/queues/table.ts';
import { scheduleId } from '../../../../../src/model/ids.ts';
import {
  allAt,
  DATA,
  MIGRATES,
  PRUNE,
  release,
  runs,
  scheduled,
} from '../../../../support/deployments/shop.ts';
import {
  countsCrash,
  EXCLUSIVE,
  NO_SURGE,
  openInRollback,
  openStuck,
  openWithBrokenMail,
  PORT,
  STUCK,
  WITH_KEY,
} from '../../../../support/deployments/situations.ts';
import { database, file, StateShop } from '../../../../support/deployments/state-shop.ts';
import t from '../../../../support/exact-tap.ts';
import { packageRoot } from '../../../../support/package-root.ts';

const secrets = ['KEY'];

const HOUR = 3_600_000;

t.test('1: no service starts before all migrations have succeeded', async (t) => {
  const shop = await StateShop.open(file({ a: runs('v1'), b: runs('v1'), c: runs('v1') }));
  await shop.begin(file({ a: runs('v2', MIGRATES), b: runs('v2', MIGRATES), c: runs('v2') }));
  shop.endMigration('a');
  t.same(shop.running(), { a: 'v1', b: 'v1', c: 'v1' });

  shop.endMigration('b');
  shop.untilState('succeeded');
  t.same(shop.running(), { a: 'v2', b: 'v2', c: 'v2' });
});

t.test('2: a service that a migration needs starts before that migration', async (t) => {
  const shop = await StateShop.open(file({ db: runs('v1'), web: runs('v1'), mail: runs('v1') }));
  const web = runs('v2', { ...MIGRATES, dependsOn: ['db'] });
  await shop.begin(file({ db: runs('v2'), web, mail: runs('v2') }));
  t.same(shop.running(), { db: 'v2', web: 'v1', mail: 'v1' });
  t.ok(shop.findMigration('web'));
});

t.test(
  '3: a schedule changes when the deployment has succeeded, and runs until then',
  async (t) => {
    const shop = await StateShop.open(release('v1'));
    const schedules = { report: scheduled('v2'), digest: scheduled('v2') };
    await shop.begin({ ...release('v2', { web: runs('slow') }), schedules });
    t.same(shop.running(), { web: 'slow v1', worker: 'v2', report: 'v1' });
    t.notOk(shop.schedule().isPruned);
    t.same(shop.changes, [
      'update service web',
      'update service worker',
      'update schedule report',
      'create schedule digest',
    ]);

    shop.finishWeb();
    t.same(shop.running(), { web: 'slow', worker: 'v2', report: 'v2', digest: 'v2' });
    t.equal(shop.schedule('digest').paused, false);
  },
);

t.test('4: a queue changes at once, and stays changed after a failure', async (t) => {
  const shop = await StateShop.open(release('v1'));
  const concurrency = () => getQueueSettings(shop.state.queues, 'mail').concurrency;
  await shop.store({ ...release('crash'), queues: { mail: { concurrency: 3 } } });
  t.equal(concurrency(), 3);

  shop.untilState('failed');
  t.equal(concurrency(), 3);
});

t.test('5: a pruned schedule is held back, and is removed only after a success', async (t) => {
  const shop = await StateShop.open(release('v1'));
  await shop.begin(file({ web: runs('slow'), worker: runs('v1') }), PRUNE);
  t.equal(shop.schedule().isPruned, true);
  t.same(shop.changes, ['update service web', 'remove schedule report']);

  shop.crashWeb();
  t.equal(shop.schedule().isPruned, false);

  await shop.deploy(file({ web: runs('v2'), worker: runs('v1') }), PRUNE);
  t.same(shop.running(), { web: 'v2', worker: 'v1' });
});

t.test('6: a pruned service runs until the deployment has succeeded', async (t) => {
  const shop = await StateShop.open(file({ web: runs('v1'), worker: runs('v1') }));
  await shop.begin(file({ web: runs('slow') }), PRUNE);
  shop.run(6);
  t.same(shop.running(), { web: 'slow v1', worker: 'v1' });
  t.same(shop.changes, ['update service web', 'remove service worker']);

  shop.finishWeb();
  t.same(shop.running(), { web: 'slow' });
});

for (const [reason, fields] of Object.entries({
  'is exclusive': EXCLUSIVE,
  'has its port': PORT,
  'has its volume': DATA,
  'may have its undeclared port': NO_SURGE,
})) {
  t.test(`7: a pruned service that ${reason} stops after the migration`, async (t) => {
    const shop = await StateShop.open();
    shop.createVolume('shop.data');
    const isDatabase = fields === DATA;
    await shop.deploy(file({ web: runs('v1'), old: runs('v1', fields) }), { adopt: 'true' });

    const next = runs(isDatabase ? 'v1' : 'slow', fields === EXCLUSIVE ? {} : fields);
    await shop.store(file({ web: runs('slow', MIGRATES), next }), PRUNE);
    shop.run(6);
    t.same(shop.running(), { web: 'v1', old: 'v1', next: '' });

    shop.endMigration('web');
    t.same(shop.running(), { web: 'slow v1', next: isDatabase ? 'v1' : 'slow' });

    shop.crashWeb();
    t.same(shop.running(), { web: 'v1', old: 'v1' });
  });
}

t.test('8: a file that changes no service or schedule is no deployment', async (t) => {
  const shop = await StateShop.open(release('v1'));
  const { deployment } = await shop.store({
    ...release('v1'),
    queues: { mail: { concurrency: 3 } },
  });
  t.equal(deployment, undefined);
  t.same(shop.states, ['succeeded']);
});

t.test('9: after one failure, a complete rollout goes back too, with its settings', async (t) => {
  const shop = await StateShop.open(release('v1'));
  await shop.begin(release('v2', { web: runs('slow'), worker: runs('v2', { replicas: 2 }) }));
  t.equal(shop.service('shop.worker').rollout.state, 'complete');

  shop.crash('v2@n1:starting', 'shop.web');
  t.match(shop.latest, { state: 'rollingBack', finishedAt: null });
  t.match(shop.service('shop.worker').rollout, {
    state: 'rollingBack',
    failure: { reason: /no successful rollout of shop.web, so all of deployment 2/ },
  });

  shop.untilState('failed');
  t.same(shop.running(), allAt('v1'));
  t.equal(shop.service('shop.worker').version, 1);
  t.match(shop.latest, {
    finishedAt: shop.nowMs,
    failure: { serviceId: 'shop.web', cause: 'rolloutFailed', output: '' },
  });
});

t.test('9: a crash after a complete rollout fails the deployment', async (t) => {
  const shop = await StateShop.open(release('v1'));
  t.equal(await countsCrash(shop, {}), true);
  shop.untilState('failed');
  t.same(shop.running(), allAt('v1'));

  const added = await StateShop.open(file({ web: runs('v1') }));
  t.equal(await countsCrash(added, {}), true, 'the service is new');
});

t.test('10: a database whose new code has run does not go back', async (t) => {
  const shop = await StateShop.open(file({ web: runs('v1'), db: database('v1') }));
  await shop.begin(file({ web: runs('slow'), db: database('v2') }));
  shop.crashWeb();
  t.same(shop.running(), { web: 'v1', db: 'v2' });
  t.same(shop.kept, { db: 'singleWriter' });
});

t.test('10: a pruned database does not return to data that other code has opened', async (t) => {
  const shop = await StateShop.open(file({ web: runs('v1'), old: database('v1') }));
  await shop.begin(file({ web: runs('slow'), next: database('v2') }), PRUNE);
  shop.crashWeb();
  t.same(shop.running(), { web: 'v1', next: 'v2' });
  t.same(shop.kept, { next: 'singleWriter', old: 'dataTakenOver' });
});

t.test('11: only the service that has failed returns to the old value of a secret', async (t) => {
  const withKey = (program: string) => ({
    ...file({
      web: runs(program, WITH_KEY),
      worker: runs(program.replace('slow', 'v2'), WITH_KEY),
    }),
    ...WITH_KEY,
  });
  const shop = await StateShop.open();
  shop.setSecret('old');
  await shop.deploy(withKey('v1'));
  shop.setSecret('new');
  await shop.begin(withKey('slow'));
  shop.crashWeb();
  t.same(shop.running(), { web: 'v1', worker: 'v1' });
  t.same([shop.secrets('web'), shop.secrets('worker')], [['old'], ['new']]);
});

t.test('12: a new service is removed, and the deployment keeps its output', async (t) => {
  const shop = await StateShop.open(release('v1'));
  await shop.fail(release('v1', { mail: runs('crash'), cache: runs('v1') }));
  t.same(shop.running(), allAt('v1'));
  t.same(shop.changes, ['create service mail', 'create service cache']);
  t.equal(shop.latest.failure?.output, 'boom');
});

t.test('12: a new database stays if it may have run', async (t) => {
  for (const image of ['v1', 'slow']) {
    const shop = await StateShop.open(file({ web: runs('v1') }));
    await shop.begin(file({ web: runs('slow'), db: database(image) }));
    shop.crashWeb();
    t.same(shop.running(), { web: 'v1', db: image });
    t.same(shop.kept, { db: 'singleWriter' });
  }

  const shop = await StateShop.open(file({ web: runs('v1') }));
  await shop.begin(file({ web: runs('slow'), db: { ...database('v1'), dependsOn: ['web'] } }));
  shop.crashWeb();
  t.same(shop.running(), { web: 'v1' }, 'this database has never started');
});

t.test('13: a failed first deployment keeps its services, and can still succeed', async (t) => {
  const shop = await StateShop.open();
  shop.brokenNodeId = 'n1';
  await shop.fail(release('v1'));
  t.same(shop.running(), { web: '', worker: '' });
  t.same(shop.kept, { web: 'noEarlierVersion', worker: 'noEarlierVersion' });

  shop.brokenNodeId = '';
  shop.untilState('succeeded');
  t.same(shop.running(), allAt('v1'));
  t.same([shop.kept, shop.latest.failure, shop.history.steps], [{}, null, []]);
});

t.test('14: a service that was already broken neither delays nor fails a deployment', async (t) => {
  for (const mail of [runs('crash'), runs('slow')]) {
    const shop = await openWithBrokenMail(mail);
    await shop.deploy(release('v2', { mail }));
    t.match(shop.running(), allAt('v2'));
  }

  const shop = await openWithBrokenMail();
  await shop.deploy({
    ...release('v1', { mail: runs('crash') }),
    schedules: { report: scheduled('v2') },
  });
  t.same(shop.changes, ['update schedule report']);
});

t.test(
  '15: if the old version keeps crashing, the deployment ends, and the new one serves',
  async (t) => {
    const shop = await StateShop.open(release('v1'));
    await shop.begin(release('v2', { web: runs('slow') }));
    shop.brokenNodeId = 'n1';
    shop.crash('v2@n1:starting', 'shop.web');
    t.equal(shop.latest.state, 'rollingBack', 'one crash may be bad luck');

    shop.run(1);
    t.equal(shop.latest.state, 'failed');
    t.equal(shop.running()['worker'], 'v2');

    shop.brokenNodeId = '';
    shop.until(() => shop.running()['worker'] === 'v1');
  },
);

t.test('16: the same file joins the deployment in progress', async (t) => {
  const shop = await openStuck();
  t.match(await shop.store(STUCK), { deployment: 2 });
  t.same(shop.states, ['succeeded', 'progressing']);
});

for (const [name, later, query] of [
  ['a setting', release('v2', { web: runs('slow', { spreadBy: 'zone' }) }), {}],
  ['the task of a schedule', { ...STUCK, schedules: { report: scheduled('v3') } }, {}],
  ['the name of a schedule', { ...STUCK, schedules: { digest: scheduled('v2') } }, {}],
  ['a removal', { ...STUCK, services: { web: runs('slow') } }, PRUNE],
] as const) {
  t.test(`17: a file that differs in ${name} supersedes the deployment`, async (t) => {
    const shop = await openStuck();
    await shop.store(later, query);
    t.same(shop.states, ['succeeded', 'superseded', 'progressing']);
  });
}

t.test('17: after a failure, the services return to what ran before both files', async (t) => {
  const shop = await openStuck();
  await shop.store(file({ web: runs('crash') }));
  t.same(shop.changes, ['update service web', 'update service worker']);
  t.match(shop.latest.changes, [{ version: 3 }, { fields: ['command'] }]);

  shop.untilState('failed');
  t.same(shop.running(), allAt('v1'));
});

t.test('17: after a failed fix, the services go to the target of the rollback', async (t) => {
  const shop = await openInRollback();
  await shop.store(file({ web: runs('crash') }));
  shop.untilState('rollingBack');
  t.same([shop.service('shop.web').version, shop.service('shop.worker').version], [1, 1]);

  shop.untilState('succeeded');
  t.same(shop.running(), allAt('v1'));
  t.same(shop.states, ['succeeded', 'succeeded', 'superseded', 'failed', 'succeeded']);
  t.match(shop.latest, { rollbackTo: 1, requestId: null });
  await t.rejects(shop.beginRollback(), {
    message: /deployment 4 has failed.*no earlier deployment/,
  });
});

t.test('18: a later file does not wait for a service that it lacks', async (t) => {
  const shop = await openStuck();
  await shop.deploy(file({ worker: runs('v3') }));
  t.same(shop.running(), { web: 'slow v1', worker: 'v3', report: 'v1' });
});

t.test('19: a file with only schedules takes effect at once, and is not overwritten', async (t) => {
  const shop = await StateShop.open({
    ...release('v1'),
    schedules: { report: scheduled('v1'), digest: scheduled('v1'), stale: scheduled('v1') },
  });
  await shop.begin(
    { ...STUCK, schedules: { report: scheduled('v2'), added: scheduled('v2') } },
    PRUNE,
  );
  const result = await shop.store({
    schedules: { report: scheduled('v3'), digest: scheduled('v3') },
  });
  t.equal(result.deployment, undefined);
  t.match(shop.running(), { report: 'v3', digest: 'v3' });
  t.same(shop.states, ['succeeded', 'progressing']);

  shop.finishWeb();
  t.same(shop.running(), { web: 'slow', worker: 'v2', report: 'v3', digest: 'v3', added: 'v2' });
});

t.test('20: the replicas that a user has set stay after a failure', async (t) => {
  const shop = await openStuck();
  shop.scale(3, 'shop.worker');
  t.equal(shop.latest.state, 'progressing');
  shop.crashWeb();
  t.same(shop.running(), { ...allAt('v1'), worker: 'v1 v1 v1' });
});

t.test('21: the removal of one service takes the others back', async (t) => {
  const shop = await openStuck();
  shop.remove('web');
  shop.untilState('failed');
  t.same(shop.running(), { worker: 'v1', report: 'v1' });
  t.match(shop.latest.failure, { serviceId: 'shop.web', cause: 'serviceRemoved' });
  t.same(shop.kept, { web: 'changedByUser' });
});

t.test('22: a secret and a volume of the old version stay until the end', async (t) => {
  const secrets = ['KEY'];
  const volumes = [{ name: 'data', shared: true }];
  const shop = await StateShop.open();
  shop.setSecret('value');
  shop.createVolume('shop.data');
  const worker = runs('v1', { secrets, volumes });
  await shop.deploy({ ...release('v1', { worker }), secrets }, { adopt: 'true' });
  const tryToDelete = () => [
    shop.propose({ type: 'removeSecret', id: 'shop:KEY' }).code,
    shop.propose({ type: 'deleteVolume', id: 'shop.data' }).code,
  ];

  await shop.begin(STUCK);
  t.same(tryToDelete(), ['secretConflict', 'volumeConflict']);
  shop.finishWeb();
  t.same(tryToDelete(), ['ok', 'ok']);
});

t.test('22: the secret of a schedule that waits for the deployment stays', async (t) => {
  const secrets = ['KEY'];
  const { task, ...trigger } = scheduled('v2');
  const shop = await StateShop.open(release('v1'));
  shop.setSecret('value');
  await shop.begin({
    ...STUCK,
    secrets,
    schedules: { report: { ...trigger, task: { ...task, secrets } } },
  });
  t.equal(shop.propose({ type: 'removeSecret', id: 'shop:KEY' }).code, 'secretConflict');
});

t.test('23: removing the application removes everything at once', async (t) => {
  const shop = await openStuck();
  shop.holdsStops = true;
  shop.remove('worker');
  await shop.store({}, PRUNE);
  t.equal(shop.state.deployments.byApplication.has('shop'), false);

  shop.releaseStops();
  t.same(shop.running(), {});
  t.equal(shop.state.deployments.bytes, 0);
});

t.test('24: each rollback goes back one deployment, without a migration', async (t) => {
  const shop = await StateShop.open();
  await shop.begin(release('v1', { web: runs('v1', MIGRATES) }));
  shop.endMigration('web');
  shop.untilState('succeeded');
  await shop.deploy(release('v2'));
  await shop.deploy(release('v3'));

  await shop.rollBack();
  t.same(shop.running(), allAt('v2'));
  await shop.rollBack();
  t.same(shop.running(), allAt('v1'));
  await t.rejects(shop.beginRollback(), { message: /no earlier successful deployment/ });
  await t.rejects(shop.beginRollback({ to: 3 }), { message: /no earlier successful deployment/ });
});

t.test('25: the values of secrets, a scale and a pause stay', async (t) => {
  const withKey = (program: string) => ({
    ...release(program, { web: runs(program, { secrets }) }),
    secrets,
  });
  const shop = await StateShop.open();
  shop.setSecret('old');
  await shop.deploy(withKey('v1'));
  shop.setSecret('serving');
  await shop.deploy(withKey('v2'));
  shop.setSecret('unused');
  shop.scale(2, 'shop.worker');
  shop.accept({ type: 'pauseSchedule', id: scheduleId('shop.report') });

  await shop.rollBack();
  t.same(shop.running(), { ...allAt('v1'), worker: 'v1 v1' });
  t.same(shop.secrets('web'), ['serving']);
  t.equal(shop.schedule().paused, true);
});

t.test('26: a database that has changed is left alone, and the result names it', async (t) => {
  const at = (program: string) => file({ web: runs(program), db: database(program) });
  const shop = await StateShop.open(at('v1'), at('v2'));
  await shop.rollBack();
  t.same(shop.running(), { web: 'v1', db: 'v2' });
  t.same(shop.changes, ['update service web', 'update service db']);
  t.same(shop.kept, { db: 'singleWriter' });
});

t.test('27: a rollback supersedes a deployment, and returns to the last success', async (t) => {
  const shop = await StateShop.open(release('v0'), release('v1'));
  await shop.begin(release('v2', { web: runs('slow'), mail: runs('v2') }));
  await shop.beginRollback();
  shop.settle();
  t.equal('mail' in shop.running(), false, 'what the deployment has added goes at once');

  shop.untilState('succeeded');
  t.same(shop.running(), allAt('v1'));
  t.same(shop.states, ['succeeded', 'succeeded', 'superseded', 'succeeded']);
});

t.test('28: after a failed apply, a rollback needs a target', async (t) => {
  const shop = await StateShop.open(release('v1'), release('v2'));
  await shop.fail(release('crash'));
  await t.rejects(shop.beginRollback(), { message: /already taken back.*shop --to 1$/ });
  t.same(shop.running(), allAt('v2'));

  await shop.rollBack({ to: 1 });
  t.same(shop.running(), allAt('v1'));
});

t.test('29: a rollback to a deleted secret is refused', async (t) => {
  const { task, ...trigger } = scheduled('v1');
  for (const first of [
    release('v1', { web: runs('v1', { secrets }) }),
    { ...release('v1'), schedules: { report: { ...trigger, task: { ...task, secrets } } } },
  ]) {
    const shop = await StateShop.open();
    shop.setSecret('value');
    await shop.deploy({ ...first, secrets });
    await shop.deploy(release('v2'));
    shop.accept({ type: 'removeSecret', id: 'shop:KEY' });
    await t.rejects(shop.beginRollback(), { message: /quorate secrets set shop KEY/ });
    t.equal(shop.latest.number, 2);
  }
});

t.test(
  '29: a rollback to a deleted volume is refused, unless the service has no replicas',
  async (t) => {
    const shop = await StateShop.open();
    shop.createVolume('shop.data');
    const web = runs('v1', { volumes: [{ name: 'data', shared: true }] });
    await shop.deploy(release('v1', { web }), { adopt: 'true' });
    await shop.deploy(release('v2'));
    shop.accept({ type: 'deleteVolume', id: 'shop.data' });
    await t.rejects(shop.beginRollback(), { message: /quorate volumes create shop.data NODE/ });
    t.equal(shop.latest.number, 2);

    shop.scale(0, 'shop.web');
    await shop.rollBack();
    t.equal(shop.running()['worker'], 'v1');
  },
);

t.test('30: a failed rollback is taken back, and can be tried again', async (t) => {
  const shop = await StateShop.open(release('v1'), release('v2', { mail: runs('v2') }));
  shop.holdsStarts = true;
  await shop.beginRollback();
  shop.settle();
  shop.setHealth('v1@n1:starting', 'healthy', 'shop.worker');
  shop.run(2);
  shop.holdsStarts = false;
  shop.crash('v1@n1:starting', 'shop.web');
  shop.untilState('failed');
  t.same(shop.running(), { ...allAt('v2'), mail: 'v2' });

  await shop.rollBack();
  t.same(shop.running(), allAt('v1'));
});

t.test('31: a single run is restored only if its time is still ahead', async (t) => {
  for (const [leftMs, isRestored] of [
    [1, true],
    [0, false],
  ] as const) {
    const shop = await StateShop.open();
    const at = shop.nowMs + HOUR;
    await shop.deploy({ schedules: { report: scheduled('v1', { at }) } });
    await shop.deploy({ schedules: { report: scheduled('v2') } });
    shop.elapse(HOUR - leftMs);
    await shop.rollBack();
    t.same(shop.running(), { report: isRestored ? 'v1' : 'v2' });
    t.same(shop.kept, isRestored ? {} : { report: 'timePassed' });
  }
});

t.test('32: in a file without a name, each service succeeds or fails on its own', async (t) => {
  const shop = await StateShop.open();
  await shop.apply(release('v1'));
  shop.run(2);
  await shop.apply(release('v2', { web: runs('crash') }));
  t.equal(shop.state.schedules.get(scheduleId('report'))?.revision, shop.state.revision);

  shop.run(3);
  t.same(shop.running(), { ...allAt('v2'), web: 'v1' });
  t.equal(shop.state.deployments.byApplication.size, 0);
});

t.test('33: a rollout from before the first deployment ends on its own', async (t) => {
  const shop = await StateShop.open();
  shop.recordsDeployments = false;
  await shop.begin(release('v1'));
  await shop.begin(STUCK);
  shop.recordsDeployments = true;
  shop.crash('v2@n1:starting', 'shop.web');
  shop.run(2);
  t.same(shop.running(), { ...allAt('v2'), web: 'v1' });
  await t.rejects(shop.beginRollback(), { message: /no recorded deployment/ });

  await shop.deploy(release('v3'));
  await shop.rollBack();
  t.same(shop.running(), { ...allAt('v2'), web: 'v1' });
});

t.test('each rule has a test in this file', async (t) => {
  const read = (path: string) => readFileSync(join(packageRoot(), path), 'utf8');
  // A principle has several numbers, as in `[3, 6]`.
  const listNumbers = (text: string, pattern: RegExp) =>
    new Set(
      [...text.matchAll(pattern)]
        .flatMap(([, numbers = '']) => numbers.split(', ').map(Number))
        .sort((a, b) => a - b),
    );
  t.same(
    [
      ...listNumbers(
        read('test/unit/cluster/commands/deployments/rules.test.ts'),
        /t\.test\(\s*['`](\d+): /g,
      ),
    ],
    [...listNumbers(read('src/model/deployment.ts'), /^ \* \[(\d[\d, ]*)\] /gm)],
  );
});
