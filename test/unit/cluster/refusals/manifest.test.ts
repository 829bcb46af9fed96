import { EXPLICIT_LOST_ATTEMPTS } from '../../../../src/model/attempts.js';
import type { Command, CommandOf, ManifestPart } from '../../../../src/model/command.js';
import { withOptions } from '../../../../src/model/spec.js';
import t from '../../../exact-tap.js';
import { MOUNTS_V, program, putSchedule, putService, S, STATE_FULL, Story } from './story.js';

const file = (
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
const at = (position: number, rejection: object) =>
  ({ code: 'manifestRejected', position, rejection }) as const;
const owned = (kind: string, reason: RegExp) => at(0, { code: 'ownerConflict', kind, reason });
const QUEUE: Command = {
  type: 'upsertQueue',
  name: 'q',
  settings: { concurrency: 1 },
  merge: false,
};
const SHOP = { application: 'shop' };
const WITH_V = { task: program(MOUNTS_V) };

t.test('a file whose last part is refused changes nothing', async () => {
  const c = new Story();
  const first = [QUEUE, putService('a'), putSchedule()];
  c.accepts(putService('web'));
  c.refuses(
    file('', [...first, putService('web', { queue: 'x' })]),
    at(3, { code: 'serviceConflict' }),
  );
  c.refuses(
    file('', [...first, { ...putService('b'), scope: ['a'] }]),
    at(3, { code: 'outOfScope' }),
  );
  c.refuses(file('', [QUEUE, { ...putSchedule(), dueAt: null }]), at(1, { code: 'stale' }));
  c.fill();
  for (const part of first) c.refuses(file('', [putService('web'), part]), at(1, STATE_FULL));
  c.fill(4).refusesAfter(
    [file('', [putService('x')])],
    file('', [putService('a'), putService('b')]),
    at(1, STATE_FULL),
  );
});

t.test('only its owner changes a service, schedule or volume', async () => {
  const c = new Story();
  const db = putService('db', SHOP, WITH_V);
  const schedule = putSchedule({ task: withOptions(putSchedule().schedule.task, SHOP) });
  const reader = putService('reader', {}, WITH_V);
  c.accepts(file('', [putService('db', {}, WITH_V), reader, putSchedule()]));
  c.register('keeper', { volumes: [{ name: 'v', id: '1' }] });
  c.refuses(file('shop', [db]), owned('service', /exists outside/));
  c.refuses(file('shop', [db], { adopts: ['service db'] }), owned('volume', /exists outside/));
  const adopts = ['service db', 'volume v', 'schedule s'];
  c.accepts(file('shop', [db, schedule], { adopts }), file('', [reader]));
  c.refuses(file('blog', [db], { adopts }), owned('service', /belongs to application shop/));
  c.refuses(file('', [putService('new', {}, WITH_V)]), owned('volume', /belongs to/));
  c.refuses(file('blog', [{ type: 'removeSchedule', id: S }]), owned('schedule', /belongs to/));
  c.refuses(putSchedule(), { code: 'ownerConflict' });
  c.refuses(file('shop', [], { scope: ['shop.*'] }), { code: 'outOfScope' });
  c.accepts(
    file('', [], { scope: ['x'] }),
    file('shop', [
      putSchedule({ ...schedule.schedule, catchUp: 'latest' }),
      putService('db', SHOP),
    ]),
    file('shop', [
      { type: 'removeService', id: 'db' },
      { type: 'removeSchedule', id: S },
    ]),
  );
});

t.test('a service with a volume is changed only by its file', async () => {
  const c = new Story();
  let shutdownDelay = 0;
  const db = (path: string | null, name = 'v') =>
    ({
      ...putService(
        'db',
        {},
        { task: program({ volumes: [{ name }] }), shutdownDelay: ++shutdownDelay },
      ),
      origin: { path },
    }) as Command;
  const foreign = owned('service', /has applied it/);
  const { origin: _, ...restored } = db(null) as Command & { origin: unknown };
  c.accepts(restored as Command).refuses(file('', [db(null, 'w')]), foreign);
  c.accepts(file('', [db(null)]));
  c.refuses(file('', [db(null)]), foreign);
  c.refuses(file('', [db('/a')]), foreign);
  c.accepts(file('', [db('/a')], { replace: true }), file('', [db('/a')])).refuses(
    file('', [db('/b')]),
    foreign,
  );
  c.accepts(file('', [db('/b')], { replace: true }), { type: 'removeService', id: 'db' });
  c.accepts(file('', [db('/c')]));
});

t.test('only a schedule that differs needs room', async () => {
  const c = new Story();
  c.accepts(QUEUE, putSchedule())
    .fill()
    .accepts(file('', [QUEUE, putSchedule()]));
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
    c.refuses(part, STATE_FULL);
    c.refuses(file('', [part]), at(0, STATE_FULL));
  }
  const scoped = (...scope: string[]) =>
    putSchedule({
      task: withOptions(task, { links: { dependsOn: [], scope }, headers: { a: scope.join() } }),
    });
  c.fill(9)
    .accepts({ ...scoped('a'), dueAt: null })
    .fill();
  c.refuses(scoped('a', 'b'.repeat(100)), STATE_FULL);
  c.refuses(file('', [scoped('a', 'b'.repeat(100))]), at(0, STATE_FULL));
});

t.test('a service is checked in every state of its rollout', async () => {
  const c = new Story();
  const refuse = (id: string, template = {}): void => {
    const part = putService(id, { queue: 'other' }, template);
    c.refuses(part, { code: 'serviceConflict' });
    c.refuses(file('', [part]), at(0, { code: 'serviceConflict' }));
  };
  c.accepts(putService('failed'), putService('back'), putService('gone'));
  refuse('back', { shutdownDelay: 1 });
  c.accepts(c.reconcileOf('failed', { failure: 'late' }), { type: 'removeService', id: 'gone' });
  c.accepts(c.reconcileOf('back', { isDone: true }), putService('back', {}, { shutdownDelay: 1 }));
  c.accepts(c.reconcileOf('back', { failure: 'late' }));
  c.accepts(c.reconcileOf('back', { isDone: true }));
  for (const id of ['failed', 'back', 'gone']) refuse(id);
});

t.test('a service is checked if it begins to use the addresses of the managers', async () => {
  const c = new Story().accepts(putService('web'));
  const managers = { addresses: 'https://one:7700', paths: ['task/run/env/QUORATE_MANAGERS'] };
  const part = { ...putService('web', { queue: 'other' }), managers } as Command;
  c.refuses(part, { code: 'serviceConflict' });
  c.refuses(file('', [part]), at(0, { code: 'serviceConflict' }));
});

t.test('a schedule from before explicit lost attempts is unchanged by saving it', async (t) => {
  const c = new Story();
  const stored = withOptions(putSchedule().schedule.task, { maxAttempts: 1, maxLostAttempts: 3 });
  const task = withOptions(stored, { explicitMask: EXPLICIT_LOST_ATTEMPTS });
  c.accepts(QUEUE, putSchedule({ task: stored })).fill();
  c.accepts(file('', [putSchedule({ task })]));
  t.equal(c.state.schedules.get(putSchedule().schedule.id)?.task.options.explicitMask, 0);
});
