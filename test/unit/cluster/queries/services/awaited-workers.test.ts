/** When a rollout waits for the worker of a new instance (queries/services/awaited-workers.ts). */

import {
  awaitsWorker,
  expectsWorker,
  listPreviousHandlers,
} from '../../../../../src/cluster/queries/services/awaited-workers.ts';
import { listWorkersOf } from '../../../../../src/cluster/queries/services/instance-workers.ts';
import type { Instance } from '../../../../../src/model/service.ts';
import { must } from '../../../../../src/model/util/invariant.ts';
import { times } from '../../../../support/cluster/story.ts';
import t from '../../../../support/exact-tap.ts';
import { Rollout, WITHOUT_PROBATION } from '../../../../support/probation/rollout.ts';

const BOTH = ['mail', 'report'];
const OTHER = { serviceId: 'other' };

const listPrevious = ({ state }: Rollout) => listPreviousHandlers(state, 'mailer');

const getInstance = (rollout: Rollout, name: string): Instance =>
  must(rollout.state.services.instances.get(rollout.getInstanceId(name)), 'the instance exists');

const isAwaited = (rollout: Rollout, name = 'new'): boolean =>
  awaitsWorker(rollout.state, rollout.service, getInstance(rollout, name));

/** The instance of version 2 is healthy, but its worker has not registered. */
const startUpdate = (rollout = new Rollout()): Rollout => rollout.update().startInstance('new');

/** Cluster version 11 guesses that an instance needs no worker, and its logs must still replay. */
function guessing(): Rollout {
  const rollout = new Rollout();
  rollout.state.version = { number: 11, release: '0.14.0', next: null };
  return rollout;
}

t.test('a rollout remembers up to 1,000 handlers of the version before it', async (t) => {
  t.same(new Rollout().update().service.rollout.previousHandlers, BOTH);
  t.same(listPreviousHandlers(new Rollout().state, 'another service'), []);

  const handlers = times(1001, (index) => `handler-${1000 + index}`);
  t.same(listPrevious(new Rollout({}, { handlers })), handlers.slice(0, 1000));

  const removed = new Rollout();
  removed.apply({ type: 'removeService', id: 'mailer' });
  t.same(listPrevious(removed), []);
});

t.test(
  'an unfinished rollout passes its handlers on, and a finished one looks again',
  async (t) => {
    const begin = () => new Rollout().update().startWorker('new', { handlers: ['print'] });
    t.same(listPrevious(begin()), BOTH);
    t.same(listPrevious(begin().complete()), ['print']);

    const rolledBack = begin().abort().complete();
    t.same(listPrevious(rolledBack.register('old', { handlers: ['mail'] })), ['mail']);
  },
);

t.test(
  'version 11 expects no worker if a current instance has long been healthy without one',
  async (t) => {
    const addInstance = () => guessing().startInstance('idle');
    t.same(listPrevious(new Rollout().startInstance('idle').wait(10_000)), BOTH);
    t.same(listPrevious(addInstance().wait(9999)), BOTH);
    t.same(listPrevious(addInstance().wait(10_000)), []);
    t.equal(isAwaited(startUpdate(addInstance().wait(10_000))), false);

    t.same(listPrevious(addInstance().setHealth('idle', 'unhealthy').wait(10_000)), BOTH);
    t.same(listPrevious(addInstance().endInstance('idle').wait(10_000)), BOTH);
    t.same(listPrevious(addInstance().update().startWorker('new').complete().wait(10_000)), BOTH);
  },
);

t.test('a rollout awaits the workers of its own version, until they have registered', async (t) => {
  const rollout = startUpdate().startInstance('second old', { version: 1 });
  t.same([isAwaited(rollout), isAwaited(rollout, 'second old')], [true, false]);
  t.equal(isAwaited(rollout.register('new')), false);
});

t.test('no worker is expected if the service has served no handler', async (t) => {
  const rollout = startUpdate(new Rollout({}, { handlers: [] }));
  t.equal(expectsWorker(rollout.service, getInstance(rollout, 'new')), false);
});

t.test('no worker is awaited in a rollback, afterwards, or without probation', async (t) => {
  t.equal(isAwaited(startUpdate(new Rollout(WITHOUT_PROBATION))), false);
  t.equal(isAwaited(startUpdate().complete()), false);
  t.equal(isAwaited(startUpdate().abort().startInstance('restored'), 'restored'), false);
});

t.test('an update that has failed and cannot go back still awaits its worker', async (t) => {
  const isAwaitedAfterFailure = (rollout: Rollout, name: string): boolean => {
    const { service, state } = rollout;
    const failed = { ...service, rollout: { ...service.rollout, state: 'failed' } } as const;
    return awaitsWorker(state, failed, getInstance(rollout, name));
  };
  const rolledBack = Rollout.begin().complete().rollBack().startInstance('restored');

  t.equal(isAwaitedAfterFailure(startUpdate(), 'new'), true);
  t.equal(isAwaitedAfterFailure(startUpdate(new Rollout(WITHOUT_PROBATION)), 'new'), false);
  t.equal(isAwaitedAfterFailure(rolledBack, 'restored'), false);
});

t.test(
  'version 11 awaits no worker once a younger service of the application has all handlers',
  async (t) => {
    const splitOff = (handlers: string[], settings = {}, first = guessing()): Rollout => {
      const rollout = startUpdate(first).update({ id: 'other', ...settings });
      return rollout.startWorker('other', { ...OTHER, handlers });
    };
    t.equal(isAwaited(splitOff(BOTH)), false);
    t.equal(isAwaited(splitOff(BOTH, {}, new Rollout())), true);
    t.equal(isAwaited(splitOff(['mail'])), true);
    t.equal(isAwaited(splitOff(BOTH, { application: 'blog' })), true);

    const removed = splitOff(BOTH);
    removed.apply({ type: 'removeService', id: 'other' });
    t.equal(isAwaited(removed), true);
  },
);

t.test("one instance's worker does not stand in for that of another instance", async (t) => {
  const rollout = new Rollout({}, { handlers: ['mail'] }).update().startInstance('new');
  t.equal(isAwaited(rollout.startWorker('second new')), true);
});

t.test(
  'in version 11, a service that is no younger takes over only the handlers that it has just gained',
  async (t) => {
    const addPool = (handlers: string[]): Rollout => {
      const rollout = guessing().update({ id: 'other' });
      const { createdAt } = rollout.service;
      rollout.state.services.put({ ...rollout.getService('other'), createdAt });
      return startUpdate(rollout.startWorker('other', { ...OTHER, handlers }).complete('other'));
    };
    const update = (rollout: Rollout) => rollout.update({ id: 'other' }).startWorker('next', OTHER);

    t.equal(isAwaited(addPool(BOTH)), true);
    t.equal(isAwaited(update(addPool(BOTH))), true);
    t.equal(isAwaited(update(addPool(['print']))), false);
  },
);

t.test('version 11 awaits no worker if a new service starts only after this rollout', async (t) => {
  const addDependent = (awaitedId: string, stableVersion: number | null): Rollout => {
    const rollout = startUpdate(guessing()).update({ id: 'other' });
    const other = rollout.getService('other');
    const hold = { previous: null, taskId: null, appliedWith: [{ id: awaitedId, version: 2 }] };
    const versions = other.versions.map((version) => ({ ...version, hold }));
    rollout.state.services.put({ ...other, versions, stableVersion });
    return rollout;
  };
  t.equal(isAwaited(addDependent('mailer', null)), false);
  t.equal(isAwaited(addDependent('database', null)), true);
  t.equal(isAwaited(addDependent('mailer', 1)), true);
});

t.test('only version 11 accepts a new worker that cannot name its instance', async (t) => {
  t.equal(isAwaited(startUpdate().register('unnamed', { handlers: ['mail'] })), true);

  const rollout = startUpdate(guessing())
    .addInstance('pending')
    .startInstance('second old', { version: 1 });
  rollout.register('unrelated', { handlers: ['print'] }).register('unproven', { instance: null });
  rollout.register('unrelated', { session: rollout.getNode('unrelated').session } as never);
  t.equal(isAwaited(rollout), true);

  rollout.register('unnamed', { handlers: ['mail'] });
  t.same([isAwaited(rollout), isAwaited(rollout, 'pending')], [false, true]);
  t.equal(getInstance(rollout, 'second old').registeredAt, undefined);
});

t.test('only the first worker of an awaited instance is progress of the rollout', async (t) => {
  const rollout = startUpdate().wait(20_000).register('new');
  const registeredAt = rollout.nowMs;
  const { instance } = rollout.getNode('new');
  rollout.wait(20_000).register('new').register('second process', { instance });

  t.equal(rollout.service.rollout.progressAt, registeredAt + 10_000);
  t.match(getInstance(rollout, 'new'), { registeredAt, workerIds: ['new', 'second process'] });
});

t.test('a worker belongs to an instance only under the epoch of that instance', async (t) => {
  const rollout = Rollout.begin();
  const { taskId, epoch } = must(rollout.getNode('new').instance, 'the worker names its instance');
  rollout.register('stale', { instance: { taskId, epoch: (epoch - 1) as typeof epoch } });
  t.equal(rollout.routeNew({ maxAttempts: 1 }, 'stale'), 'open');

  rollout.register('new', { instance: rollout.getNode('old').instance });
  t.same(listWorkersOf(rollout.state, getInstance(rollout, 'new')), []);
});
