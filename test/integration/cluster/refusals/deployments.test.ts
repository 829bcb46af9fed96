/** Refused commands about deployments. secrets.test.ts explains `Story`. */

import type { Command, ManifestPart } from '../../../../src/model/command.ts';
import { getLatest } from '../../../../src/model/deployment.ts';
import { scheduleId, type TaskId } from '../../../../src/model/ids.ts';
import { type InstanceTemplate, MAX_SERVICES } from '../../../../src/model/service.ts';
import { withOptions } from '../../../../src/model/tasks/spec.ts';
import { must } from '../../../../src/model/util/invariant.ts';
import { NO_CHANGE } from '../../../../src/scheduler/services/reconcile.ts';
import { job, program, putService, Story, times } from '../../../support/cluster/story.ts';
import t from '../../../support/exact-tap.ts';
import { slow } from '../../../support/slow.ts';

const application = 'shop';
const file = (...parts: Command[]): Command => ({
  type: 'applyManifest',
  application,
  parts: parts as ManifestPart[],
  adopts: [],
  replace: false,
});

/** A deployment of this service succeeds at once, because the service has no replicas. */
const idle = (template: Partial<InstanceTemplate> = {}, id = 'shop.a'): Command =>
  putService(id, { application, replicas: 0 }, template);

function report(options: Parameters<typeof withOptions>[1] = {}): Command {
  const schedule = {
    id: scheduleId('shop.report'),
    trigger: { type: 'every', everyMs: 1000 },
    overlap: 'allow',
    catchUp: 'latest',
    task: withOptions({ ...job('report'), id: '' as TaskId }, { application, ...options }),
  } as const;
  return { type: 'upsertSchedule', schedule, dueAt: 1e12 };
}

function rollback({ state }: Story) {
  const history = must(state.deployments.byApplication.get(application), 'shop has a history');
  const latest = getLatest(history).revision;
  return { type: 'rollbackApplication', application, to: 1, latest, requestId: 'r' } as const;
}

t.test('a step or a rollback that was planned for another state', async () => {
  const cluster = new Story().accepts(file(idle())).accepts(file(idle({ shutdownDelay: 1 })));
  cluster.refuses({ ...rollback(cluster), scope: ['blog.*'] }, { code: 'outOfScope' });
  cluster.refusesAfter([file(putService('shop.a', { application }))], rollback(cluster), {
    code: 'deploymentConflict',
    reason: /meanwhile/,
  });
  cluster.refuses(
    { type: 'advanceDeployment', application, number: 3, step: 'complete', dueTimes: [] },
    { code: 'stale' },
  );
});

t.test('a rollback to a secret or a volume that does not exist', async () => {
  const withSecret = idle({ task: { ...program(), secrets: ['shop:A'] } });
  const first = new Story().accepts(file(withSecret)).accepts(file(idle()));
  first.refuses(rollback(first), { code: 'secretUnset' });

  const volumes = [{ name: 'shop.data', target: '/data', readOnly: false, shared: true }];
  const second = new Story()
    .accepts(file(idle({ task: { ...program(), volumes } })))
    .accepts(file(idle()));
  second.accepts({ type: 'scaleService', id: 'shop.a', replicas: 1 });
  second.refuses(rollback(second), { code: 'deploymentConflict', reason: /volume shop.data/ });
});

t.test('a rollback that would remove the schedule of another team', async () => {
  const cluster = new Story().accepts(file(idle())).accepts(file(report()));
  cluster.refuses({ ...rollback(cluster), scope: ['shop.*'] }, { code: 'scheduleNotFound' });
});

t.test('a rollback to a schedule whose secret does not exist', async () => {
  const cluster = new Story()
    .accepts(file(report({ secrets: ['shop:A'] })))
    .accepts(file(report()));
  cluster.refuses(rollback(cluster), { code: 'secretUnset' });
});

t.test('a rollback and its steps need their application and their deployment', async () => {
  const cluster = new Story()
    .accepts(file(idle()))
    .accepts(file(idle({ shutdownDelay: 1 }), report()));
  cluster.refuses({ ...rollback(cluster), application: 'blog' }, { code: 'deploymentConflict' });
  cluster.refuses({ ...rollback(cluster), to: 2 }, { code: 'deploymentConflict' });
  cluster.accepts(rollback(cluster));

  const step = { type: 'advanceDeployment', application, step: 'complete', dueTimes: [] } as const;
  cluster.refuses({ ...step, number: 2 }, { code: 'stale' });
  cluster.accepts({ ...step, number: 3 }).refuses({ ...step, number: 3 }, { code: 'stale' });
});

slow.test('a rollback of a service that has too many versions with instances', async () => {
  const id = 'shop.a';
  const cluster = new Story().accepts(file(idle())).accepts(file(putService(id, { application })));
  cluster.addInstance(id);
  for (let version = 2; version <= 64; version++)
    cluster
      .accepts({ type: 'restartService', id, requestId: `r${version}` })
      .addInstance(id, version);

  cluster.refuses(rollback(cluster), { code: 'serviceConflict', reason: /64 of its versions/ });
});

slow.test('a pruned service cannot return to a cluster with too many services', async () => {
  const id = 'shop.b';
  const cluster = new Story()
    .accepts(file(idle(), idle({}, id)))
    .accepts(file(idle(), { type: 'removeService', id }));
  const { revision } = must(cluster.state.services.byId.get(id), 'it is being removed');
  cluster.accepts({
    type: 'reconcileService',
    id,
    revision,
    change: { ...NO_CHANGE, isDone: true },
  });

  cluster.accepts(...times(MAX_SERVICES - 1, (index) => putService(`s${index}`, { replicas: 0 })));
  cluster.refuses(rollback(cluster), { code: 'deploymentConflict', reason: /1000 services/ });
});
