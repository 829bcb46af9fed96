/**
 * The sections of docs/reference/probation-rules.md from "If a good release is rolled back" to "New
 * kinds of input", in the order of their rows.
 */

import { DEFAULT_UPDATE } from '../../../src/model/service.js';
import t from '../../exact-tap.js';
import { PROGRAM, times } from '../cluster/refusals/story.js';
import {
  BAD_SCHEMA,
  type Failure,
  MISMATCH,
  NON_RETRYABLE,
  ONCE,
  REPORT,
  Rollout,
  WITHOUT_PROBATION,
} from './rollout.js';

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

// --- How long a rollout waits ---

t.test(
  'If a handler has not passed, and a new task is still running as its trial, the rollout waits',
  async (t) => {
    const rollout = Rollout.begin().wait(10_000);
    t.same(listStops(rollout), [rollout.getInstanceId('old')], 'without tasks, it does not');

    rollout.start('new');
    t.equal(rollout.keeps(2), false);
    t.same(listStops(rollout.wait(19_999)), []);
    t.same(listStops(rollout.wait(1)), [rollout.getInstanceId('old')]);
  },
);

t.test('the rollout waits for no trial that sleeps, has woken or was cancelled', async (t) => {
  const rollout = Rollout.begin();
  rollout.submitWoken('new');
  rollout.run(rollout.submitWoken('old'), 'new');
  const cancelled = rollout.start('new');
  rollout.cancel(cancelled).fail(cancelled, { state: 'cancelled' });
  t.equal(rollout.keeps(), false);
});

t.test('the rollout waits for no trial of a handler that has passed', async (t) => {
  const rollout = Rollout.begin();
  rollout.start('new');
  rollout.succeed(rollout.start('new'));
  t.equal(rollout.keeps(), false);

  rollout.start('new', REPORT);
  t.equal(rollout.keeps(), true);
});

t.test(
  'If a failed trial is still under way, or has succeeded on the old version, the rollout waits',
  async (t) => {
    const [underWay, compared] = [Rollout.begin(), Rollout.begin()];
    underWay.wait(20_000).submitFailed(['new']);
    compared.wait(20_000).compare();

    for (const rollout of [underWay, compared]) {
      t.same(listStops(rollout.wait(29_999)), []);
      t.same(listStops(rollout.wait(1)), [rollout.getInstanceId('old')]);
    }
  },
);

t.test('the rollout does not wait for a backoff that outlasts the comparison', async (t) => {
  const waitsFor = (delay: number): boolean => {
    const rollout = Rollout.begin();
    rollout.submitFailed(['new'], { backoff: { delay, jitter: 0 } });
    return rollout.keeps();
  };
  t.same([29_999, 30_000].map(waitsFor), [true, false]);
});

t.test('the rollout does not wait for a comparison that has no failed trial left', async (t) => {
  const rollout = Rollout.begin().wait(30_000);
  rollout.start('new');
  rollout.cancel(rollout.submitFailed(['new']));
  t.equal(rollout.keeps(), false);
});

t.test('these waits do not count towards the progress deadline', async (t) => {
  const rollout = Rollout.begin({ update: { ...DEFAULT_UPDATE, progressDeadline: 5000 } });
  rollout.wait(20_000).submitFailed(['new']);
  t.match(rollout.wait(29_999).plan(), { stop: [], failure: null, isDone: false });
});

// --- Rollbacks and later updates ---

t.test(
  'If the rollout has failed, its version gets only the handlers that have passed',
  async (t) => {
    const rollout = Rollout.begin();
    rollout.succeed(rollout.start('new', REPORT));
    const [running, nonRetryable] = [rollout.start('new'), rollout.start('new')];
    const { probation } = rollout.abort().service;

    t.same([rollout.routeNew(), rollout.routeNew(REPORT)], ['abandoned', 'open']);
    t.equal(rollout.routeNew({ ...REPORT, ...ONCE }), 'open');
    t.equal(rollout.fail(running), 'rejected');
    t.equal(rollout.fail(rollout.start('new', REPORT)), 'rejected');
    t.equal(rollout.fail(nonRetryable, NON_RETRYABLE), 'failed for good');

    rollout.succeed(rollout.run(running, 'old'));
    t.equal(rollout.service.probation, probation, 'the evidence stays as it was');
  },
);

t.test('a trial that ends after the rollout has failed adds no evidence', async (t) => {
  const rollout = Rollout.begin();
  const id = rollout.run(rollout.submitFailed(['new', 'new']), 'old');
  const { probation } = rollout.abort().service;
  rollout.succeed(id);
  t.equal(rollout.service.probation, probation);
});

t.test('the failed version gets no task, even if the old version fails that task', async (t) => {
  const rollout = Rollout.begin().abort();
  t.equal(rollout.route(rollout.submitFailed(['old'])), 'abandoned');
  t.equal(rollout.route(rollout.submitWoken('old')), 'abandoned');
});

t.test('a task moves even if it fails after the rollback has ended', async (t) => {
  const failLate = (options = {}, failure: Failure = {}, change?: (late: Rollout) => unknown) => {
    const rollout = Rollout.begin().wait(30_000);
    const id = rollout.start('new', options);
    rollout.abort().stopInstance('new').register('new', { stopping: true }).complete();
    change?.(rollout);
    return rollout.fail(id, failure);
  };
  t.equal(failLate(), 'rejected');
  t.equal(failLate(ONCE), 'failed for good');
  t.equal(failLate({}, NON_RETRYABLE), 'failed for good');
  t.equal(failLate({}, { retryAfterMs: 1000 }), 'failed');

  const withoutOldWorker = (rollout: Rollout) => rollout.loseNode('old');
  const notClosing = (rollout: Rollout) => rollout.register('new');
  t.equal(failLate({}, {}, withoutOldWorker), 'failed');
  t.equal(failLate({}, {}, notClosing), 'failed');
});

t.test('a closing worker of a version that has not failed gets no such move', async (t) => {
  const restored = Rollout.begin().abort().complete().startWorker('second old');
  const id = restored.start('old');
  t.equal(restored.register('old', { stopping: true }).fail(id), 'failed');

  const superseded = Rollout.begin();
  const trial = superseded.start('new');
  superseded.update().startInstance('third').complete();
  superseded.register('third').register('new', { stopping: true });
  t.equal(superseded.fail(trial), 'failed');

  const older = Rollout.begin();
  const longJob = older.start('old');
  older.complete().update().startWorker('third').abort().complete();
  t.equal(older.register('old', { stopping: true }).fail(longJob), 'failed');
});

t.test(
  'nor does a closing worker of the restored version, which was once on probation',
  async (t) => {
    const rollout = Rollout.begin()
      .complete()
      .update()
      .abort()
      .complete()
      .startWorker('second new');
    const id = rollout.start('new');
    t.equal(rollout.register('new', { stopping: true }).fail(id), 'failed');
  },
);

t.test('If the failed version had a stepMismatch, its trials get 30 s to finish', async (t) => {
  const abortAfter = (failure: Failure, addTrial: (rollout: Rollout) => unknown): Rollout => {
    const rollout = Rollout.begin();
    rollout.compare({}, failure);
    addTrial(rollout);
    return rollout.wait(5000).abort();
  };
  const beginsThere = (rollout: Rollout) => rollout.submitWoken('new');
  const beginsOnOld = (rollout: Rollout) => rollout.run(rollout.submitWoken('old'), 'new');

  const rollout = abortAfter(MISMATCH, beginsThere);
  t.equal(rollout.keeps(1), false);
  t.same(listStops(rollout.wait(29_999)), []);
  t.same(listStops(rollout.wait(1)), [rollout.getInstanceId('new')]);

  t.equal(abortAfter(BAD_SCHEMA, beginsThere).keeps(2), false);
  t.equal(abortAfter(MISMATCH, beginsOnOld).keeps(2), false);
});

t.test(
  'If you apply a third version during the rollout, it is compared with the first',
  async (t) => {
    const rollout = Rollout.begin().wait(10_000).update();
    t.same(listStops(rollout), [rollout.getInstanceId('new')]);

    rollout.startWorker('third');
    t.same([rollout.routeNew({}, 'new'), rollout.routeNew({}, 'third')], ['open', 'preferred']);
    t.equal(rollout.routeNew(ONCE, 'new'), 'abandoned');
    t.equal(rollout.fail(rollout.failStep(rollout.start('new'))), 'rejected');
    rollout.succeed(rollout.finishStep(rollout.start('new')));
    t.match(rollout.service.probation, { version: 3, handlers: [] });

    const id = rollout.submitFailed(['third', 'third']);
    t.same([rollout.route(id, 'new'), rollout.route(id, 'old')], ['moved', 'preferred']);
  },
);

t.test('the evidence about the third version says nothing about the second', async (t) => {
  const rollout = Rollout.begin().update().startWorker('third');
  rollout.succeed(rollout.start('new'));
  t.equal(rollout.mailState, 'untried');

  rollout.submitFailed(['third']);
  t.equal(rollout.routeNew({}, 'new'), 'open');
  rollout.succeed(rollout.start('third'));
  t.equal(rollout.routeNew(ONCE, 'new'), 'abandoned');
});

t.test('until the third version has a worker, the second is judged by its record', async (t) => {
  const rollout = Rollout.begin();
  rollout.submitFailed(['new'], REPORT);
  rollout.update();
  t.same(
    [{}, ONCE, REPORT].map((options) => rollout.routeNew(options)),
    ['open', 'abandoned', 'abandoned'],
  );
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
  t.equal(rollout.mailState, 'notCompared');
});

t.test(
  'If the service has update: { probation: false }, no task is a trial or moves',
  async (t) => {
    const fromTheStart = Rollout.begin(WITHOUT_PROBATION);
    const afterASecondVersion = Rollout.begin().update(WITHOUT_PROBATION);
    for (const rollout of [fromTheStart, afterASecondVersion]) {
      t.same([rollout.routeNew(), rollout.routeNew(ONCE)], ['open', 'open']);
      t.equal(rollout.failOn('new', rollout.submitFailed(['new'])), 'failed');
    }
    t.equal(fromTheStart.service.probation, undefined);
  },
);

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
