/**
 * Which outages a channel with the default settings announces, and how soon, on virtual time. The
 * ordinary days look like outages, but must wake nobody.
 *
 * `submit(count)` submits tasks that hang until a story ends them. `skip` lets minutes pass, and
 * calls `everyMinute`. `requests` has the notifications that were sent.
 */
import type { AlertCode } from '../../../../src/model/alert-kinds.ts';
import { RENAMED_STEP } from '../../../../src/model/steps/renamed-steps.ts';
import { must } from '../../../../src/model/util/invariant.ts';
import { RULES } from '../../../../src/model/versions.ts';
import t from '../../../support/exact-tap.ts';
import { firstIdOf } from '../../../support/services/service-cluster.ts';
import { NotifyingCluster, PROGRAM, RARE_TICKS } from './receivers.ts';

t.setTimeout(600_000);

type Story = (cluster: NotifyingCluster) => Promise<unknown>;

/** The alert that announces each outage, and the minutes from the outage to the message. */
const MESSAGES: Record<string, readonly [code: AlertCode, minutes: number]> = {
  'A worker dies': ['nodeLost', 1.5],
  'A worker keeps crashing, and is restarted at once': ['nodeCrashLooping', 1.5],
  'No worker is running': ['noNodeReady', 1.5],
  'No worker has the handler': ['taskUnschedulable', 1.5],
  'Services take all the room that a task needs': ['taskUnschedulable', 31.5],
  'Handlers hang in every slot': ['queueStalled', 31.5],
  'Handlers of another queue hang in every slot': ['queueStalled', 31.5],
  'Hung handlers use up the concurrency of their queue': ['queueStalled', 31.5],
  'The first task of an ordered group hangs': ['queueStalled', 31.5],
  'Handlers in every slot ignore their timeout': ['queueStalled', 31.5],
  'A worker is blocked before it has reported the start of its tasks': ['queueStalled', 32.5],
  'Programs in every slot hang without using the CPU': ['queueStalled', 31.5],
  'Nearly all attempts of a queue fail': ['queueFailing', 1.5],
  'A group is halted at a failed task': ['groupHalted', 1.5],
  'A deploy has renamed a finished step': ['stepMismatch', 1.5],
  'A queue is full': ['queueFull', 1.5],
  'The run of a schedule hangs': ['scheduleFailing', 4.5],
  'The disks of the managers are full': ['disksFull', 1.5],
  'The container engine has stopped': ['engineSilent', 1.5],
  'A service fails its health checks': ['serviceDegraded', 1.5],
  'A deploy leaves a service without a healthy instance': ['serviceDegraded', 2.5],
  'A deploy waits for its only instance, which is slow to stop': ['serviceDegraded', 2.5],
  'Some instances fail their health checks while a migration runs': ['serviceDegraded', 2.5],
  'The last node of a global service dies': ['serviceDegraded', 1.5],
  'Nobody resumes a restored cluster': ['restoreNotResumed', 61.5],
};

async function deployWithSlowStop({ services }: NotifyingCluster, replicas: number) {
  const definition = { replicas, stopTimeout: '1h', update: { maxSurge: 0 } };
  await services.deploy('web', definition);
  services.holdsStops = true;
  await services.apply('web', { ...definition, command: ['next'] });
}

/** Each story begins with the worker w1, which has two slots, and ends at the moment of the outage. */
const OUTAGES: Record<string, Story> = {
  'A worker dies': async ({ services }) => services.kill('w1'),
  'A worker keeps crashing, and is restarted at once': async ({ services }) => {
    for (const start of [2, 3, 4])
      await services.join('w1', 'a', 2, { incarnation: `w1.${start}` });
  },
  'No worker is running': async (cluster) => {
    await cluster.stopWorker('w1');
    await cluster.submit(1);
  },
  'No worker has the handler': (cluster) =>
    cluster.submit(1, { run: { type: 'handler', name: 'pay' } }),
  'Services take all the room that a task needs': async (cluster) => {
    await cluster.services.deploy('web', { replicas: 2, resources: { slots: 1 } });
    await cluster.submit(1);
  },
  'Handlers hang in every slot': (cluster) => cluster.submit(3),
  'Handlers of another queue hang in every slot': async (cluster) => {
    await cluster.submit(2, { queue: 'other' });
    await cluster.submit(1);
  },
  'Hung handlers use up the concurrency of their queue': async (cluster) => {
    await cluster.setQueue({ concurrency: 1 });
    await cluster.submit(2);
  },
  'The first task of an ordered group hangs': async (cluster) => {
    await cluster.setQueue({ ordered: true });
    await cluster.submit(2, { group: 'ann' });
  },
  'Handlers in every slot ignore their timeout': async (cluster) => {
    cluster.services.holdsStops = true;
    await cluster.submit(3, { timeout: '1m' });
  },
  'A worker is blocked before it has reported the start of its tasks': async (cluster) => {
    cluster.services.isBlocked = true;
    await cluster.submit(3, { timeout: '1m', stopTimeout: 0 });
  },
  'Programs in every slot hang without using the CPU': async (cluster) => {
    cluster.everyMinute = () => cluster.reportCpu(2);
    await cluster.submit(3, PROGRAM);
  },
  'Nearly all attempts of a queue fail': async (cluster) => {
    await cluster.submit(40, { run: { type: 'exec', argv: ['crash'] }, maxAttempts: 100 });
  },
  'A group is halted at a failed task': async (cluster) => {
    await cluster.setQueue({ ordered: true, haltOnFailure: true });
    await cluster.submit(2, { group: 'ann', maxAttempts: 1 });
    await cluster.reportAll({ state: 'failed', result: { error: 'declined' } });
  },
  'A deploy has renamed a finished step': async (cluster) => {
    const entries = [{ kind: 'step', name: 'charge' }];
    const write = { seq: 1, entries, values: [], rulesVersion: RULES.renamedSteps };
    const errors = [{ ...RENAMED_STEP, message: 'renamed' }];
    await cluster.submit(1);
    await cluster.reportAll({ state: 'running', write });
    await cluster.reportAll({ state: 'failed', result: { error: 'renamed', errors } });
  },
  'A queue is full': async (cluster) => {
    await cluster.setQueue({ maxPending: 1 });
    await cluster.submit(1, { delay: '1d' });
  },
  'The run of a schedule hangs': async (cluster) => {
    const body = {
      id: 'sync',
      every: '1m',
      overlap: 'skip',
      task: { run: { type: 'handler', name: 'work' } },
    };
    await cluster.services.call('upsertSchedule', { body });
    while (cluster.listRunning().length === 0) await cluster.elapse(1);
  },
  'The disks of the managers are full': async ({ sim }) => {
    sim.leader.freeBytes = 1e6;
  },
  'The container engine has stopped': ({ services }) =>
    services.join('w1', 'a', 2, { silentEngine: '/run/docker.sock' }),
  'A service fails its health checks': async ({ services }) => {
    const { instances } = await services.deploy('web', {});
    services.isDependencyDown = true;
    for (const { id } of instances) await services.setHealth(id, 'unhealthy');
  },
  'A deploy leaves a service without a healthy instance': async ({ services }) => {
    await services.deploy('web', {});
    await services.apply('web', { command: ['slow'], update: { maxSurge: 0 } });
  },
  'A deploy waits for its only instance, which is slow to stop': (cluster) =>
    deployWithSlowStop(cluster, 1),
  'Some instances fail their health checks while a migration runs': async ({ services }) => {
    const view = await services.deploy('web', { replicas: 2, resources: { slots: 0 } });
    await services.apply('web', { beforeRollout: { command: ['migrate'] } });
    services.isDependencyDown = true;
    await services.setHealth(firstIdOf(view), 'unhealthy');
  },
  'The last node of a global service dies': async ({ services }) => {
    await services.deploy('logs', { mode: 'global' });
    services.kill('w1');
  },
  'Nobody resumes a restored cluster': ({ services }) => services.pauseAsRestored(),
};

/** Each story is followed by 35 more minutes, in which `everyMinute` goes on. */
const ORDINARY_DAYS: Record<string, Story> = {
  'A slow backlog moves': async (cluster) => {
    await cluster.submit(10);
    cluster.everyMinute = async (minute) => {
      if (minute % 20 === 0) await cluster.finishAll();
    };
  },
  'One task hangs, while the other slot keeps working': async (cluster) => {
    await cluster.submit(50);
    cluster.everyMinute = () => cluster.services.succeed(cluster.listRunning()[1]?.taskId ?? '');
  },
  'Long tasks run, and no task waits for them': (cluster) => cluster.submit(2),
  'Long tasks are within their own timeout': (cluster) => cluster.submit(3, { timeout: '3h' }),
  'Long tasks report their progress': async (cluster) => {
    await cluster.submit(3);
    cluster.everyMinute = (minute) => cluster.reportProgress(minute);
  },
  'Long programs use the CPU': async (cluster) => {
    await cluster.submit(3, PROGRAM);
    cluster.everyMinute = () => cluster.reportCpu(900);
  },
  'The first long programs of a queue run on a worker that cannot measure them': async (
    cluster,
  ) => {
    await cluster.submit(3, PROGRAM);
    cluster.everyMinute = () => cluster.reportCpu(null);
  },
  'An agent restarts with a backlog of two-hour jobs': async (cluster) => {
    await cluster.submit(2);
    await cluster.skip(120);
    await cluster.submit(6);
    await cluster.finishAll();
    await cluster.skip(1);
    await cluster.restartLeader();
    await cluster.skip(85);
  },
  'A deploy borrows the slot of an old backlog': async (cluster) => {
    const { services } = cluster;
    const resources = { slots: 1 };
    await services.deploy('web', { resources });
    await cluster.submit(3, { timeout: '3h' });
    await cluster.skip(35);

    const update = { maxSurge: 1, healthyDeadline: '1h' };
    await services.apply('web', { resources, command: ['slow'], update });
    await cluster.skip(1);
    await cluster.reportAll({ state: 'succeeded', result: {} });
  },
  'A queue is paused': async (cluster) => {
    await cluster.submit(3);
    await cluster.services.call('pause', { body: { queue: 'work' } });
  },
  'The cluster is paused by hand': async (cluster) => {
    await cluster.services.call('pause', { body: {} });
    await cluster.submit(3);
    await cluster.skip(30);
  },
  'A backlog waits for a rate limit': async (cluster) => {
    await cluster.setQueue({ rateLimit: { max: 2, per: '1d' } });
    await cluster.submit(3);
  },
  'The instances of a service recycle themselves': async (cluster) => {
    const { services } = cluster;
    await services.deploy('jobs', { replicas: 2, update: { minHealthyTime: '10s' } });
    cluster.everyMinute = async () => {
      if (cluster.listRunning().length !== 2) throw new Error('an instance was not replaced');
      await cluster.finishAll();
    };
  },
  'A deploy starts slowly, but within its declared time': async (cluster) => {
    const { services } = cluster;
    await services.deploy('web', {});
    await services.apply('web', {
      command: ['slow'],
      update: { maxSurge: 0, healthyDeadline: '4m' },
    });
    await cluster.skip(3.9);
    for (const { taskId } of cluster.listRunning()) await services.setHealth(taskId, 'healthy');
  },
  'A deploy waits for a slow stop, while another replica serves': (cluster) =>
    deployWithSlowStop(cluster, 2),
  'The last node of a global service is drained and switched off': async ({ services }) => {
    await services.deploy('logs', { mode: 'global' });
    await services.call('drainNode', { params: { id: 'w1' }, body: {} });
    await services.elapse(15_000);
    services.kill('w1');
  },
  'A copy that was restored for a drill stays paused': async (cluster) => {
    const { sim, services } = cluster;
    await services.call('removeChannel', { params: { id: 'ops' } });
    await sim.wait(
      sim.leader.replica.propose([{ type: 'beginTimeline', restoredFrom: 'real' }], 1),
    );
    await services.pauseAsRestored();
    await cluster.add('ops');
    await cluster.skip(30);
  },
};

for (const [name, story] of Object.entries(OUTAGES))
  t.test(name, async (t) => {
    const [code, minutes] = must(MESSAGES[name], 'every outage has a message');

    // Rare ticks make a long story cheap.
    const isLong = minutes > 10;
    const cluster = await NotifyingCluster.openWithWorker(isLong ? RARE_TICKS : {});
    await cluster.add('ops', { format: 'alertmanager' });
    await story(cluster);

    // The message must come between 30 s before and 15 s after that time.
    await cluster.skip(minutes - 0.5);
    t.same(cluster.requests, [], 'no message comes early');

    await cluster.skip(0.75);
    t.match(cluster.requests[0]?.body, new RegExp(`"alertname":"${code}"`));
  });

for (const [name, story] of Object.entries(ORDINARY_DAYS))
  t.test(name, async (t) => {
    const cluster = await NotifyingCluster.openWithWorker();
    await story(cluster);
    await cluster.skip(35);

    t.same(cluster.requests, []);
  });

t.test('each promised message has a story', async (t) => {
  t.same(Object.keys(MESSAGES), Object.keys(OUTAGES));
});
