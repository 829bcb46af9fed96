/**
 * The worker that stays on standby while its application goes back
 * (queries/services/standby-workers.ts).
 */

import {
  findOutgoingSubmitter,
  isOnStandby,
  listPossibleSubmitters,
} from '../../../../../src/cluster/queries/services/standby-workers.ts';
import { DEFAULT_UPDATE, type ServiceSettings } from '../../../../../src/model/service.ts';
import { must } from '../../../../../src/model/util/invariant.ts';
import t from '../../../../support/exact-tap.ts';
import {
  BAD_SCHEMA,
  REPORT,
  Rollout,
  WITHOUT_PROBATION,
} from '../../../../support/probation/rollout.ts';

const SHOP = { application: 'shop' };
const WEB = { serviceId: 'web' };
const ONLY_MAIL = { handlers: ['mail'] };

/** Version 2 of the mailer has completed its rollout, and is now being rolled back. */
function rollBackMailer(settings: Partial<ServiceSettings> = SHOP): Rollout {
  return Rollout.begin(settings).stopInstance('old').endInstance('old').complete().rollBack();
}

/** Adds a service whose version 2 runs in the instance that has the service's name. */
function addService(rollout: Rollout, id: string, settings: Partial<ServiceSettings> = {}) {
  for (const name of [`old ${id}`, id])
    rollout
      .update({ id, ...settings })
      .startInstance(name, { serviceId: id })
      .complete(id);
  return rollout.stopInstance(`old ${id}`).endInstance(`old ${id}`);
}

/** The mailer is back, and the web server has just begun to go back. */
function rollBackShop(web: Partial<ServiceSettings> = {}, mailer: Partial<ServiceSettings> = {}) {
  const rollout = rollBackMailer({ ...SHOP, ...mailer }).startWorker('restored', ONLY_MAIL);
  return addService(rollout.wait(10_000), 'web', web).rollBack('web');
}

const findAwaited = ({ state, service, nowMs }: Rollout): string | undefined =>
  findOutgoingSubmitter(state, service, nowMs)?.id;

function isStandingBy(rollout: Rollout, name: string): boolean {
  const instance = rollout.state.services.instances.get(rollout.getInstanceId(name));
  return isOnStandby(rollout.state, must(instance, 'the instance exists'));
}

t.test('standby begins when all replicas of the restored version are healthy', async (t) => {
  const rollout = rollBackMailer({ ...SHOP, replicas: 2 }).startWorker('restored');
  rollout.startWorker('second restored').setHealth('second restored', 'unhealthy');
  t.equal(isStandingBy(rollout, 'new'), false);
  t.equal(rollout.routeNew(), 'open');

  rollout.setHealth('second restored', 'healthy');
  t.same([isStandingBy(rollout, 'new'), isStandingBy(rollout, 'restored')], [true, false]);
  t.same([rollout.routeNew(), rollout.routeNew({}, 'restored')], ['standby', 'open']);

  rollout.apply({ type: 'scaleService', id: 'mailer', replicas: 0 });
  t.equal(isStandingBy(rollout, 'new'), false);
});

t.test('only a proven worker of an application, without a route, stays on standby', async (t) => {
  const hasStandby = (rollout: Rollout): boolean =>
    rollout.state.services.returningWorkers.size > 0;
  const route = { host: 'mail.example.com', port: 'http' };

  t.equal(hasStandby(rollBackMailer()), true);
  t.equal(hasStandby(rollBackMailer({})), false);
  t.equal(hasStandby(rollBackMailer({ ...SHOP, ...WITHOUT_PROBATION })), false);
  t.equal(hasStandby(rollBackMailer({ ...SHOP, route })), false);
  t.equal(hasStandby(Rollout.begin(SHOP)), false, 'an update is no rollback');
  t.equal(hasStandby(Rollout.begin(SHOP).abort()), false, 'that version has never been stable');
  t.same([...rollBackShop().state.services.returningWorkers.keys()], ['mailer']);
});

t.test(
  'a worker on standby gets only the tasks that the restored version cannot run',
  async (t) => {
    const rollout = rollBackMailer().startWorker('restored', { ...ONLY_MAIL, slots: 1 });
    const id = rollout.start('restored');
    rollout.submit();
    t.same(rollout.place(), []);

    rollout.submit(REPORT);
    t.same(rollout.place(), ['new']);
    rollout.fail(id, BAD_SCHEMA);
    t.equal(rollout.route(id), 'open');

    t.equal(rollout.register('restored', { stopping: true }).routeNew(), 'open');
  },
);

t.test('that is also true of a handler that has passed its probation', async (t) => {
  const rollout = Rollout.begin(SHOP).pass().stopInstance('old').endInstance('old');
  rollout.complete().rollBack().startWorker('restored', { slots: 1 }).start('restored');
  rollout.submit();
  t.same(rollout.place(), []);
});

t.test('a worker that names no instance may belong to the restored version', async (t) => {
  const rollout = rollBackMailer().startInstance('restored');
  t.equal(rollout.routeNew(), 'open');
  t.equal(rollout.register('unnamed').routeNew(), 'standby');
  t.equal(rollout.routeNew({}, 'unnamed'), 'open');
  t.equal(rollout.loseNode('unnamed').routeNew(), 'open');

  rollout.register('unnamed').register('restored', ONLY_MAIL);
  t.equal(rollout.routeNew(REPORT), 'open', 'but not if that version names its workers');
});

t.test('the scheduler keeps a task for a restored worker that names no instance', async (t) => {
  const rollout = rollBackMailer().startInstance('restored').register('unnamed', { slots: 1 });
  rollout.start('unnamed');
  rollout.submit();
  t.same(rollout.place(), []);
});

t.test('the worker stays until the outgoing web server has had its last requests', async (t) => {
  const rollout = rollBackShop().startInstance('restored web', WEB);
  t.same(rollout.plan().stop, []);
  t.equal(findAwaited(rollout.stopInstance('web')), 'web');

  rollout.endInstance('web');
  t.match(rollout.plan().stop, [{ id: rollout.getInstanceId('new') }]);
});

t.test('the worker does not wait for a web server that is unhealthy or slow to stop', async (t) => {
  t.equal(findAwaited(rollBackShop().setHealth('web', 'unhealthy')), undefined);
  t.equal(findAwaited(rollBackShop().stopInstance('web').wait(60_000)), undefined);
});

t.test('the worker waits for half of the shorter progress deadline', async (t) => {
  const short = { update: { ...DEFAULT_UPDATE, progressDeadline: 60_000 } };
  for (const rollout of [rollBackShop(short), rollBackShop({}, short)]) {
    t.equal(findAwaited(rollout.wait(29_999)), 'web');
    t.equal(findAwaited(rollout.wait(1)), undefined);
  }
});

t.test('the worker gives up its room once a web server has been pending for 5 s', async (t) => {
  const rollout = rollBackShop().wait(10_000).addInstance('restored web', WEB);
  t.equal(findAwaited(rollout.wait(4999)), 'web');
  t.equal(findAwaited(rollout.wait(1)), undefined);
});

t.test('the worker waits only for services of its application that are going back', async (t) => {
  t.equal(findAwaited(rollBackShop({ application: 'blog' })), undefined);

  const rollout = addService(rollBackMailer().startWorker('restored'), 'web').update({ id: 'web' });
  t.equal(findAwaited(rollout), undefined);

  const listIds = (id: string): string[] =>
    listPossibleSubmitters(rollout.state, rollout.getService(id)).map((other) => other.id);
  t.same([listIds('mailer'), listIds('web')], [['web'], []]);
});

t.test('two workers on standby do not wait for each other', async (t) => {
  const rollout = addService(rollBackMailer().startWorker('restored'), 'web');
  rollout.register('web').rollBack('web');
  t.equal(findAwaited(rollout), 'web');
  t.equal(findAwaited(rollout.startWorker('restored web', WEB)), undefined);
});
