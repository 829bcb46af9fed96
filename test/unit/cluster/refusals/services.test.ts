import type { Command } from '../../../../src/model/command.js';
import { MAX_SERVICES } from '../../../../src/model/service.js';
import t from '../../../exact-tap.js';
import { slow } from '../../../slow.js';
import { MOUNTS_V, program, putService, STATE_FULL, Story, stale, times } from './story.js';

const conflict = (reason: RegExp) => ({ code: 'serviceConflict', reason }) as const;
const scale = (id: string, replicas: number): Command => ({ type: 'scaleService', id, replicas });
const restart = (requestId: string): Command => ({ type: 'restartService', id: 'web', requestId });
const rollback = (version: number): Command => ({
  type: 'rollbackService',
  id: 'web',
  version,
  requestId: `to ${version}`,
});

t.test('a service that is unknown or is being removed does not change', async () => {
  const c = new Story();
  const commands = [scale('web', 2), restart('r'), rollback(1)];
  for (const command of commands) c.refuses(command, { code: 'serviceNotFound', id: 'web' });
  c.accepts(putService('web'), { type: 'removeService', id: 'web' });
  for (const command of commands) c.refuses(command, conflict(/being removed/));
});

t.test('a service keeps its queue, and grows only if there is room', async () => {
  const c = new Story();
  c.accepts(putService('web')).refuses(
    putService('web', { queue: 'other' }),
    conflict(/queue web cannot change/),
  );
  c.fill().refuses(putService('new'), STATE_FULL);
  c.refuses(scale('web', 2), STATE_FULL);
  c.accepts(putService('web', {}, { shutdownDelay: 1 }), scale('web', 0));
});

slow.test('the number of services is limited', async () => {
  const c = new Story();
  c.accepts(...times(MAX_SERVICES, (i) => putService(`s${i}`)));
  c.refuses(putService('more'), conflict(/services, which is the limit/));
});

slow.test('the number of versions with instances is limited', async () => {
  const c = new Story();
  c.accepts(putService('web')).addInstance('web');
  for (let version = 2; version <= 64; version++)
    c.accepts(restart(`r${version}`)).addInstance('web', version);
  for (const command of [restart('more'), putService('web', {}, { shutdownDelay: 1 })])
    c.refuses(command, conflict(/64 of its versions/));
  c.accepts(scale('web', 2));
});

t.test(
  'a global service, an exclusive one and the writer of a volume are not scaled up',
  async () => {
    const c = new Story();
    c.accepts(
      putService('global', { replicas: null }),
      putService('exclusive', {}, { task: program({ exclusive: true }) }),
      putService('writer', {}, { task: program(MOUNTS_V) }),
    );
    c.refuses(scale('global', 2), conflict(/it is global/));
    c.refuses(scale('exclusive', 2), conflict(/it is exclusive/));
    c.refuses(scale('writer', 2), conflict(/has one writer/));
    c.accepts(scale('exclusive', 1), scale('writer', 1));
  },
);

t.test('a restart or rollback needs a version that has started', async () => {
  const c = new Story();
  c.accepts(putService('web'), putService('web', {}, { beforeRollout: program() }));
  c.refuses(restart('r'), conflict(/version 2 has not passed/));
  c.refuses(rollback(3), conflict(/no version 3: choose one of 1, 2/));
  c.accepts(rollback(1)).refuses(rollback(2), conflict(/version 2 has not passed/));
});

t.test('a rollback does not replace a deleted volume by an empty one', async () => {
  const c = new Story();
  c.accepts(putService('web', {}, { task: program(MOUNTS_V) }), putService('web'));
  c.refuses(rollback(1), conflict(/version 1 uses volume v, which does not exist/));
});

t.test('a plan is refused if its service or a pending instance has changed', async () => {
  const c = new Story();
  const old = c.accepts(putService('web')).reconcileOf('web', { isDone: true });
  const id = c.addInstance('web');
  c.refuses(old, stale(/service web has changed/));
  c.run(id).refuses(
    c.reconcileOf('web', { stop: [{ id, reason: '', isPending: true }] }),
    stale(/has been assigned/),
  );
});

t.test('a restart cannot run a migration that the service does not have', async () => {
  const c = new Story().accepts(putService('web'));
  c.refuses(
    { type: 'restartService', id: 'web', requestId: 'r', migrate: true },
    conflict(/has no beforeRollout/),
  );
});

t.test('a restart can run a migration that has passed before', async () => {
  const c = new Story().accepts(putService('web', {}, { beforeRollout: program() }));
  c.accepts(c.reconcileOf('web', { hasHoldAction: true }));
  const migration = c.state.services.byId.get('web')?.beforeRolloutTaskId as string;
  c.run(migration).report(migration, 'succeeded');
  c.accepts(c.reconcileOf('web', { hasHoldAction: true }));

  c.accepts({ type: 'restartService', id: 'web', requestId: 'r', migrate: true });
});
