/** A rollout waits for the workers in its instances, and warns about their handlers. */

import { listProbationRemarks } from '../../../src/cli/commands/rollout.ts';
import {
  findInstanceOf,
  listServiceWorkers,
} from '../../../src/cluster/queries/services/instance-workers.ts';
import { nodeId } from '../../../src/model/ids.ts';
import { INSTANCE_PROOF_VARIABLE } from '../../../src/model/node.ts';
import { must } from '../../../src/model/util/invariant.ts';
import type { Assignment } from '../../../src/protocol/schemas/workers.ts';
import { DATA, runs, Shop, UPDATE } from '../../support/deployments/shop.ts';
import t from '../../support/exact-tap.ts';
import { callerOf } from '../../support/services/service-cluster.ts';

const SHORT = { ...UPDATE, healthyDeadline: 2000, progressDeadline: 6000 };

const file = (program: string, update: object = {}, others: object = {}) => ({
  services: { worker: runs(program, { update: { ...SHORT, ...update } }), ...others },
});

/** Waits until an instance runs this program. */
async function findInstance({ cluster }: Shop, program: string): Promise<Assignment> {
  await cluster.elapse(500);
  const runsIt = ({ run }: Assignment) => run.type === 'exec' && run.argv[0] === program;
  return must(cluster.listAssignments().findLast(runsIt), `an instance runs ${program}`);
}

const toClaim = ({ taskId, epoch, run }: Assignment) => ({
  taskId,
  epoch,
  proof: run.type === 'exec' ? run.env?.[INSTANCE_PROOF_VARIABLE] : undefined,
});

const register = ({ cluster }: Shop, id: string, instance?: object, handlers = ['mail']) =>
  cluster.joinWith(id, { capabilities: { programs: false, handlers }, instance });

/** Registers a worker from the instance that runs this program. The node has the program's name. */
async function startWorker(shop: Shop, program: string, handlers = ['mail']): Promise<void> {
  await register(shop, program, toClaim(await findInstance(shop, program)), handlers);
}

async function openWithWorker(handlers = ['mail'], others: object = {}): Promise<Shop> {
  const shop = await Shop.open(file('v1', {}, others));
  await startWorker(shop, 'v1', handlers);
  return shop;
}

const submit = ({ cluster: { sim } }: Shop, name: string, options: object = {}) =>
  sim.wait(sim.submit(sim.leader, { run: { type: 'handler', name }, ...options }));

const getWarnings = async ({ cluster }: Shop, context = {}) =>
  (await cluster.call('getService', { params: { id: 'shop.worker' } }, context)).warnings;

t.test('a version whose worker never registers fails, and the old worker stays', async (t) => {
  const shop = await openWithWorker();
  const before = shop.instanceIds();
  await shop.apply(file('v2'));
  await shop.cluster.elapse(1000);
  t.match(await shop.cluster.get('shop.worker'), { counts: { unregistered: 1 }, blocked: null });

  await shop.cluster.restartManager();
  await shop.cluster.joinWith('w1', {});
  t.match((await shop.until('failed')).failure, { reason: /has not registered.*quorate logs/ });
  t.same(shop.instanceIds(), before);
});

t.test('the wait outlives the old worker, and a superseded rollout', async (t) => {
  const shop = await openWithWorker();
  await shop.apply(file('v2', { maxSurge: 0 }));
  await shop.untilRunning('worker', 'v2');
  await shop.apply(file('v3', { maxSurge: 0 }));

  await shop.until('failed');
  t.same(shop.running(), { worker: 'v1' });
});

t.test('a version that cannot go back stays failed until its worker registers', async (t) => {
  const withData = (program: string) => ({
    services: { worker: runs(program, { ...DATA, update: SHORT }) },
  });
  const shop = await Shop.open(withData('v1'));
  await startWorker(shop, 'v1');
  await shop.apply(withData('v2'));
  await shop.until('failed');
  await shop.cluster.elapse(2000);
  t.match(await shop.cluster.get('shop.worker'), { rollout: { state: 'failed' } });

  await startWorker(shop, 'v2');
  await shop.cluster.settle('shop.worker');
});

t.test('a slow worker has the longer of the two deadlines', async (t) => {
  for (const update of [{ healthyDeadline: 12_000 }, { progressDeadline: 12_000 }]) {
    const shop = await openWithWorker();
    await shop.apply(file('v2', { ...update, minHealthyTime: 2000 }));
    await shop.cluster.elapse(10_500);
    await startWorker(shop, 'v2');
    await shop.cluster.elapse(500);
    t.same(shop.running(), { worker: 'v1 v2' }, 'both workers run side by side for a while');
    await shop.until('succeeded');
  }
});

t.test('an instance can have several workers', async (t) => {
  const shop = await openWithWorker();
  const claim = toClaim(await findInstance(shop, 'v1'));
  await register(shop, 'second', claim, ['report']);
  await register(shop, 'second', claim, ['report']);

  const workers = listServiceWorkers(shop.cluster.state, 'shop.worker');
  t.match(workers, [{ node: { id: 'v1' } }, { node: { id: 'second' } }]);
});

t.test('a worker that cannot name its instance does not pass a rollout', async (t) => {
  const shop = await openWithWorker();
  await shop.apply(file('v2'));
  await findInstance(shop, 'v2');
  await register(shop, 'third-party');
  await t.resolves(shop.until('failed'));
});

t.test('a forged claim neither links a worker nor passes a rollout', async (t) => {
  const shop = await Shop.open();
  const { cluster } = shop;
  const token = {
    id: 'a',
    name: 'a',
    role: 'admin',
    hash: 'key',
    createdAt: 0,
    expiresAt: null,
  } as const;
  const { tokens } = cluster.state.access;
  tokens.set('a', token);
  await shop.deploy(file('v1'));
  await startWorker(shop, 'v1');
  await shop.apply(file('v2'));

  const old = toClaim(await findInstance(shop, 'v1'));
  const claim = toClaim(await findInstance(shop, 'v2'));
  for (const [index, proof] of [undefined, 'guess', old.proof].entries())
    await register(shop, `forger-${index}`, { ...claim, proof });
  await shop.until('failed');

  tokens.set('a', { ...token, hash: 'rotated' });
  await register(shop, 'v1', old);
  t.match(listServiceWorkers(cluster.state, 'shop.worker'), [{ node: { id: 'v1' } }]);
});

t.test('an instance of the same name in another cluster is not linked', async (t) => {
  const shop = await Shop.open(file('v1'));
  await register(shop, 'guest', { ...toClaim(await findInstance(shop, 'v1')), epoch: 999 });

  const { state } = shop.cluster;
  t.equal(
    findInstanceOf(state, must(state.nodes.get(nodeId('guest')), 'it has joined')),
    undefined,
  );
  await shop.deploy(file('v2'));
});

t.test('a service with a worker in only some instances needs probation: false', async (t) => {
  const withTwo = (program: string, update = {}) => ({
    services: { worker: runs(program, { replicas: 2, update: { ...SHORT, ...update } }) },
  });
  const shop = await Shop.open(withTwo('v1'));
  await startWorker(shop, 'v1');
  await shop.apply(withTwo('v2'));
  await shop.until('failed');

  await t.resolves(shop.deploy(withTwo('v2', { probation: false })));
});

t.test('handlers move to another service only with probation: false', async (t) => {
  const others = { mailer: runs('mailer') };
  const shop = await openWithWorker();
  await submit(shop, 'mail', { delay: 3_600_000 });
  await shop.apply(file('v2', {}, others));
  await startWorker(shop, 'mailer');
  await shop.until('failed');

  await t.resolves(shop.deploy(file('v2', { probation: false }, others)));
});

t.test('a new service that depends on this one does not hide a broken worker', async (t) => {
  const shop = await openWithWorker();
  await shop.apply(file('v2', {}, { mailer: runs('mailer', { dependsOn: ['worker'] }) }));
  await t.resolves(shop.until('failed'));
});

t.test('a second pool of workers does not hide that the first is broken', async (t) => {
  const others = { pool: runs('pool') };
  const shop = await openWithWorker(['mail'], others);
  await startWorker(shop, 'pool');
  await shop.apply(file('v2', {}, others));
  await t.resolves(shop.until('failed'));
});

t.test('a version without a worker needs probation: false', async (t) => {
  const shop = await openWithWorker();
  await submit(shop, 'mail', { delay: 3_600_000 });
  await shop.apply(file('v2'));
  await findInstance(shop, 'v2');

  await shop.deploy(file('v2', { probation: false }));
  t.match(await getWarnings(shop), [{ code: 'handlerMissing' }]);
});

t.test('a rollback to a version without a worker passes', async (t) => {
  const ways = [
    (shop: Shop) => shop.rollback(),
    (shop: Shop) => shop.cluster.rollback('shop.worker'),
  ];
  for (const rollBack of ways) {
    const shop = await Shop.open(file('v0'), file('v1'));
    await startWorker(shop, 'v1');
    await rollBack(shop);
    await t.resolves(shop.untilRunning('worker', 'v0'));
  }
});

t.test('a dropped handler causes a warning while tasks need it', async (t) => {
  const shop = await openWithWorker(['mail', 'report', 'unused']);
  await submit(shop, 'report', { delay: 3_600_000, queue: 'nightly' });
  await shop.apply(file('v2'));
  t.equal(await getWarnings(shop), undefined, 'the new handlers are not known yet');

  await startWorker(shop, 'v2');
  await shop.until('succeeded');
  t.match(await getWarnings(shop), [{ code: 'handlerMissing', text: /handler report, which 1 / }]);
  t.equal(await getWarnings(shop, callerOf('read', ['shop.*'])), undefined);

  await register(shop, 'elsewhere', undefined, ['report']);
  t.equal(await getWarnings(shop), undefined);
});

t.test('a handler that another application serves causes a warning', async (t) => {
  const shop = await openWithWorker(['mail', 'report']);
  await shop.apply({ name: 'preview', ...file('preview') });
  await startWorker(shop, 'preview');

  const text = /\(service preview\.worker\) also serves handler mail,/;
  t.match(await getWarnings(shop), [{ code: 'handlerShared', text }]);
  t.match(await getWarnings(shop, callerOf('read', ['shop.*'])), [{ text: /application also/ }]);
});

async function deployWorker(shop: Shop, program: string, update = {}): Promise<void> {
  await shop.apply(file(program, update));
  await startWorker(shop, program);
  await shop.until('succeeded');
}

t.test('the command line says what was not tried or not compared', async (t) => {
  const shop = await Shop.open();
  const getRemarks = async () => listProbationRemarks(await shop.cluster.get('shop.worker'));
  await deployWorker(shop, 'v1', { minHealthyTime: 2000 });
  t.same(await getRemarks(), [], 'a first version has no probation');

  await deployWorker(shop, 'v2');
  t.same(await getRemarks(), ['version 2: not tried: handler mail']);

  await deployWorker(shop, 'v3', { maxSurge: 0 });
  t.match(await getRemarks(), [/nothing was compared.*maxSurge/, /not tried: handler mail/]);
});
