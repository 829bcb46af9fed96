/**
 * A replica keeps its place: its room on a node stays reserved while its instance is replaced. In
 * most of these tests, a backlog of jobs waits to take any slot that becomes free. A job runs until
 * the test ends it. The service under test is called `s`.
 *
 * `ServiceCluster` has a real manager and fake workers (w1, w2, ...) in virtual time. `settle`
 * waits until all replicas of a service are available. `deploy` applies a service and waits for its
 * rollout. `join(node, zone, slots)` registers a worker, or registers it again. While `holdsStops`
 * is set, stopped instances do not end. On the node `brokenNodeId`, instances crash and no volume
 * is created.
 */

import { formatNodeTable } from '../../../../src/cli/lib/text/describe.ts';
import type { TaskId } from '../../../../src/model/ids.ts';
import type { Service } from '../../../../src/model/service.ts';
import type { Task } from '../../../../src/model/task.ts';
import type { ServiceDefinition } from '../../../../src/protocol/schemas/services.ts';
import { explain as explainTask } from '../../../../src/scheduler/explain/explain.ts';
import { PortPool } from '../../../../src/worker/services/ports.ts';
import t from '../../../support/exact-tap.ts';
import {
  callerOf,
  type FakeWorker,
  idsOf,
  nodesOf,
  ServiceCluster,
} from '../../../support/services/service-cluster.ts';

const SLOTS = 3;
const update = { minHealthyTime: 0 };
/** Without a *surge*, an update stops the old instance before it starts the new instance. */
const PLAIN = { update: { ...update, maxSurge: 0 } };
const DB = { volumes: [{ name: 'db' }], update };
const WEB = { ports: [{ name: 'http', static: 8080 }], update };

const submit = (cluster: ServiceCluster, id: string, options: object = {}) =>
  cluster.call('submitTask', {
    body: { id, run: { type: 'handler', name: 'work' }, priority: 1000, ...options },
  });

/** Deploys the services, with one worker for each zone, and submits more jobs than fit. */
async function openWithBacklog(services: Record<string, ServiceDefinition>, zones = ['a']) {
  const cluster = await ServiceCluster.open(zones, SLOTS);
  for (const [id, definition] of Object.entries(services)) await cluster.deploy(id, definition);
  for (let index = 0; index < 12; index++) await submit(cluster, `job-${index}`);
  await cluster.elapse(200);
  return cluster;
}

/** The jobs that are running on a node. */
const listJobs = (cluster: ServiceCluster, nodeId = 'w1'): string[] =>
  [...(cluster.workers.get(nodeId) as FakeWorker).attempts.values()]
    .map(({ taskId }) => taskId)
    .filter((id) => id.startsWith('job-'));

async function endJob(cluster: ServiceCluster, nodeId = 'w1'): Promise<void> {
  await cluster.succeed(listJobs(cluster, nodeId)[0] as string);
  await cluster.elapse(200);
}

const crashReplica = (cluster: ServiceCluster) => cluster.crashInstanceOf('s');

/** Events after which a replica needs a new instance on the same node. */
const EVENTS: Record<
  string,
  (cluster: ServiceCluster, given: ServiceDefinition) => Promise<unknown>
> = {
  'a crash': (cluster) => crashReplica(cluster),
  'an update': (cluster, given) => cluster.apply('s', { ...given, env: { V: '2' } }),
  'a cancel': async (cluster) =>
    cluster.call('cancelTask', { params: { id: idsOf(await cluster.get('s'))[0] }, body: {} }),
  'a drain that is undone': async (cluster) => {
    await cluster.call('drainNode', { params: { id: 'w1' }, query: { deadline: 0 } });
    await cluster.elapse(1000);
    await cluster.call('undrainNode', { params: { id: 'w1' } });
  },
  'a reboot': async (cluster) => {
    cluster.workers.get('w1')?.attempts.clear();
    await cluster.join('w1', 'a', SLOTS, { incarnation: 'i2' });
  },
  'a crash and a new leader': async (cluster) => {
    await crashReplica(cluster);
    await cluster.restartManager();
    await cluster.join('w1', 'a', SLOTS);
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
    const cluster = await openWithBacklog({ s: definition });
    for (const [name, event] of Object.entries(EVENTS)) {
      const before = cluster.startTimes.length;
      await event(cluster, definition);
      await cluster.elapse(200);
      await cluster.settle('s');
      t.ok(cluster.startTimes.length > before, name);
      t.equal(listJobs(cluster).length, SLOTS - 1, name);
    }
  });

t.test('reserved room is shown, and scaling to zero frees it', async (t) => {
  const cluster = await openWithBacklog({ s: DB });
  await submit(cluster, 'writer', { volumes: [{ name: 'db' }], resources: { slots: 0 } });
  await crashReplica(cluster);

  // Until the replacement starts, the replica's slot and volume are unused but reserved.
  const explain = async (id: string, caller = {}) =>
    (await cluster.call('explainTask', { params: { id } }, caller)).nodes[0]?.reasons;
  t.same(await explain('job-11'), [
    { code: 'roomKept', detail: 'its free slots are kept for service s' },
  ]);
  t.match(await explain('writer'), [{ detail: 'volume db is kept for service s' }]);
  t.match(await explain('job-11', callerOf('read', ['work'])), [
    { detail: /for another service$/ },
  ]);

  const { nodes } = await cluster.call('listNodes');
  t.match(nodes, [{ used: { slots: 2 }, kept: { slots: 1 } }]);
  t.match(formatNodeTable(nodes, 0), /KEPT.*\n.* 1 slot /);

  await cluster.settle('s');
  t.match(await cluster.call('getTask', { params: { id: 'writer' } }), { state: 'pending' });

  await cluster.scale('s', 0);
  await cluster.elapse(500);
  t.match(await cluster.call('getTask', { params: { id: 'writer' } }), { state: 'running' });
  t.equal(listJobs(cluster).length, SLOTS);

  // The service returns once the writer has freed the volume, and a job has freed a slot.
  await cluster.scale('s', 1);
  await cluster.succeed('writer');
  await cluster.elapse(500);
  await endJob(cluster);
  t.same(nodesOf(await cluster.settle('s')), ['w1']);
});

t.test('no other service takes the room of a replica, or delays its replacement', async (t) => {
  const cluster = await openWithBacklog({ s: DB });
  await cluster.apply('large', { resources: { slots: 2 } });
  await cluster.apply('port', WEB);
  await cluster.apply('small', {});
  await cluster.elapse(500);

  await crashReplica(cluster);
  await cluster.settle('s');
  await cluster.deploy('s', { ...DB, env: { V: '2' } });
  t.same(listJobs(cluster), ['job-0', 'job-1']);
});

t.test(
  'a surge gets the next free slot of any node, and one is enough for the update',
  async (t) => {
    const cluster = await openWithBacklog({ s: { replicas: 2 } }, ['a', 'a', 'a']);

    await cluster.apply('s', { env: { V: '2' }, update });
    await cluster.elapse(1000);
    await endJob(cluster, 'w3');
    t.equal((await cluster.settle('s')).version, 2);

    await cluster.elapse(500);
    t.equal(
      [...cluster.workers.keys()].flatMap((id) => listJobs(cluster, id)).length,
      3 * SLOTS - 2,
    );
  },
);

t.test('a replica that grows serves until it has collected its room', async (t) => {
  const cluster = await openWithBacklog({ s: DB });
  const before = await cluster.listed('s');

  await cluster.apply('s', { ...DB, resources: { slots: 3 } });
  await endJob(cluster);
  await cluster.elapse(1000);
  t.same(await cluster.listed('s'), before);

  await endJob(cluster);
  t.equal((await cluster.settle('s')).version, 2);
});

t.test('an update that shrinks a replica keeps the room for its rollback', async (t) => {
  const cluster = await openWithBacklog({ s: { ...PLAIN, resources: { slots: 2 } } });
  await cluster.apply('s', { ...PLAIN, command: ['crash'] });
  await cluster.until('s', ({ rollout }) => rollout.state === 'rolledBack');

  await cluster.deploy('s', PLAIN);
  await cluster.elapse(200);
  t.equal(listJobs(cluster).length, 2);
});

t.test('a static port moves only after repeated failures', async (t) => {
  const cluster = await ServiceCluster.withWorkers(2);
  await cluster.deploy('s', WEB);
  // The replica restarts in place twice, and moves after its third crash.
  for (const nodeId of ['w1', 'w1', 'w2']) {
    await crashReplica(cluster);
    t.same(nodesOf(await cluster.settle('s')), [nodeId]);
  }
});

/** Events after which a replica must leave w1. */
const MOVES: Record<string, (cluster: ServiceCluster, given: ServiceDefinition) => unknown> = {
  'a drain': (cluster) => cluster.call('drainNode', { params: { id: 'w1' }, body: {} }),
  'a lost node': (cluster) => cluster.kill('w1'),
  'a broken node': (cluster) => {
    cluster.brokenNodeId = 'w1';
    return crashReplica(cluster);
  },
  'a new constraint': (cluster, given) =>
    cluster.apply('s', {
      ...given,
      constraints: [{ label: 'zone', operator: 'in', values: ['b'] }],
    }),
};

for (const [name, event] of Object.entries(MOVES))
  t.test(
    `after ${name}, a replica gets the next free slot, and gives up its old place`,
    async (t) => {
      for (const definition of [WEB, { update }]) {
        const cluster = await openWithBacklog({ s: definition }, ['a', 'b']);
        await event(cluster, definition);
        await cluster.elapse(8000);

        await endJob(cluster, 'w2');
        await cluster.until('s', (view) => nodesOf(view).join() === 'w2' && view.state === 'ready');
        await cluster.elapse(500);
        t.match(cluster.state.services.byId.get('s')?.places, [{ nodeId: 'w2', replicas: 1 }]);
      }
    },
  );

t.test(
  'a version that waits for its migration has its place before its first instance',
  async (t) => {
    const cluster = await openWithBacklog({});
    await cluster.apply('s', { ...WEB, beforeRollout: { command: ['migrate'] } });
    await cluster.until('s', ({ blocked }) =>
      /beforeRollout task, which is running/.test(blocked ?? ''),
    );

    const service = cluster.state.services.byId.get('s') as Service;
    t.same(
      service.places?.map(({ nodeId }) => nodeId),
      ['w1'],
    );

    await endJob(cluster);
    await cluster.succeed(service.beforeRolloutTaskId as string);
    t.same(nodesOf(await cluster.settle('s')), ['w1']);
  },
);

t.test(
  'a static port is not picked for others, even while its service is scaled away',
  async (t) => {
    const cluster = await ServiceCluster.withWorkers(1);
    await cluster.deploy('early', { ports: ['http'] });
    await cluster.apply('s', { ports: [{ name: 'http', static: 19_300 }], replicas: 0 });
    await cluster.deploy('other', { ports: ['http'] });

    const { instance } =
      [...(cluster.workers.get('w1') as FakeWorker).attempts.values()].at(-1) ?? {};
    // With this random source, the pool would choose 19300 first.
    const pool = new PortPool({ uint32: () => 0 } as never, [19_300, 19_399]);
    t.same(instance?.staticPorts, [19_300]);
    t.not(await pool.take(undefined, instance?.staticPorts), 19_300);
  },
);

t.test('a static port that must move gets the next free slot of any node', async (t) => {
  for (const name of ['a drain', 'a lost node'])
    for (const nodeId of ['w2', 'w3']) {
      const cluster = await openWithBacklog({ s: WEB }, ['a', 'a', 'a']);
      await MOVES[name]?.(cluster, WEB);
      await cluster.elapse(8000);

      await endJob(cluster, nodeId);
      await cluster.elapse(1000);
      t.same(nodesOf(await cluster.get('s')), [nodeId], name);
      t.match(cluster.state.services.byId.get('s')?.places, [{ nodeId }]);
    }
});

t.test('room on another node is reserved for a replica before the replica stops', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1, { slots: SLOTS });
  await cluster.deploy('s', PLAIN);
  for (const id of ['job-0', 'job-1']) await submit(cluster, id);
  await cluster.elapse(200);
  await cluster.join('w2', 'a', SLOTS);

  cluster.holdsStops = true;
  await cluster.apply('s', { ...PLAIN, resources: { slots: 2 } });
  await cluster.until('s', ({ instances }) => instances[0]?.state === 'stopping');
  t.ok(cluster.preflights.includes('w2'), 'a preflight has run on the new node');

  for (const id of ['job-2', 'job-3', 'job-4']) await submit(cluster, id);
  await cluster.elapse(200);
  cluster.holdsStops = false;
  t.match(await cluster.settle('s'), { instances: [{ version: 2, nodeId: 'w2' }] });
});

t.test('a pause keeps no service down, unless the cluster was restored', async (t) => {
  const cluster = await openWithBacklog({ s: DB });

  await cluster.call('pause', { body: {} });
  await endJob(cluster);
  for (const event of Object.values(EVENTS)) {
    await event(cluster, DB);
    await cluster.elapse(200);
    await cluster.settle('s');
  }
  t.same(listJobs(cluster), []);

  // The pause after a restore also holds back services, and an ordinary pause does not weaken it.
  await cluster.pauseAsRestored();
  t.match(await cluster.call('pause', { body: {} }), { paused: [{ queue: null }] });
  await crashReplica(cluster);
  await cluster.until('s', ({ blocked }) => /during a pause/.test(blocked ?? ''));

  await cluster.call('resume', { body: {} });
  await cluster.settle('s');
});

t.test('an update stops nothing while a restored cluster is paused', async (t) => {
  const cluster = await openWithBacklog({ s: DB });
  const before = await cluster.listed('s');

  await cluster.apply('s', { ...DB, resources: { slots: 2 } });
  await cluster.elapse(1000);
  await cluster.pauseAsRestored();
  await endJob(cluster);
  await cluster.elapse(1000);
  t.same(await cluster.listed('s'), before);

  await cluster.call('resume', { body: {} });
  t.equal((await cluster.settle('s')).version, 2);
});

t.test(
  'a schedule that would wait for the volume is refused, and a task is an alert',
  async (t) => {
    const cluster = await ServiceCluster.withWorkers(1);
    const task = {
      run: { type: 'handler', name: 'work' },
      volumes: [{ name: 'db', shared: true }],
    };
    const refusal = { code: 'volumeConflict', message: /service s writes to volume db too/ };
    const services = { s: { ...DB, command: ['serve'] } };

    await t.rejects(
      cluster.call('apply', { body: { services, schedules: { b: { every: '1h', task } } } }),
      refusal,
    );

    await cluster.deploy('s', DB);
    const schedule = (more: object) =>
      cluster.call('upsertSchedule', { body: { id: 'b', every: '1h', ...more } });
    await t.rejects(schedule({ task }), refusal);
    await t.rejects(schedule({ workflow: { tasks: [{ id: 'a', ...task }] } }), refusal);
    await schedule({ task: { ...task, volumes: [{ name: 'db', readOnly: true }] } });

    await submit(cluster, 'writer', task);
    t.match((await cluster.call('getOverview')).alerts, [
      { code: 'taskUnschedulable', text: /scale that service to 0/ },
    ]);
  },
);

const MOUNTED = { image: 'db', mounts: [{ source: '/srv', target: '/data' }], update };
const EXCLUSIVE = { exclusive: true, update };

for (const [kind, given] of Object.entries({ volume: DB, mount: MOUNTED, lease: EXCLUSIVE }))
  t.test(`a replica with a ${kind} gets the node that has room first`, async (t) => {
    for (const otherWins of [false, true]) {
      const definition = { ...given, resources: { slots: 2 } };
      // A replica with data could not leave w1, so only the exclusive service is deployed before
      // the drain. In each case, the replica then waits for room on w2 or w3.
      const cluster = await openWithBacklog(given === EXCLUSIVE ? { s: definition } : {}, [
        'a',
        'a',
        'a',
      ]);
      await cluster.call('drainNode', { params: { id: 'w1' } });
      await cluster.apply('s', definition);
      await cluster.elapse(8000);

      // The replica needs two slots. The awaited node keeps a free slot for it, while the other
      // node gives a free slot to the next job.
      const getPlaces = () => cluster.state.services.byId.get('s')?.places;
      const awaited = getPlaces()?.at(-1)?.nodeId as string;
      const other = awaited === 'w2' ? 'w3' : 'w2';
      await endJob(cluster, awaited);
      await endJob(cluster, other);
      t.same(
        [listJobs(cluster, awaited).length, listJobs(cluster, other).length],
        [2, 3],
        'only one node keeps its free slot',
      );

      // The winner gets two free slots, through a single report.
      const worker = cluster.workers.get(otherWins ? other : awaited) as FakeWorker;
      const ended = [...worker.attempts.values()].slice(0, otherWins ? 2 : 1);
      for (const { epoch } of ended) worker.attempts.delete(epoch);
      await cluster.report(
        worker,
        ended.map(({ taskId, epoch }) => ({ taskId, epoch, state: 'succeeded' })),
      );
      // Ask the scheduler directly, before time passes and the replica takes the slots.
      if (otherWins) {
        const scheduler = cluster.sim.leader.replica.leadership?.placement.scheduler ?? null;
        const { nodes } = explainTask(
          cluster.state,
          cluster.state.tasks.get('job-11' as TaskId) as Task,
          {
            scheduler,
          },
        );
        t.match(nodes.find(({ nodeId }) => nodeId === other)?.reasons, [
          { detail: /reserved for a waiting replica of service s$/ },
        ]);
      }

      await cluster.elapse(2000);
      t.same(nodesOf(await cluster.get('s')), [worker.id], `the other node wins: ${otherWins}`);
      t.match(getPlaces(), [{ nodeId: worker.id }]);
      t.equal(
        listJobs(cluster, 'w2').length + listJobs(cluster, 'w3').length,
        2 * SLOTS - definition.resources.slots,
        'jobs fill all other slots',
      );
    }
  });

t.test('the new volume of a job is created on the node that has room first', async (t) => {
  for (const nodeId of ['w1', 'w2']) {
    const cluster = await ServiceCluster.withWorkers(2, { slots: 1 });
    for (const id of ['job-0', 'job-1']) await submit(cluster, id);
    await submit(cluster, 'writer', { volumes: [{ name: 'db' }] });
    await cluster.elapse(1000);

    await endJob(cluster, nodeId);
    await cluster.elapse(1000);
    t.match(await cluster.call('getTask', { params: { id: 'writer' } }), {
      state: 'running',
      nodeId,
    });
  }
});

const getTask = (cluster: ServiceCluster, id: string) =>
  cluster.call('getTask', { params: { id } });

/** Two full nodes, and a backlog of two jobs before the writer and six behind it. */
async function openWithWriter(slots: number, options: object = {}) {
  const cluster = await ServiceCluster.withWorkers(2, { slots });
  for (let index = 0; index < 2 * slots + 8; index++) {
    if (index === 2 * slots + 2)
      await submit(cluster, 'writer', { volumes: [{ name: 'db' }], ...options });
    await submit(cluster, `job-${index}`);
  }
  await cluster.elapse(1000);
  return cluster;
}

t.test('in a backlog, a job with a new volume gets its turn on any node', async (t) => {
  for (const slots of [1, 2])
    for (const [first, nodeId] of [
      ['w1', 'w2'],
      ['w2', 'w1'],
    ]) {
      const cluster = await openWithWriter(slots, { resources: { slots } });
      await endJob(cluster, first);
      await endJob(cluster, first);
      t.equal(cluster.state.volumes.byName.size, 0, 'older jobs go first');
      t.same((await cluster.call('getOverview')).alerts, []);
      t.not((await getTask(cluster, 'writer')).pendingReason, 'noSuchNode');

      for (let ended = 0; ended < slots; ended++) await endJob(cluster, nodeId);
      await cluster.elapse(500);
      t.match(await getTask(cluster, 'writer'), { state: 'running', nodeId }, `${slots} slots`);
    }
});

t.test('when one slot becomes free, only one of many new volumes is created', async (t) => {
  const cluster = await ServiceCluster.withWorkers(2, { slots: 1 });
  for (let index = 0; index < 40; index++)
    await submit(cluster, `job-${index}`, { volumes: [{ name: `v${index}` }] });
  await cluster.elapse(1000);

  // Jobs 0 and 1 are running. Each further job gets its volume only when it gets a slot.
  for (let index = 2; index < 6; index++) {
    await endJob(cluster, 'w2');
    await cluster.elapse(500);
    t.same(
      [listJobs(cluster, 'w2'), cluster.state.volumes.byName.size],
      [[`job-${index}`], index + 1],
    );
  }
});

t.test('a node that does not create the volume keeps no room for ever', async (t) => {
  for (const isCancelled of [true, false]) {
    const cluster = await openWithWriter(1);
    await endJob(cluster);
    await endJob(cluster);

    // It is the writer's turn. w1 keeps its slot for the writer, so job-4, the next job, must wait.
    cluster.brokenNodeId = 'w1';
    await endJob(cluster);
    t.match(await getTask(cluster, 'job-4'), { state: 'pending', nodeId: null });

    // The slot is freed by a cancel, or when the creation times out after ten seconds.
    if (isCancelled) await cluster.call('cancelTask', { params: { id: 'writer' }, body: {} });
    await cluster.elapse(isCancelled ? 500 : 11_000);
    t.match(await getTask(cluster, 'job-4'), { attempts: [{ nodeId: 'w1' }] });

    await endJob(cluster, 'w2');
    t.match(await getTask(cluster, 'writer'), { state: isCancelled ? 'cancelled' : 'running' });
  }
});

t.test('jobs with new volumes follow priorities and the limit of their queue', async (t) => {
  const cluster = await ServiceCluster.withWorkers(2, { slots: 2 });
  await cluster.call('apply', { body: { queues: { one: { concurrency: 1 } } } });
  for (let index = 0; index < 12; index++) await submit(cluster, `job-${index}`, { priority: 0 });
  for (const name of ['a', 'b'])
    await submit(cluster, name, {
      queue: 'one',
      group: name,
      volumes: [{ name }],
      resources: { slots: 2 },
    });
  await cluster.elapse(500);

  // `a` gets the two slots of w2. The queue's limit holds `b` back, so w1 goes to other jobs.
  for (const nodeId of ['w2', 'w2', 'w1', 'w1']) await endJob(cluster, nodeId);
  t.match(await getTask(cluster, 'a'), { state: 'running', nodeId: 'w2' });
  t.same([[...cluster.state.volumes.byName.keys()], listJobs(cluster).length], [['a'], 2]);

  await cluster.succeed('a');
  await cluster.elapse(1000);
  t.match(await getTask(cluster, 'b'), { state: 'running', nodeId: 'w2' });
});
