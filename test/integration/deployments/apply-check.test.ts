/** `apply` finds what the state machine would reject before it changes anything. */

import { stateBytes } from '../../../src/cluster/state/usage.ts';
import { MAX_QUEUES } from '../../../src/model/queue.ts';
import { MAX_SERVICES } from '../../../src/model/service.ts';
import type { FieldPath, QuorateError } from '../../../src/protocol/errors.ts';
import t from '../../support/exact-tap.ts';
import { ServiceCluster } from '../../support/services/service-cluster.ts';

const run = { type: 'exec', argv: ['true'] };
const service = { command: ['serve'], replicas: 0 };
const workflow = {
  tasks: [
    { id: 'build', run },
    { id: 'b', run, dependsOn: ['build', 'biuld'] },
  ],
};

/** An object with `count` numbered keys, all of which have the same value. */
const many = (prefix: string, count: number, value: object) =>
  Object.fromEntries(Array.from({ length: count }, (_, index) => [prefix + index, value]));

/** The error with which a call is rejected, or null if the call succeeds. */
const errorOf = (call: unknown) =>
  (call as Promise<unknown>).then(
    () => null,
    (error: QuorateError) => error,
  );

/** Expects the same error from a dry run and a real one, and that neither proposes anything. */
async function expectRejected(
  cluster: ServiceCluster,
  body: object,
  code: string,
  path: FieldPath,
) {
  const count = ({ queues, services, schedules } = cluster.state) =>
    queues.byName.size + services.byId.size + [...schedules.values()].length;
  const before = count();

  for (const dryRun of [true, false]) {
    const query = dryRun ? { dryRun: 'true' } : {};
    const error = await errorOf(cluster.call('apply', { body, query }));
    t.strictSame([error?.code, error?.path, count()], [code, path, before], `${path} ${dryRun}`);
  }
}

t.test('a schedule that depends on an unknown task is rejected', async (t) => {
  const cluster = await ServiceCluster.withWorkers(0);
  const others = { queues: { half: { concurrency: 1 } }, services: { half: service } };

  for (const [what, path] of [
    [{ workflow }, ['workflow', 'tasks', 1, 'dependsOn', 1]],
    [{ workflow: { tasks: [{ id: 'a', run }], dependsOn: ['a'] } }, ['workflow', 'dependsOn', 0]],
    [{ task: { run, dependsOn: ['x'] } }, ['task', 'dependsOn', 0]],
  ] as const) {
    const schedule = { every: '1h', ...what };
    const body = { ...others, schedules: { n: schedule } };
    await expectRejected(cluster, body, 'dependencyNotFound', ['schedules', 'n', ...path]);

    const error = await errorOf(cluster.call('upsertSchedule', { body: { id: 'n', ...schedule } }));
    t.strictSame(error?.path, path);
    // Only the misspelt `biuld` of the first case resembles a known task.
    const suggestion = /did you mean (.*)\?$/.exec(error?.reason ?? '')?.[1];
    t.equal(suggestion, path[1] === 'tasks' ? 'build' : undefined);
  }

  const error = await errorOf(cluster.call('submitWorkflow', { body: workflow }));
  t.match(error?.reason, /; did you mean build\?$/);
});

t.test('a rejection names its field', async () => {
  const cluster = await ServiceCluster.withWorkers(0);
  await cluster.apply('a', service);
  const moved = { services: { a: { ...service, queue: 'b' } } };
  await expectRejected(cluster, moved, 'serviceConflict', ['services', 'a', 'queue']);

  await cluster.call('submitWorkflow', {
    body: {
      tasks: [
        { id: 'a', run },
        { id: 'b', run, queue: 'q', group: 'g', dependsOn: ['a'] },
      ],
    },
  });
  const ordered = { queues: { q: { ordered: true } } };
  await expectRejected(cluster, ordered, 'orderConflict', ['queues', 'q', 'ordered']);
});

t.test('the parts of a file count together towards the number of queues and services', async () => {
  const cluster = await ServiceCluster.withWorkers(0);
  const queue = { concurrency: 1 };
  // Leave room for one more queue. This takes several files.
  for (let left = MAX_QUEUES - 1; left > 0; left -= MAX_SERVICES)
    await cluster.call('apply', {
      body: { queues: many(`q${left}-`, Math.min(left, MAX_SERVICES), queue) },
    });
  await expectRejected(cluster, { queues: many('x', 2, queue) }, 'tooManyQueues', ['queues', 'x1']);

  await cluster.apply('a', service);
  const services = many('s', MAX_SERVICES, service);
  await expectRejected(cluster, { services }, 'serviceConflict', [
    'services',
    `s${MAX_SERVICES - 1}`,
  ]);
});

t.test('at any size limit, a file is applied whole or not at all', async (t) => {
  const cluster = await ServiceCluster.withWorkers(0);
  const sections = {
    queues: { concurrency: 1 },
    services: service,
    schedules: { every: '1h', task: { run } },
  };

  for (const [section, value] of Object.entries(sections)) {
    // Raise the limit in steps of 3 %, until the six entries fit. No rejection may store anything.
    const outcomes = new Set<string>();
    for (
      let roomBytes = 200;
      !outcomes.has('applied') && roomBytes < 1e6;
      roomBytes = Math.ceil(roomBytes * 1.03)
    ) {
      const before = stateBytes(cluster.state);
      cluster.state.settings = { ...cluster.state.settings, maxStateBytes: before + roomBytes };
      const error = await errorOf(
        cluster.call('apply', { body: { [section]: many('a', 6, value) } }),
      );
      const growth = stateBytes(cluster.state) - before;
      outcomes.add(error === null ? 'applied' : `${error.code}, grown by ${growth}`);
    }
    t.strictSame([...outcomes], ['stateFull, grown by 0', 'applied'], section);
  }
});

t.test('the error for a duration that is out of range shows the range with units', async (t) => {
  const cluster = await ServiceCluster.withWorkers(0);
  for (const [leaseDuration, shown] of [
    [2_592_000_000, '30d'],
    ['30d', '30d'],
    [0, '0'],
    [-1, '-1ms'],
    [0.5, '0.5ms'],
  ]) {
    const body = { tasks: [{ id: 'a', run, exclusive: true, leaseDuration }] };
    const error = await errorOf(cluster.call('submitWorkflow', { body }));
    t.equal(error?.reason, `${shown} is out of range: give a duration from 1s to 10m`);
  }

  const error = await errorOf(
    cluster.apply('a', { healthCheck: { tcp: true, interval: 7_200_000 } }),
  );
  t.equal(error?.reason, '2h is out of range: give a duration from 100ms to 1h');

  const negative = await errorOf(cluster.apply('a', { shutdownDelay: -1 }));
  t.equal(negative?.reason, '-1ms is out of range: give a duration from 0 to 1h');
});

t.test('every duration of a file is checked as a number too', async (t) => {
  const cluster = await ServiceCluster.withWorkers(0);
  const fields = {
    services: [
      'beforeRollout.timeout',
      'healthCheck.timeout',
      'leaseDuration',
      'logRetention',
      'pullTimeout',
      'stopTimeout',
      'update.healthyDeadline',
    ],
    queues: [
      'defaults.backoff.delay',
      'defaults.timeout',
      'retention.failed',
      'groupLimits.g.rateLimit.per',
    ],
    schedules: ['every', 'startWithin', 'task.delay', 'task.unique.ttl'],
  };
  const valid = {
    services: { image: 'a', beforeRollout: { command: ['a'] }, healthCheck: { command: ['a'] } },
    queues: { groupLimits: { g: { rateLimit: { max: 1, per: 1 } } } },
    schedules: { every: '1h', task: { run, unique: { key: 'k' } } },
  };

  /** Copies `object`, with a duration that is far too long at the given path. */
  const withHugeValue = (object: object | undefined, [key, ...rest]: string[]): unknown =>
    key === undefined ? 1e15 : { ...object, [key]: withHugeValue(object?.[key as never], rest) };

  for (const section of ['services', 'queues', 'schedules'] as const)
    for (const path of fields[section].map((field) => field.split('.'))) {
      const body = { [section]: { a: withHugeValue(valid[section], path) } };
      const error = await errorOf(cluster.call('apply', { body }));
      t.strictSame(error?.path, [section, 'a', ...path]);
      t.match(error?.reason, /is out of range: give a duration from/);
    }
});
