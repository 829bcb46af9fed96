/** The settings that get a good release past probation, rollbacks, and new kinds of input. */

import { DEFAULT_UPDATE } from '../../../../../src/model/service.ts';
import { PROGRAM, times } from '../../../../support/cluster/story.ts';
import t from '../../../../support/exact-tap.ts';
import {
  BAD_SCHEMA,
  ONCE,
  Rollout,
  WITHOUT_PROBATION,
} from '../../../../support/probation/rollout.ts';

const STOPS_FIRST = { update: { ...DEFAULT_UPDATE, maxSurge: 0, maxUnavailable: 1 } };

const listStops = (rollout: Rollout): string[] => rollout.plan().stop.map(({ id }) => id);

// --- If a good release is rolled back ---

t.test(
  'If your code needs more than 30 s to warm up, the rollout waits for its worker',
  async (t) => {
    const rollout = new Rollout().update().startInstance('new').wait(50_000);
    t.same(listStops(rollout), []);

    t.same(listStops(rollout.register('new').wait(5000)), [rollout.getInstanceId('old')]);
  },
);

t.test(
  'If the new instance cannot work beside all old instances, one can stop first',
  async (t) => {
    const rollout = new Rollout({ replicas: 2 }).startWorker('second old').wait(60_000);
    t.match(rollout.update().plan(), { stop: [], start: [{ version: 2 }] });
    t.match(rollout.update(STOPS_FIRST).plan(), { stop: [{ isHealthy: true }], start: [] });
  },
);

t.test('If only the instance that holds a lock starts its worker, it can stop first', async (t) => {
  const rollout = new Rollout().update(STOPS_FIRST);
  t.match(rollout.plan(), { stop: [{ id: rollout.getInstanceId('old') }], start: [] });

  rollout.stopInstance('old').endInstance('old').startWorker('new').wait(10_000);
  t.equal(rollout.plan().isDone, true);
});

t.test(
  'If the release is meant to fail the jobs that are arriving, it can skip probation',
  async (t) => {
    const rollout = new Rollout().update(WITHOUT_PROBATION).startWorker('new');
    times(3, () => rollout.submitFailed(['new', 'new']));
    t.same(listStops(rollout.wait(10_000)), [rollout.getInstanceId('old')]);
  },
);

// --- Rollbacks and later updates ---

t.test(
  'If you apply a third version during the rollout, it is compared with the first',
  async (t) => {
    const rollout = Rollout.begin().wait(10_000).update();
    t.same(listStops(rollout), [rollout.getInstanceId('new')]);

    rollout.startWorker('third');
    t.same([rollout.routeNew({}, 'new'), rollout.routeNew({}, 'third')], ['open', 'preferred']);
    t.equal(rollout.routeNew(ONCE, 'new'), 'abandoned');
    const id = rollout.submitFailed(['new']);
    rollout.succeed(rollout.finishStep(rollout.start('new')));
    t.match(rollout.service.probation, { version: 3, tallies: [] });

    t.same([rollout.route(id, 'third'), rollout.route(id, 'old')], ['retry', 'preferred']);
  },
);

t.test('the evidence about the third version says nothing about the second', async (t) => {
  const rollout = Rollout.begin().update().startWorker('third');
  rollout.succeed(rollout.start('new'));
  t.equal(rollout.mailState, 'untried');

  rollout.submitFailed(['third']);
  t.equal(rollout.routeNew({}, 'new'), 'open');
  rollout.wait(5000).pass('third');
  t.equal(rollout.routeNew(ONCE, 'new'), 'abandoned');
});

t.test('a worker of the third version is not judged by the record of the second', async (t) => {
  const rollout = Rollout.begin().update().startWorker('third', { handlers: [] });
  t.equal(rollout.routeNew(ONCE, 'third'), 'open');
});

t.test('If you roll back a service or an application, that version is not judged', async (t) => {
  const rollout = Rollout.begin().stopInstance('old').endInstance('old').complete();
  rollout.update().startWorker('third').wait(1000).rollBack('mailer', 1).startWorker('restored');
  t.equal(rollout.service.probation?.version, 3);
  t.equal(rollout.routeNew(ONCE, 'restored'), 'open');
  t.equal(rollout.failOn('restored', rollout.submitFailed(['restored'])), 'failed');
});

t.test('If no old worker runs beside the new version, nothing is compared', async (t) => {
  const rollout = new Rollout(STOPS_FIRST).update().stopInstance('old').endInstance('old');
  const id = rollout.startWorker('new').submitFailed(['new']);
  t.equal(rollout.failOn('new', id), 'failed');
  t.equal(rollout.failOn('new', id), 'failed for good');
  t.match(rollout.describe(), { hadOldWorker: false });
  t.equal(rollout.mailState, 'inconclusive');
});

t.test('If the service has update: { probation: false }, no task is routed', async (t) => {
  const fromTheStart = Rollout.begin(WITHOUT_PROBATION);
  const afterASecondVersion = Rollout.begin().update(WITHOUT_PROBATION);
  for (const rollout of [fromTheStart, afterASecondVersion]) {
    t.same([rollout.routeNew(), rollout.routeNew(ONCE)], ['open', 'open']);
    t.equal(rollout.failOn('new', rollout.submitFailed(['new'])), 'failed');
  }
  t.equal(fromTheStart.service.probation, undefined);
});

t.test(
  'no rule applies once the rollout is complete, or the service has no replicas',
  async (t) => {
    const scaledToZero = Rollout.begin();
    scaledToZero.apply({ type: 'scaleService', id: 'mailer', replicas: 0 });
    const beforeNextWorker = Rollout.begin().complete().update();
    for (const rollout of [Rollout.begin().complete(), scaledToZero, beforeNextWorker])
      t.equal(rollout.state.services.onProbation.size, 0);
  },
);

// --- New kinds of input ---

t.test('an input that the old version rejects waits for the new version', async (t) => {
  for (const settings of [{}, WITHOUT_PROBATION]) {
    const rollout = new Rollout(settings).update();
    const id = rollout.start('old', ONCE);
    t.equal(rollout.fail(id, BAD_SCHEMA), 'rejected');
    t.equal(rollout.route(id, 'old'), 'awaitsNewVersion');
    t.same(rollout.place(), []);

    t.same(rollout.startWorker('new').place(), ['new']);
    t.equal(rollout.fail(id, BAD_SCHEMA), 'failed for good');
  }
});

t.test('such an input stops waiting when the rollout has failed', async (t) => {
  const rollout = new Rollout().update();
  const id = rollout.start('old');
  rollout.fail(id, BAD_SCHEMA);
  t.same(rollout.place(), []);

  t.same(rollout.abort().place(), ['old']);
  t.equal(rollout.fail(id, BAD_SCHEMA), 'failed for good');
});

t.test('an input waits only if the desired version has yet to reject it', async (t) => {
  const rollout = Rollout.begin(WITHOUT_PROBATION);
  const id = rollout.start('new');
  rollout.fail(id, BAD_SCHEMA);
  t.equal(rollout.failOn('old', id, BAD_SCHEMA), 'failed for good');
});

t.test(
  'such an input goes to the new version even if its workers have the same variant',
  async (t) => {
    const rollout = new Rollout().update();
    const id = rollout.start('old');
    rollout.fail(id, BAD_SCHEMA);
    rollout.startWorker('new', { capabilities: rollout.getNode('old').capabilities });
    t.same(rollout.place(), ['new']);
  },
);

t.test('such an input keeps waiting if the worker that has rejected it is gone', async (t) => {
  const rollout = new Rollout().update().startWorker('second old', { version: 1 });
  const id = rollout.start('old');
  rollout.fail(id, BAD_SCHEMA);
  t.equal(rollout.removeNode('old').route(id, 'second old'), 'awaitsNewVersion');
});

t.test('a rejection in another service says nothing about the desired version', async (t) => {
  const rollout = new Rollout().update().update({ id: 'other' }).update({ id: 'other' });
  const id = rollout.startWorker('other', { serviceId: 'other' }).start('other');
  rollout.fail(id, BAD_SCHEMA);
  t.equal(rollout.route(id, 'old'), 'open', 'the old version has not rejected it yet');
  t.equal(rollout.failOn('old', id, BAD_SCHEMA), 'rejected');
});

t.test('an input does not wait if no new worker is on its way', async (t) => {
  const [scaledToZero, removed] = [new Rollout().update(), new Rollout().update()];
  scaledToZero.apply({ type: 'scaleService', id: 'mailer', replicas: 0 });
  removed.apply({ type: 'removeService', id: 'mailer' });
  for (const rollout of [new Rollout(), scaledToZero, removed])
    t.equal(rollout.fail(rollout.start('old'), BAD_SCHEMA), 'failed for good');
});

t.test('a program that a worker rejects does not wait for a new version', async (t) => {
  const rollout = new Rollout({}, { capabilities: { programs: true, handlers: [] } }).update();
  const id = rollout.start('host', { run: PROGRAM });
  rollout.fail(id, BAD_SCHEMA);
  t.equal(rollout.failOn('old', id, BAD_SCHEMA), 'failed for good');
});
