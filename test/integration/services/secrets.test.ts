// biome-ignore-all lint/suspicious/noTemplateCurlyInString: references of a service
/**
 * Secrets that the cluster stores for an application: which value each task gets, and when.
 *
 * `ServiceCluster` has a real manager and fake workers (w1, w2, ...) in virtual time. `settle`
 * waits until all replicas of a service are available. Each new value of a secret gets the next
 * version number. A version of a service *pins* the values with which it was created.
 * `callerOf(role, queues)` is a caller whose token is limited to those queues.
 */

import { listMissingSecrets } from '../../../src/cluster/queries/services/secrets.ts';
import { withSecrets } from '../../../src/manager/leadership/assignments/secrets.ts';
import { taskId } from '../../../src/model/ids.ts';
import type { Task } from '../../../src/model/task.ts';
import type { Manifest, ServiceDefinition } from '../../../src/protocol/schemas/services.ts';
import t from '../../support/exact-tap.ts';
import {
  callerOf,
  firstIdOf,
  idsOf,
  nodesOf,
  ServiceCluster,
} from '../../support/services/service-cluster.ts';

const API = 'shop.api';
const named = (id: string) => ({ params: { id }, body: {} });
/** The capabilities of a worker without the release mark, which gets no stored secrets. */
const THIRD_PARTY = { programs: true, containers: true, handlers: ['work'] };
const JOB = {
  every: '1d',
  task: { run: { type: 'handler', name: 'work' }, secrets: ['A'] },
} as const;

/**
 * The application `shop`, whose service uses A. The arguments override the service and the file.
 */
const toFile = (api: ServiceDefinition = {}, more: Manifest = {}): Manifest => ({
  name: 'shop',
  secrets: ['A'],
  services: {
    api: {
      command: ['serve'],
      env: { X: '${secrets.A}' },
      update: { minHealthyTime: 200, maxFailures: 0 },
      ...api,
    },
  },
  ...more,
});

/** One worker, and the secret A of `shop` with the value `one`. The value `crash` ends an instance. */
async function open() {
  const cluster = await ServiceCluster.withWorkers(1);
  const set = (value: string, name = 'A') =>
    cluster.call('setSecrets', { body: { application: 'shop', values: { [name]: value } } });
  await set('one');

  const assignments = () => cluster.listAssignments();
  /** The value of A in each running attempt. */
  const values = () => assignments().map(({ secretValues }) => secretValues?.['shop:A']);
  const apply = (body = toFile(), query = {}) => cluster.call('apply', { body, query });
  /** Waits for a change, and then for the service to settle. */
  const settle = async (change: unknown) => {
    await change;
    return cluster.settle(API);
  };

  return {
    cluster,
    set,
    apply,
    assignments,
    values,
    settle,
    restart: () => settle(cluster.call('restartService', named(API))),
    crash: () => settle(cluster.crashInstanceOf(API)),
    secret: async () => (await cluster.call('listSecrets')).secrets[0],
  };
}

t.test('a wrong file is refused before anything changes', async (t) => {
  const { cluster, apply } = await open();
  const command = ['serve', '${secrets.A}'];
  const login = { username: 'u', password: { secret: 'A' } };

  for (const [file, message] of [
    [toFile({}, { secrets: ['A', 'B', 'C'] }), /secrets set shop B.*for C/],
    [toFile({}, { name: 'blog' }), /secrets set blog A/],
    [{ secrets: ['A'] }, /give the file a name/],
    [toFile({ env: { X: '${secrets.OTHER}' } }), /env.X: secret OTHER is not declared/],
    [toFile({ command }), /into a variable/],
    [toFile({ healthCheck: { command } }), /into a variable/],
    [toFile({ beforeRollout: { command } }), /into a variable/],
    [
      toFile(
        {},
        { schedules: { s: { every: '1d', task: { run: { type: 'exec', argv: command } } } } },
      ),
      /into a variable/,
    ],
    [toFile({ labels: { a: '${secrets.A}' } }), /only env and files/],
    [toFile({}, { registries: { 'r.example': login } }), /which no task gets/],
    [toFile({}, { registries: { team: login } }), /expected the host/],
  ] as [Manifest, RegExp][])
    await t.rejects(apply(file), { message });
  t.equal(cluster.state.services.byId.size, 0);
});

t.test(
  "an undeclared secret is read from a worker's file, and its reference stays a text",
  async (t) => {
    const { cluster, apply, settle, assignments } = await open();
    await apply(toFile({ secrets: ['A'] }, { secrets: [] }));
    await cluster.until(API, ({ blocked }) => /worker has no secret A/.test(blocked ?? ''));

    await settle(cluster.joinWith('w1', { secrets: ['A'] }));
    t.match(assignments(), [
      { secrets: ['A'], secretValues: undefined, run: { env: { X: '${secrets.A}' } } },
    ]);

    // New instances now crash, as they would after a wrong change of the worker's file.
    cluster.brokenNodeId = 'w1';
    const { rollout } = await settle(cluster.call('restartService', named(API)));
    t.match(rollout, {
      state: 'rolledBack',
      failure: { reason: /not rolled back: if you have changed A/ },
    });
  },
);

t.test("a rollback that needs a worker's removed file stops nothing, and names it", async (t) => {
  const { cluster } = await open();
  await cluster.joinWith('w1', { secrets: ['F'] });
  await cluster.deploy('web', { secrets: ['F'], update: { maxSurge: 0 } });
  const serving = idsOf(await cluster.deploy('web', { update: { maxSurge: 0 } }));

  // The worker registers again, without the secret F.
  await cluster.join('w1', 'a');
  await cluster.rollback('web');
  await cluster.elapse(6000);
  t.match(await cluster.get('web'), { blocked: /no secret F/ });
  t.same(await cluster.listed('web'), serving);
});

t.test('a version pins its values until the next apply, which keeps its image', async (t) => {
  const { cluster, set, apply, settle, crash, values } = await open();
  const file = toFile({ image: 'api', secrets: ['A'], files: [{ target: '/a', secret: 'A' }] });
  const imageDigest = `sha256:${'1'.repeat(64)}`;
  cluster.digest = imageDigest;
  const { definition } = await settle(apply(file));

  // Setting the same value changes nothing.
  t.match(await set('one'), { changed: [], secrets: [{ version: 1, outdatedServices: [] }] });
  t.match(await apply(toFile(definition)), { changes: [{ action: 'none' }] });

  // A new value reaches neither a replacement nor an additional replica.
  t.match(await set('two'), { changed: ['A'], secrets: [{ version: 2, outdatedServices: [API] }] });
  t.match(await crash(), { version: 1, warnings: [{ code: 'secretOutdated' }] });
  await settle(cluster.scale(API, 2));
  t.same(values(), ['one', 'one']);

  // The next apply rolls the value out. It keeps the image, although the tag has moved.
  cluster.digest = `sha256:${'2'.repeat(64)}`;
  const fields = [{ field: 'secrets.A.version', before: 1, after: 2 }];
  t.match(await apply(file), { changes: [{ replacesInstances: true, fields }] });
  t.match(await cluster.settle(API), {
    warnings: undefined,
    versions: [{ imageDigest }, { imageDigest, changes: fields }],
  });
  t.same(values(), ['two', 'two']);
});

t.test(
  'a migration has the values of its version, and each attempt of a job the newest',
  async (t) => {
    const { cluster, set, apply, values } = await open();
    // The pause holds back the migration and the job until the value has changed.
    await cluster.pauseAsRestored();
    await apply(toFile({}, { services: {}, schedules: { job: JOB } }));
    await apply(toFile({ beforeRollout: { command: ['migrate'] } }, { schedules: { job: JOB } }));
    const { id: taskId } = await cluster.call('triggerSchedule', named('shop.job'));

    for (const value of ['skipped', 'two']) await set(value);
    await cluster.call('resume', { body: {} });
    await cluster.elapse(1000);
    t.same(values().sort(), ['one', 'two']);

    await set('three');
    await cluster.crash(taskId);
    await cluster.elapse(2000);
    t.same(values(), ['one', 'three']);
  },
);

for (const volumes of [[], [{ name: 'data' }]])
  t.test(`a failed rotation restores the old value, with ${volumes.length} volumes`, async (t) => {
    const { cluster, set, apply, settle, restart, crash, values, secret } = await open();
    await settle(apply(toFile({ volumes })));

    for (const value of ['two', 'three', 'crash']) await set(value);
    t.match((await restart()).rollout, {
      state: 'rolledBack',
      failure: {
        reason:
          /revoked.*secrets set.*services restart shop.api.*still works.*secrets revert shop A --to 1/,
      },
    });

    await crash();
    t.same(values(), ['one']);
    // Version 1 is in use, 3 is the previous version, and 4 is the current version.
    t.match(await secret(), { storedVersions: [1, 3, 4] });

    for (const _ of ['request', 'retry'])
      await cluster.call('revertSecret', { ...named('shop:A'), body: { version: 1 } });
    t.match(await secret(), { version: 1, previousVersion: 4, outdatedServices: [] });

    for (const value of ['five', 'six']) await set(value);
    await restart();
    t.match(await secret(), { storedVersions: [5, 6] }, 'a value that nothing uses is deleted');
  });

t.test('a rollback by hand keeps the values that are in use', async (t) => {
  const { cluster, set, apply, settle, restart, assignments } = await open();
  const expectRunning = (release: string) =>
    t.match(assignments(), [{ run: { argv: [release] }, secretValues: { 'shop:A': 'two' } }]);

  // These are versions 1 to 3 of the service, with the value `one`.
  for (const release of ['a', 'b', 'c']) await settle(apply(toFile({ command: [release] })));
  await set('two');
  const serving = idsOf(await restart());

  // This rotation stalls, because its new instance does not become healthy.
  await set('untried');
  cluster.isDependencyDown = true;
  t.match(await cluster.call('restartService', named(API)), { rollout: { secrets: ['A'] } });
  await cluster.elapse(500);
  cluster.isDependencyDown = false;
  t.same(idsOf(await settle(cluster.rollback(API))), serving, 'it can abort a rotation');
  t.same(idsOf(await settle(cluster.rollback(API, { version: 3 }))), serving);
  expectRunning('c');

  for (const release of ['b', 'a']) {
    await settle(cluster.rollback(API));
    expectRunning(release);
  }
});

t.test('only a removal deletes a secret, and not while it is in use', async (t) => {
  const { cluster, apply, settle, secret } = await open();
  const remove = () => cluster.call('removeSecret', named('shop:A'));
  const array = { ...JOB, task: { ...JOB.task, array: { from: 0, to: 1 } } };
  const file = toFile({}, { schedules: { job: array } });
  await settle(apply(file));
  t.match(await apply(file), { changes: [{ action: 'none' }, { action: 'none' }] });

  await t.rejects(remove(), { message: /used by schedule shop.job, service shop.api/ });

  await apply({ name: 'shop' }, { prune: 'true' });
  await cluster.elapse(1000);
  t.match(await secret(), { storedVersions: [1], usedBy: [] });

  await remove();
  t.equal(await secret(), undefined);
});

t.test('removing an application keeps the value that has served', async (t) => {
  const { cluster, set, apply, settle, secret } = await open();
  await settle(apply());
  for (const value of ['wrong', 'wrong again']) await set(value);

  await apply({ name: 'shop' }, { prune: 'true' });
  await cluster.elapse(1000);
  t.match(await secret(), { storedVersions: [1, 2, 3], usedBy: [] });

  await set('other', 'B');
  await settle(apply(toFile({ env: { X: '${secrets.B}' } }, { secrets: ['B'] })));
  t.match(await secret(), { storedVersions: [1, 2, 3] }, 'and so does an unrelated rollout');
});

t.test('a unique key does not let others cancel a run with a secret', async (t) => {
  const { cluster, apply } = await open();
  const { run } = JOB.task;
  const trigger = async (task: { run: typeof run }) => {
    const job = { every: '1d', overlap: 'replace', task } as const;
    await apply({ name: 'shop', secrets: ['A'], schedules: { job } });
    await cluster.call('triggerSchedule', named('shop.job'));
  };

  await trigger(JOB.task);
  const unique = { key: 'schedule:shop.job', onConflict: 'replace' } as const;
  const body = { run, unique, labels: { schedule: 'shop.job' } };
  await t.rejects(cluster.call('submitTask', { body }, callerOf('submit')), {
    code: 'uniqueConflict',
  });

  await t.resolves(trigger(JOB.task), 'its next run replaces it');
  await t.resolves(trigger({ run }), 'also without the secret');
});

t.test('what uses a secret needs execute for the whole application', async (t) => {
  const { cluster, apply } = await open();
  const file = { name: 'shop', secrets: ['A'], schedules: { job: JOB } };
  const registries = { 'r.example': { username: 'u', password: { secret: 'A' } } };
  const denied = { code: 'permissionDenied' };

  for (const body of [file, { ...file, schedules: {}, registries }])
    await t.rejects(cluster.call('apply', { body }, callerOf('submit')), denied);

  await apply(toFile({}, file));
  await cluster.settle(API);
  // The first caller's token covers one service of shop, and the second covers all of shop.
  const [partialCaller, fullCaller] = [
    callerOf('execute', [API, 'work']),
    callerOf('execute', ['shop.*', 'work']),
  ];
  await t.rejects(cluster.call('restartService', named(API), partialCaller), denied);
  for (const caller of [partialCaller, callerOf('submit')])
    await t.rejects(cluster.call('triggerSchedule', named('shop.job'), caller), denied);
  await cluster.call('triggerSchedule', named('shop.job'), fullCaller);

  const audit = { query: { type: 'secret' } };
  t.match(await cluster.call('listSecrets', {}, partialCaller), { secrets: [] });
  t.match(await cluster.call('listAuditEvents', audit, partialCaller), { events: [] });
  t.match(await cluster.call('listAuditEvents', audit, fullCaller), {
    events: [{ id: 'shop:A', version: 1 }],
  });
});

t.test(
  'a login is not pinned, and goes only with images of its registry and application',
  async (t) => {
    const { cluster, set, apply, settle, crash, assignments } = await open();
    const registries = { 'r.example': { username: 'u', password: { secret: 'A' } } };
    const services = { api: { image: 'r.example/api' }, other: { image: 'r.example.org/api' } };
    const logins = () => assignments().flatMap(({ registryLogin }) => registryLogin ?? []);

    await apply({ name: 'blog', services });
    await settle(apply({ name: 'shop', secrets: ['A'], registries, services }));

    t.match(await set('two'), {
      secrets: [{ outdatedServices: [], usedBy: ['registry r.example'] }],
    });

    t.match((await apply({ name: 'shop', services })).changes[0], {
      kind: 'registry',
      action: 'keep',
    });

    await crash();
    t.same(logins(), [{ registry: 'r.example', username: 'u', password: 'two' }]);

    // A worker that takes a node over is sent the assignments of that node again.
    const resendLogins = () =>
      assignments().flatMap(({ registryLogin: _, ...assignment }) => {
        const task = cluster.state.tasks.get(taskId(assignment.taskId)) as Task;
        return withSecrets(assignment, task, cluster.state).registryLogin ?? [];
      });
    t.same(resendLogins(), logins());
    await cluster.joinWith('w1', { capabilities: THIRD_PARTY });
    t.same(resendLogins(), [], "a third party's worker gets none");

    await apply({ name: 'shop', services }, { prune: 'true' });
    await cluster.call('removeSecret', named('shop:A'));
  },
);

t.test("a third party's worker gets no work that needs a stored secret", async (t) => {
  const { cluster, apply, settle } = await open();
  await cluster.joinWith('old', { capabilities: THIRD_PARTY, secrets: ['A'] });
  t.same(nodesOf(await settle(apply(toFile({ replicas: 2 })))), ['w1', 'w1']);
});

for (const [need, task] of [
  ['secrets', JOB.task],
  ['containers', { run: { type: 'container', image: 'r.example/job' } }],
] as const)
  t.test(
    `explain says that a third party's worker lacks the ${need} of applications`,
    async (t) => {
      const { cluster, apply } = await open();
      await apply(toFile({ replicas: 0 }, { schedules: { job: { ...JOB, task } } }));
      await cluster.joinWith('w1', { capabilities: THIRD_PARTY, secrets: ['A'] });

      const { id } = await cluster.call('triggerSchedule', named('shop.job'));
      await cluster.elapse(200);

      t.match((await cluster.call('explainTask', { params: { id } })).nodes, [
        {
          reasons: [
            { code: 'thirdPartyWorker', detail: new RegExp(`the ${need} of an application`) },
          ],
        },
      ]);
    },
  );

for (const singleNode of [false, true])
  t.test(`work waits for a lost secret until it is set (singleNode: ${singleNode})`, async (t) => {
    const { cluster, set, apply, settle, values } = await open();
    await set('two');
    const before = await settle(apply(toFile({}, { singleNode, schedules: { job: JOB } })));

    // The API refuses to remove a secret that is in use, so remove it from the state directly.
    for (const { replica } of cluster.sim.managers) replica.state.secrets.remove('shop:A');
    t.same(listMissingSecrets(cluster.state), ['shop:A']);

    await cluster.crash(firstIdOf(before));
    const { id: taskId } = await cluster.call('triggerSchedule', named('shop.job'));
    await cluster.elapse(3000);
    t.same(values(), []);
    t.match(await cluster.get(API), { blocked: /quorate secrets set shop A/ });
    t.match(
      JSON.stringify(await cluster.call('explainTask', named(taskId))),
      /It waits, because secret A/,
    );

    t.match(await settle(set('again')), { version: 1, warnings: undefined });
    t.same(values(), ['again', 'again']);
  });
