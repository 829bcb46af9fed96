/**
 * Refused changes to services.
 *
 * `putService(id, settings, template)` creates or changes a service. Each change of the template,
 * such as another `shutdownDelay`, makes a new version.
 *
 * A `Story` is a cluster in memory with one node, `n`. `refuses` asserts the outcome of a command,
 * and that nothing has changed. `run` starts a pending task. `fill()` lowers the size limit so that
 * the state is full. `reconcileOf` builds the leader's command for the next step of a rollout.
 */

import type { Command } from '../../../../src/model/command.ts';
import { MAX_SERVICES } from '../../../../src/model/service.ts';
import {
  MOUNTS_V,
  program,
  putService,
  STATE_FULL,
  Story,
  stale,
  times,
} from '../../../support/cluster/story.ts';
import t from '../../../support/exact-tap.ts';
import { slow } from '../../../support/slow.ts';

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
  const cluster = new Story();
  const commands = [scale('web', 2), restart('r'), rollback(1)];
  for (const command of commands) cluster.refuses(command, { code: 'serviceNotFound', id: 'web' });

  cluster.accepts(putService('web'), { type: 'removeService', id: 'web' });
  for (const command of commands) cluster.refuses(command, conflict(/being removed/));
});

t.test('a service keeps its queue, and grows only if there is room', async () => {
  const cluster = new Story();
  cluster
    .accepts(putService('web'))
    .refuses(putService('web', { queue: 'other' }), conflict(/queue web cannot change/));

  cluster.fill().refuses(putService('new'), STATE_FULL);
  cluster.refuses(scale('web', 2), STATE_FULL);
  cluster.accepts(putService('web', {}, { shutdownDelay: 1 }), scale('web', 0));
});

slow.test('the number of services is limited', async () => {
  const cluster = new Story();
  cluster.accepts(...times(MAX_SERVICES, (i) => putService(`s${i}`)));
  cluster.refuses(putService('more'), conflict(/services, which is the limit/));
});

slow.test('the number of versions with instances is limited', async () => {
  const cluster = new Story();
  cluster.accepts(putService('web')).addInstance('web');
  for (let version = 2; version <= 64; version++)
    cluster.accepts(restart(`r${version}`)).addInstance('web', version);

  for (const command of [restart('more'), putService('web', {}, { shutdownDelay: 1 })])
    cluster.refuses(command, conflict(/64 of its versions/));
  cluster.accepts(scale('web', 2));
});

t.test(
  'a global service, an exclusive one and the writer of a volume are not scaled up',
  async () => {
    const cluster = new Story();
    cluster.accepts(
      putService('global', { replicas: null }),
      putService('exclusive', {}, { task: program({ exclusive: true }) }),
      putService('writer', {}, { task: program(MOUNTS_V) }),
    );

    cluster.refuses(scale('global', 2), conflict(/it is global/));
    cluster.refuses(scale('exclusive', 2), conflict(/it is exclusive/));
    cluster.refuses(scale('writer', 2), conflict(/has one writer/));
    cluster.accepts(scale('exclusive', 1), scale('writer', 1));
  },
);

t.test('a restart or rollback needs a version that has started', async () => {
  const cluster = new Story();
  cluster.accepts(putService('web'), putService('web', {}, { beforeRollout: program() }));

  cluster.refuses(restart('r'), conflict(/version 2 has not passed/));
  cluster.refuses(rollback(3), conflict(/no version 3: choose one of 1, 2/));
  cluster.accepts(rollback(1)).refuses(rollback(2), conflict(/version 2 has not passed/));
});

t.test('a rollback does not replace a deleted volume by an empty one', async () => {
  const cluster = new Story();
  cluster.accepts(putService('web', {}, { task: program(MOUNTS_V) }), putService('web'));
  cluster.refuses(rollback(1), conflict(/version 1 uses volume v, which does not exist/));
});

t.test('a plan is refused if its service or a pending instance has changed', async () => {
  const cluster = new Story();
  const old = cluster.accepts(putService('web')).reconcileOf('web', { isDone: true });
  const id = cluster.addInstance('web');

  cluster.refuses(old, stale(/service web has changed/));
  cluster
    .run(id)
    .refuses(
      cluster.reconcileOf('web', { stop: [{ id, reason: '', isPending: true }] }),
      stale(/has been assigned/),
    );
});

t.test('a restart cannot run a migration that the service does not have', async () => {
  const cluster = new Story().accepts(putService('web'));
  cluster.refuses(
    { type: 'restartService', id: 'web', requestId: 'r', migrate: true },
    conflict(/has no beforeRollout/),
  );
});

t.test('a restart can run a migration that has passed before', async () => {
  const cluster = new Story().accepts(putService('web', {}, { beforeRollout: program() }));
  // The first of these two rollout steps submits the migration, and the second notices its success.
  cluster.accepts(cluster.reconcileOf('web', { hasHoldAction: true }));
  const migration = cluster.state.services.byId.get('web')?.beforeRolloutTaskId as string;
  cluster.run(migration).report(migration, 'succeeded');
  cluster.accepts(cluster.reconcileOf('web', { hasHoldAction: true }));

  cluster.accepts({ type: 'restartService', id: 'web', requestId: 'r', migrate: true });
});
