/** A replica keeps its place. In all these tests, jobs that never end wait for every free slot. */

import { formatNodeTable } from '../../../src/cli/lib/describe.js';
import { findVersionNodes } from '../../../src/cluster/queries/places.js';
import type { TaskId } from '../../../src/model/ids.js';
import type { Task } from '../../../src/model/model.js';
import type { Service } from '../../../src/model/service.js';
import type { ServiceDefinition } from '../../../src/protocol/schemas/services.js';
import { explain as explainTask } from '../../../src/scheduler/explain/explain.js';
import { PortPool } from '../../../src/worker/services/ports.js';
import t from '../../exact-tap.js';
import { callerOf, type FakeWorker, idsOf, nodesOf, ServiceCluster } from './helpers.js';

const SLOTS = 3;
const update = { minHealthyTime: 0 };
const PLAIN = { update: { ...update, maxSurge: 0 } };
const DB = { volumes: [{ name: 'db' }], update };
const WEB = { ports: [{ name: 'http', static: 8080 }], update };

const submit = (c: ServiceCluster, id: string, options: object = {}) =>
  c.call('submitTask', {
    body: { id, run: { type: 'handler', name: 'work' }, priority: 1000, ...options },
  });

async function open(services: Record<string, ServiceDefinition>, zones = ['a']) {
  const c = await ServiceCluster.open(zones, SLOTS);
  for (const [id, definition] of Object.entries(services)) await c.deploy(id, definition);
  for (let index = 0; index < 12; index++) await submit(c, `job-${index}`);
  await c.elapse(200);
  return c;
}

const listJobs = (c: ServiceCluster, nodeId = 'w1'): string[] =>
  [...(c.workers.get(nodeId) as FakeWorker).attempts.values()]
    .map(({ taskId }) => taskId)
    .filter((id) => id.startsWith('job-'));

async function endJob(c: ServiceCluster, nodeId = 'w1'): Promise<void> {
  await c.crash(listJobs(c, nodeId)[0] as string, 0);
  await c.elapse(200);
}

const crash = async (c: ServiceCluster, id = 's') => c.crash(idsOf(await c.get(id))[0] as string);

const EVENTS: Record<string, (c: ServiceCluster, given: ServiceDefinition) => Promise<unknown>> = {
  'a crash': (c) => crash(c),
  'an update': (c, given) => c.apply('s', { ...given, env: { V: '2' } }),
  'a cancel': async (c) =>
    c.call('cancelTask', { params: { id: idsOf(await c.get('s'))[0] }, body: {} }),
  'a drain that is undone': async (c) => {
    await c.call('drainNode', { params: { id: 'w1' }, query: { deadline: '1ms' } });
    await c.elapse(1000);
    await c.call('undrainNode', { params: { id: 'w1' } });
  },
  'a reboot': async (c) => {
    c.workers.get('w1')?.attempts.clear();
    await c.join('w1', 'a', SLOTS, { incarnation: 'i2' });
  },
  'a crash and a new leader': async (c) => {
    await crash(c);
    const { leader } = c.sim;
    c.sim.crash(leader);
    await c.sim.wait(c.sim.boot(leader));
    await c.sim.until(() => c.sim.leading !== null, 'there is a leader');
    await c.join('w1', 'a', SLOTS);
  },
};

const KINDS: Record<string, ServiceDefinition> = {
  'a replica': PLAIN,
  'a replica with a volume': DB,
  'a replica with a static port': WEB,
  'a global service': { ...PLAIN, mode: 'global' },
};
for (const [kind, definition] of Object.entries(KINDS))
  t.test(`no job delays ${kind}`, async (t) => {
    const c = await open({ s: definition });
    for (const [name, event] of Object.entries(EVENTS)) {
      const before = c.startTimes.length;
      await event(c, definition);
      await c.elapse(200);
      await c.settle('s');
      t.ok(c.startTimes.length > before, name);
      t.equal(listJobs(c).length, SLOTS - 1, name);
    }
  });

t.test('kept room is shown, and scaling away frees it', async (t) => {
  const c = await open({ s: DB });
  await submit(c, 'writer', { volumes: [{ name: 'db' }], resources: { slots: 0 } });
  await crash(c);
  const explain = async (id: string, caller = {}) =>
    (await c.call('explainTask', { params: { id } }, caller)).nodes[0]?.reasons;
  t.same(await explain('job-11'), [
    { code: 'roomKept', detail: 'its free slots are kept for service s' },
  ]);
  t.match(await explain('writer'), [{ detail: 'volume db is kept for service s' }]);
  t.match(await explain('job-11', callerOf('read', ['work'])), [
    { detail: /for another service$/ },
  ]);
  const { nodes } = await c.call('listNodes');
  t.match(nodes, [{ used: { slots: 2 }, kept: { slots: 1 } }]);
  t.match(formatNodeTable(nodes, 0), /KEPT.*\n.* 1 slot /);
  await c.settle('s');
  t.match(await c.call('getTask', { params: { id: 'writer' } }), { state: 'pending' });
  await c.scale('s', 0);
  await c.elapse(500);
  t.match(await c.call('getTask', { params: { id: 'writer' } }), { state: 'running' });
  t.equal(listJobs(c).length, SLOTS);
  await c.scale('s', 1);
  await c.crash('writer', 0);
  await c.elapse(500);
  await endJob(c);
  t.same(nodesOf(await c.settle('s')), ['w1']);
});

t.test('no other service takes the room, or keeps a replica from it', async (t) => {
  const c = await open({ s: DB });
  await c.apply('large', { resources: { slots: 2 } });
  await c.apply('port', WEB);
  await c.apply('small', {});
  await c.elapse(500);
  await crash(c);
  await c.settle('s');
  await c.deploy('s', { ...DB, env: { V: '2' } });
  t.same(listJobs(c), ['job-0', 'job-1']);
});

t.test(
  'a surge gets the next free slot of any node, and one is enough for the update',
  async (t) => {
    const c = await open({ s: { replicas: 2 } }, ['a', 'a', 'a']);
    await c.apply('s', { env: { V: '2' }, update });
    await c.elapse(1000);
    await endJob(c, 'w3');
    t.equal((await c.settle('s')).version, 2);
    await c.elapse(500);
    t.equal([...c.workers.keys()].flatMap((id) => listJobs(c, id)).length, 3 * SLOTS - 2);
  },
);

t.test('a replica that grows serves until it has collected its room', async (t) => {
  const c = await open({ s: DB });
  const before = await c.listed('s');
  await c.apply('s', { ...DB, resources: { slots: 3 } });
  await endJob(c);
  await c.elapse(1000);
  t.same(await c.listed('s'), before);
  await endJob(c);
  t.equal((await c.settle('s')).version, 2);
});

t.test('an update that shrinks a replica keeps the room for its rollback', async (t) => {
  const c = await open({ s: { ...PLAIN, resources: { slots: 2 } } });
  await c.apply('s', { ...PLAIN, command: ['crash'] });
  await c.until('s', ({ rollout }) => rollout.state === 'rolledBack');
  await c.deploy('s', PLAIN);
  await c.elapse(200);
  t.equal(listJobs(c).length, 2);
});

t.test('a static port moves only after repeated failures', async (t) => {
  const c = await ServiceCluster.open(['a', 'a']);
  await c.deploy('s', WEB);
  for (const nodeId of ['w1', 'w1', 'w2']) {
    await crash(c);
    t.same(nodesOf(await c.settle('s')), [nodeId]);
  }
});

const MOVES: Record<string, (c: ServiceCluster, given: ServiceDefinition) => unknown> = {
  'a drain': (c) => c.call('drainNode', { params: { id: 'w1' }, body: {} }),
  'a lost node': (c) => c.kill('w1'),
  'a broken node': (c) => crash(Object.assign(c, { brokenNodeId: 'w1' })),
  'a new constraint': (c, given) =>
    c.apply('s', { ...given, constraints: [{ label: 'zone', operator: 'in', values: ['b'] }] }),
};
for (const [name, event] of Object.entries(MOVES))
  t.test(
    `after ${name}, a replica gets the next free slot, and gives up its old place`,
    async (t) => {
      for (const definition of [WEB, { update }]) {
        const c = await open({ s: definition }, ['a', 'b']);
        await event(c, definition);
        await c.elapse(8000);
        await endJob(c, 'w2');
        await c.until('s', (view) => nodesOf(view).join() === 'w2' && view.state === 'ready');
        await c.elapse(500);
        t.match(c.state.services.byId.get('s')?.places, [{ nodeId: 'w2', replicas: 1 }]);
      }
    },
  );

t.test('a held version has its place before its first instance', async (t) => {
  const c = await open({});
  await c.apply('s', { ...WEB, beforeRollout: { command: ['migrate'] } });
  await c.until('s', ({ blocked }) => /beforeRollout task, which is running/.test(blocked ?? ''));
  const service = c.state.services.byId.get('s') as Service;
  t.same(findVersionNodes(c.state, service), ['w1']);
  await endJob(c);
  await c.crash(service.beforeRolloutTaskId as string, 0);
  t.same(nodesOf(await c.settle('s')), ['w1']);
});

t.test(
  'a static port is not picked for others, even while its service is scaled away',
  async (t) => {
    const c = await ServiceCluster.open(['a']);
    await c.deploy('early', { ports: ['http'] });
    await c.apply('s', { ports: [{ name: 'http', static: 19_300 }], replicas: 0 });
    await c.deploy('other', { ports: ['http'] });
    const { instance } = [...(c.workers.get('w1') as FakeWorker).attempts.values()].at(-1) ?? {};
    const pool = new PortPool({ uint32: () => 0 } as never, [19_300, 19_399]);
    t.same(instance?.staticPorts, [19_300]);
    t.not(await pool.take(undefined, instance?.staticPorts), 19_300);
  },
);

t.test('a static port that must move gets the next free slot of any node', async (t) => {
  for (const name of ['a drain', 'a lost node'])
    for (const nodeId of ['w2', 'w3']) {
      const c = await open({ s: WEB }, ['a', 'a', 'a']);
      await MOVES[name]?.(c, WEB);
      await c.elapse(8000);
      await endJob(c, nodeId);
      await c.elapse(1000);
      t.same(nodesOf(await c.get('s')), [nodeId], name);
      t.match(c.state.services.byId.get('s')?.places, [{ nodeId }]);
    }
});

t.test('a replica that stops for room on another node has that room', async (t) => {
  const c = await ServiceCluster.open(['a'], SLOTS);
  await c.deploy('s', PLAIN);
  for (const id of ['job-0', 'job-1']) await submit(c, id);
  await c.elapse(200);
  await c.join('w2', 'a', SLOTS);
  c.holdsStops = true;
  await c.apply('s', { ...PLAIN, resources: { slots: 2 } });
  await c.until('s', ({ instances }) => instances[0]?.state === 'stopping');
  t.ok(c.preflights.includes('w2'), 'and has passed a preflight there');
  for (const id of ['job-2', 'job-3', 'job-4']) await submit(c, id);
  await c.elapse(200);
  c.holdsStops = false;
  t.match(await c.settle('s'), { instances: [{ version: 2, nodeId: 'w2' }] });
});

t.test('a pause keeps no service down, unless the cluster was restored', async (t) => {
  const c = await open({ s: DB });
  await c.call('pause', { body: {} });
  await endJob(c);
  for (const event of Object.values(EVENTS)) {
    await event(c, DB);
    await c.elapse(200);
    await c.settle('s');
  }
  t.same(listJobs(c), []);
  await c.pauseAsRestored();
  t.match(await c.call('pause', { body: {} }), { paused: [{ queue: null }] });
  await crash(c);
  await c.until('s', ({ blocked }) => /during a pause/.test(blocked ?? ''));
  await c.call('resume', { body: {} });
  await c.settle('s');
});

t.test('an update stops nothing while a restored cluster is paused', async (t) => {
  const c = await open({ s: DB });
  const before = await c.listed('s');
  await c.apply('s', { ...DB, resources: { slots: 2 } });
  await c.elapse(1000);
  await c.pauseAsRestored();
  await endJob(c);
  await c.elapse(1000);
  t.same(await c.listed('s'), before);
  await c.call('resume', { body: {} });
  t.equal((await c.settle('s')).version, 2);
});

t.test(
  'a schedule that would wait for the volume is refused, and a task is an alert',
  async (t) => {
    const c = await ServiceCluster.open(['a']);
    const task = {
      run: { type: 'handler', name: 'work' },
      volumes: [{ name: 'db', shared: true }],
    };
    const refusal = { code: 'volumeConflict', message: /service s writes to volume db too/ };
    const services = { s: { ...DB, command: ['serve'] } };
    await t.rejects(
      c.call('apply', { body: { services, schedules: { b: { every: '1h', task } } } }),
      refusal,
    );
    await c.deploy('s', DB);
    const schedule = (more: object) =>
      c.call('upsertSchedule', { body: { id: 'b', every: '1h', ...more } });
    await t.rejects(schedule({ task }), refusal);
    await t.rejects(schedule({ workflow: { tasks: [{ id: 'a', ...task }] } }), refusal);
    await schedule({ task: { ...task, volumes: [{ name: 'db', readOnly: true }] } });
    await submit(c, 'writer', task);
    t.match((await c.call('getOverview')).alerts, [
      { code: 'taskUnschedulable', text: /scale that service to 0/ },
    ]);
  },
);

const MOUNTED = { image: 'db', mounts: [{ source: '/srv', target: '/data' }], update };
const EXCLUSIVE = { exclusive: true, update };
for (const [kind, given] of Object.entries({ volume: DB, mount: MOUNTED, lease: EXCLUSIVE }))
  t.test(`a replica with a ${kind} gets the node that has room first`, async (t) => {
    for (const winner of ['awaited', 'other']) {
      const definition = { ...given, resources: { slots: 2 } };
      const c = await open(given === EXCLUSIVE ? { s: definition } : {}, ['a', 'a', 'a']);
      await c.call('drainNode', { params: { id: 'w1' } });
      await c.apply('s', definition);
      await c.elapse(8000);
      const getPlaces = () => c.state.services.byId.get('s')?.places;
      const awaited = getPlaces()?.at(-1)?.nodeId as string;
      const other = awaited === 'w2' ? 'w3' : 'w2';
      await endJob(c, awaited);
      await endJob(c, other);
      t.same([listJobs(c, awaited).length, listJobs(c, other).length], [2, 3], 'one node collects');
      const worker = c.workers.get(winner === 'other' ? other : awaited) as FakeWorker;
      const ended = [...worker.attempts.values()].slice(0, winner === 'other' ? 2 : 1);
      for (const { epoch } of ended) worker.attempts.delete(epoch);
      await c.report(
        worker,
        ended.map(({ taskId, epoch }) => ({ taskId, epoch, state: 'succeeded' })),
      );
      if (winner === 'other') {
        const scheduler = c.sim.leader.replica.leadership?.placement.scheduler ?? null;
        const { nodes } = explainTask(c.state, c.state.tasks.get('job-11' as TaskId) as Task, {
          scheduler,
        });
        t.match(nodes.find(({ nodeId }) => nodeId === other)?.reasons, [
          { detail: /reserved for a waiting replica of service s$/ },
        ]);
      }
      await c.elapse(2000);
      t.same(nodesOf(await c.get('s')), [worker.id], winner);
      t.match(getPlaces(), [{ nodeId: worker.id }]);
      t.equal(listJobs(c, 'w2').length + listJobs(c, 'w3').length, 4, 'no room idles');
    }
  });

t.test('the new volume of a job is created on the node that has room first', async (t) => {
  for (const nodeId of ['w1', 'w2']) {
    const c = await ServiceCluster.open(['a', 'a'], 1);
    for (const id of ['job-0', 'job-1']) await submit(c, id);
    await submit(c, 'writer', { volumes: [{ name: 'db' }] });
    await c.elapse(1000);
    await endJob(c, nodeId);
    await c.elapse(1000);
    t.match(await c.call('getTask', { params: { id: 'writer' } }), { state: 'running', nodeId });
  }
});

const getTask = (c: ServiceCluster, id: string) => c.call('getTask', { params: { id } });

/** Two full nodes, and a backlog of two jobs before the writer and six behind it. */
async function openWithWriter(slots: number, options: object = {}) {
  const c = await ServiceCluster.open(['a', 'a'], slots);
  for (let index = 0; index < 2 * slots + 8; index++) {
    if (index === 2 * slots + 2)
      await submit(c, 'writer', { volumes: [{ name: 'db' }], ...options });
    await submit(c, `job-${index}`);
  }
  await c.elapse(1000);
  return c;
}

t.test('in a backlog, a job with a new volume gets its turn on any node', async (t) => {
  for (const slots of [1, 2])
    for (const [first, nodeId] of [
      ['w1', 'w2'],
      ['w2', 'w1'],
    ]) {
      const c = await openWithWriter(slots, { resources: { slots } });
      await endJob(c, first);
      await endJob(c, first);
      t.equal(c.state.volumes.byName.size, 0, 'older jobs go first');
      t.same((await c.call('getOverview')).alerts, []);
      t.not((await getTask(c, 'writer')).pendingReason, 'noSuchNode');
      for (let ended = 0; ended < slots; ended++) await endJob(c, nodeId);
      await c.elapse(500);
      t.match(await getTask(c, 'writer'), { state: 'running', nodeId }, `${slots} slots`);
    }
});

t.test('one free slot binds one of many new volumes', async (t) => {
  const c = await ServiceCluster.open(['a', 'a'], 1);
  for (let index = 0; index < 40; index++)
    await submit(c, `job-${index}`, { volumes: [{ name: `v${index}` }] });
  await c.elapse(1000);
  for (let index = 2; index < 6; index++) {
    await endJob(c, 'w2');
    await c.elapse(500);
    t.same([listJobs(c, 'w2'), c.state.volumes.byName.size], [[`job-${index}`], index + 1]);
  }
});

t.test('a node that does not create the volume keeps no room for ever', async (t) => {
  for (const isCancelled of [true, false]) {
    const c = await openWithWriter(1);
    await endJob(c);
    await endJob(c);
    c.brokenNodeId = 'w1';
    await endJob(c);
    t.match(await getTask(c, 'job-4'), { state: 'pending', nodeId: null });
    if (isCancelled) await c.call('cancelTask', { params: { id: 'writer' }, body: {} });
    await c.elapse(isCancelled ? 500 : 11_000);
    t.match(await getTask(c, 'job-4'), { attempts: [{ nodeId: 'w1' }] });
    await endJob(c, 'w2');
    t.match(await getTask(c, 'writer'), { state: isCancelled ? 'cancelled' : 'running' });
  }
});

t.test('jobs with new volumes follow priorities and the limit of their queue', async (t) => {
  const c = await ServiceCluster.open(['a', 'a'], 2);
  await c.call('apply', { body: { queues: { one: { concurrency: 1 } } } });
  for (let index = 0; index < 12; index++) await submit(c, `job-${index}`, { priority: 0 });
  for (const name of ['a', 'b'])
    await submit(c, name, {
      queue: 'one',
      group: name,
      volumes: [{ name }],
      resources: { slots: 2 },
    });
  await c.elapse(500);
  for (const nodeId of ['w2', 'w2', 'w1', 'w1']) await endJob(c, nodeId);
  t.match(await getTask(c, 'a'), { state: 'running', nodeId: 'w2' });
  t.same([[...c.state.volumes.byName.keys()], listJobs(c).length], [['a'], 2]);
  await c.crash('a', 0);
  await c.elapse(1000);
  t.match(await getTask(c, 'b'), { state: 'running', nodeId: 'w2' });
});
