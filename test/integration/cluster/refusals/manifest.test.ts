/**
 * Refusals of `applyManifest`, which stores all parts of a file or none of them.
 *
 * The parts are the commands for the file's queues, services and schedules. They belong to the
 * file's application, which can take over things without an owner by listing them in `adopts`.
 *
 * A `Story` is a cluster in memory with one node, `n`. `refuses` asserts the outcome of a command,
 * and that nothing has changed. `refusesAfter` puts other commands before it in the same batch.
 * `fill(factor = 1)` limits the state to that multiple of its present size. `reconcileOf` builds
 * the leader's command for the next step of a rollout.
 */

import type { Command, CommandOf, ManifestPart } from '../../../../src/model/command.ts';
import { EXPLICIT_LOST_ATTEMPTS } from '../../../../src/model/tasks/attempts.ts';
import { withOptions } from '../../../../src/model/tasks/spec.ts';
import {
  MOUNTS_V,
  program,
  putSchedule,
  putService,
  S,
  STATE_FULL,
  Story,
} from '../../../support/cluster/story.ts';
import t from '../../../support/exact-tap.ts';

/** An empty `application` stands for a file that names no application. */
const applyFile = (
  application: string,
  parts: readonly Command[],
  more: Partial<CommandOf<'applyManifest'>> = {},
): Command => ({
  type: 'applyManifest',
  application,
  parts: parts as ManifestPart[],
  adopts: [],
  replace: false,
  ...more,
});
/** The whole file is refused because of its part at `position`. */
const rejectedAt = (position: number, rejection: object) =>
  ({ code: 'manifestRejected', position, rejection }) as const;
const ownerConflict = (kind: string, reason: RegExp) =>
  rejectedAt(0, { code: 'ownerConflict', kind, reason });
const QUEUE: Command = {
  type: 'upsertQueue',
  name: 'q',
  settings: { concurrency: 1 },
  merge: false,
};
const SHOP = { application: 'shop' };
const WITH_VOLUME = { task: program(MOUNTS_V) };

t.test('a file whose last part is refused changes nothing', async () => {
  const cluster = new Story();
  const first = [QUEUE, putService('a'), putSchedule()];
  cluster.accepts(putService('web'));

  cluster.refuses(
    applyFile('', [...first, putService('web', { queue: 'x' })]),
    rejectedAt(3, { code: 'serviceConflict' }),
  );
  cluster.refuses(
    applyFile('', [...first, { ...putService('b'), scope: ['a'] }]),
    rejectedAt(3, { code: 'outOfScope' }),
  );
  cluster.refuses(
    applyFile('', [QUEUE, { ...putSchedule(), dueAt: null }]),
    rejectedAt(1, { code: 'stale' }),
  );

  cluster.fill();
  for (const part of first)
    cluster.refuses(applyFile('', [putService('web'), part]), rejectedAt(1, STATE_FULL));
  cluster
    .fill(4)
    .refusesAfter(
      [applyFile('', [putService('x')])],
      applyFile('', [putService('a'), putService('b')]),
      rejectedAt(1, STATE_FULL),
    );
});

t.test('only its owner changes a service, schedule or volume', async () => {
  const cluster = new Story();
  const db = putService('db', SHOP, WITH_VOLUME);
  const schedule = putSchedule({ task: withOptions(putSchedule().schedule.task, SHOP) });
  const reader = putService('reader', {}, WITH_VOLUME);
  cluster.accepts(applyFile('', [putService('db', {}, WITH_VOLUME), reader, putSchedule()]));
  cluster.register('keeper', { volumes: [{ name: 'v', id: '1' }] });

  // The application must adopt both the service and its volume.
  cluster.refuses(applyFile('shop', [db]), ownerConflict('service', /exists outside/));
  cluster.refuses(
    applyFile('shop', [db], { adopts: ['service db'] }),
    ownerConflict('volume', /exists outside/),
  );

  const adopts = ['service db', 'volume v', 'schedule s'];
  cluster.accepts(applyFile('shop', [db, schedule], { adopts }), applyFile('', [reader]));

  cluster.refuses(
    // Now that they belong to shop, nobody else can adopt or change them.
    applyFile('blog', [db], { adopts }),
    ownerConflict('service', /belongs to application shop/),
  );
  cluster.refuses(
    applyFile('', [putService('new', {}, WITH_VOLUME)]),
    ownerConflict('volume', /belongs to/),
  );
  cluster.refuses(
    applyFile('blog', [{ type: 'removeSchedule', id: S }]),
    ownerConflict('schedule', /belongs to/),
  );
  cluster.refuses(putSchedule(), { code: 'ownerConflict' });
  cluster.refuses(applyFile('shop', [], { scope: ['shop.*'] }), { code: 'outOfScope' });

  cluster.accepts(
    applyFile('', [], { scope: ['x'] }),
    applyFile('shop', [
      putSchedule({ ...schedule.schedule, catchUp: 'latest' }),
      putService('db', SHOP),
    ]),
    applyFile('shop', [
      { type: 'removeService', id: 'db' },
      { type: 'removeSchedule', id: S },
    ]),
  );
});

t.test('a service with a volume is changed only by its file', async () => {
  const cluster = new Story();
  let shutdownDelay = 0;
  /**
   * The service as declared by the file at `path`, or on stdin if that is null. Each call has
   * another `shutdownDelay`, so that it is a change.
   */
  const db = (path: string | null, name = 'v') =>
    ({
      ...putService(
        'db',
        {},
        { task: program({ volumes: [{ name }] }), shutdownDelay: ++shutdownDelay },
      ),
      origin: { path },
    }) as Command;
  const foreign = ownerConflict('service', /has applied it/);
  const { origin: _, ...restored } = db(null) as Command & { origin: unknown };

  // The service begins without a known file.
  cluster.accepts(restored as Command).refuses(applyFile('', [db(null, 'w')]), foreign);

  // A file without a path cannot be recognized, so every later change needs `replace`.
  cluster.accepts(applyFile('', [db(null)]));
  cluster.refuses(applyFile('', [db(null)]), foreign);
  cluster.refuses(applyFile('', [db('/a')]), foreign);

  cluster
    .accepts(applyFile('', [db('/a')], { replace: true }), applyFile('', [db('/a')]))
    .refuses(applyFile('', [db('/b')]), foreign);
  cluster.accepts(applyFile('', [db('/b')], { replace: true }), {
    type: 'removeService',
    id: 'db',
  });
  cluster.accepts(applyFile('', [db('/c')]));
});

t.test('only a schedule that differs needs room', async () => {
  const cluster = new Story();
  cluster
    .accepts(QUEUE, putSchedule())
    .fill()
    .accepts(applyFile('', [QUEUE, putSchedule()]));

  const task = withOptions(putSchedule().schedule.task, { headers: { a: 'b'.repeat(1000) } });
  const changes: Parameters<typeof putSchedule>[0][] = [
    {},
    { overlap: 'skip' },
    { catchUp: 'latest' },
    { startWithin: 5000 },
    { trigger: { type: 'every', everyMs: 2000 } },
    { task: withOptions(task, SHOP) },
    { task: withOptions(task, { explicitMask: 1 }) },
    { task: withOptions(task, { explicitMask: EXPLICIT_LOST_ATTEMPTS }) },
    { task: withOptions(task, { priority: 1 }) },
    { task: { ...task, input: '"other"' } },
  ];

  for (const change of changes) {
    const part = putSchedule({ task, ...change });
    cluster.refuses(part, STATE_FULL);
    cluster.refuses(applyFile('', [part]), rejectedAt(0, STATE_FULL));
  }

  const scoped = (...scope: string[]) =>
    putSchedule({
      task: withOptions(task, { links: { dependsOn: [], scope }, headers: { a: scope.join() } }),
    });
  cluster
    .fill(9)
    .accepts({ ...scoped('a'), dueAt: null })
    .fill();

  cluster.refuses(scoped('a', 'b'.repeat(100)), STATE_FULL);
  cluster.refuses(applyFile('', [scoped('a', 'b'.repeat(100))]), rejectedAt(0, STATE_FULL));
});

t.test('a service is checked in every state of its rollout', async () => {
  const cluster = new Story();
  const refuse = (id: string, template = {}): void => {
    const part = putService(id, { queue: 'other' }, template);
    cluster.refuses(part, { code: 'serviceConflict' });
    cluster.refuses(applyFile('', [part]), rejectedAt(0, { code: 'serviceConflict' }));
  };

  // The names say what becomes of each service: its rollout fails, it rolls back, or it is removed.
  cluster.accepts(putService('failed'), putService('back'), putService('gone'));
  refuse('back', { shutdownDelay: 1 });

  cluster.accepts(cluster.reconcileOf('failed', { failure: 'late' }), {
    type: 'removeService',
    id: 'gone',
  });
  cluster.accepts(
    cluster.reconcileOf('back', { isDone: true }),
    putService('back', {}, { shutdownDelay: 1 }),
  );
  cluster.accepts(cluster.reconcileOf('back', { failure: 'late' }));
  cluster.accepts(cluster.reconcileOf('back', { isDone: true }));

  for (const id of ['failed', 'back', 'gone']) refuse(id);
});

t.test('a service is checked if it begins to use the addresses of the managers', async () => {
  const cluster = new Story().accepts(putService('web'));
  const managers = { addresses: 'https://one:7700', paths: ['task/run/env/QUORATE_MANAGERS'] };
  const part = { ...putService('web', { queue: 'other' }), managers } as Command;

  cluster.refuses(part, { code: 'serviceConflict' });
  cluster.refuses(applyFile('', [part]), rejectedAt(0, { code: 'serviceConflict' }));
});
