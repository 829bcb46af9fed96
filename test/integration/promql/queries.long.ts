/**
 * Tests every published Prometheus alert and query. Each test puts a cluster into a situation, and
 * records its metrics. `cluster.run` takes minutes. `recording.fires` lists all alerts that must be
 * firing at that moment, and `recording.shows` gives the value or range that a query must return.
 *
 * Time is virtual, and the callback of `cluster.run` is called every second. A query is named by
 * its panel or page, `NAME #2` is the second query there, and null means no data. `cluster.join(id,
 * zone, slots)` adds a fake worker, by default with ten slots. `cluster.finish(...nodes)` ends the
 * running attempts, which fail on the named nodes and succeed elsewhere.
 */
import { execFileSync } from 'node:child_process';
import { rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { QuorateClient } from '../../../src/client/index.ts';
import { createRecoveryKey } from '../../../src/manager/keys/recovery-key.ts';
import { silentLogger } from '../../../src/shared/logger.ts';
import { Worker } from '../../../src/worker/worker.ts';
import { STORE } from '../../support/backups/examples.ts';
import { temporary } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { InProcessCluster } from '../../support/manager/in-process-cluster.ts';
import { freePort } from '../../support/manager/process-helpers.ts';
import {
  running,
  type VirtualClusterOptions,
  type VirtualManager,
} from '../../support/manager/virtual-cluster.ts';
import { waitUntil } from '../../support/wait.ts';
import { panels } from './published.ts';
import { Recording, SCRAPE_MS, type Target, untested } from './recording.ts';
import { JOB, ScrapedCluster } from './scraped-cluster.ts';

t.setTimeout(0);

const THREE = { managers: 3 };
/** The query for the number of workers that a queue needs. It is named after its page. */
const AUTOSCALING_QUERY = 'guides/queues.md';
/** Many stories submit tasks without starting a worker. */
const NO_WORKER = 'warning noNodeReady';
const SILENT = 'critical managerSilent';
const about = (value: number) => [0.9 * value, 1.1 * value] as const;

/** Each story begins after a healthy minute. */
function situation(
  name: string,
  options: VirtualClusterOptions,
  story: (cluster: ScrapedCluster, recording: Recording, follower: VirtualManager) => Promise<void>,
): void {
  t.test(name, async (t) => {
    const cluster = await ScrapedCluster.start(options);
    await cluster.run(1);
    await story(cluster, cluster.recording, cluster.sim.followers[0] as VirtualManager);
    cluster.recording.verify(t);
  });
}

function isolate({ sim }: ScrapedCluster, { config }: VirtualManager): void {
  for (const other of sim.managers) sim.network.cutBoth(config.name, other.config.name);
}

t.test('a tile shows the present, and is not green without data', async (t) => {
  for (const { title, targets, fieldConfig } of panels.filter(({ type }) => type === 'stat')) {
    t.match(targets, [{ instant: true }], title);
    t.match(fieldConfig.defaults.thresholds.steps[0]?.color, /^(red|text)$/, title);
  }
});

situation('the managers go down one by one', THREE, async (cluster, recording, follower) => {
  const { sim } = cluster;
  await cluster.submit(4);
  await cluster.run(1);
  recording.shows({
    Leader: 1,
    'Managers up': 3,
    'Who leads': 1,
    'Tasks pending': 4,
    'Leadership moved': null,
  });

  sim.crash(sim.leader);
  await cluster.run(0.5);
  recording.shows({ 'Leadership moved': [1, 2], 'Who leads': 1 });

  await cluster.run(4);
  recording.fires(SILENT, 'ManagerDown', NO_WORKER);

  for (const manager of sim.managers) if (manager.up && manager !== follower) sim.crash(manager);
  await cluster.run(2);
  recording.fires(SILENT, 'ManagerDown', 'NoLeader', NO_WORKER);
  recording.shows({ Leader: 0, 'Managers up': 1 });

  sim.crash(follower);
  await cluster.run(0.5);
  recording.fires(SILENT, 'ManagerDown', 'NoLeader', NO_WORKER);
  recording.shows({
    Leader: 0,
    'Managers up': 0,
    'Nodes lost': null,
    'Longest wait': null,
    Cluster: 1,
  });

  // A Prometheus that restarts now finds no targets.
  for (let count = 0; count < 6; count++) recording.add([]);
  recording.fires('TargetsMissing');
  recording.shows({ Leader: 0, 'Managers up': 0 });
});

situation('a rolling restart', THREE, async (cluster, recording) => {
  for (const manager of cluster.sim.managers) {
    cluster.sim.crash(manager);
    await cluster.run(1.5);
    await cluster.restart(manager);
    await cluster.run(0.5);
  }
  await cluster.run(5);
  recording.neverFired();
});

situation(
  'a follower is cut off, and keeps an old backlog',
  THREE,
  async (cluster, recording, follower) => {
    await cluster.submit(5);
    await cluster.run(0.5);

    isolate(cluster, follower);
    await cluster.join('w1', 'a');
    await cluster.run(16, () => cluster.send('submitTask', JOB, follower));
    recording.fires(SILENT, 'ManagerLagging', 'HighErrorRate');
    recording.shows({
      'Tasks pending': 0,
      'Longest wait': 0,
      // One submit a second for 16 minutes makes 960 entries.
      'Replication lag': about(960),
      'Errors per second': about(1),
    });

    cluster.sim.network.heal();
    await cluster.run(6);
    recording.fires();
  },
);

situation('two of five idle managers are cut off', { managers: 5 }, async (cluster, recording) => {
  const [first, second] = cluster.sim.followers as [VirtualManager, VirtualManager];
  recording.shows({ 'Failure tolerance': 2 });

  isolate(cluster, first);
  await cluster.run(2.5);
  recording.fires(SILENT);
  recording.shows({ 'Failure tolerance': 1 });

  isolate(cluster, second);
  await cluster.run(2.5);
  recording.fires(SILENT);
  recording.shows({ 'Failure tolerance': 0, 'Managers up': 5 });

  cluster.sim.network.heal();
  await cluster.run(0.5);
  recording.fires();
});

situation('leaders keep losing their network', THREE, async (cluster, recording) => {
  for (let count = 0; count < 8; count++) {
    isolate(cluster, cluster.sim.leader);
    await cluster.run(0.5);
    cluster.sim.network.heal();
    await cluster.run(0.5);
  }
  recording.fires('FrequentLeaderChanges');
  recording.shows({ 'operations/alerts.md': about(8), 'operations/alerts.md #2': about(8) });
});

situation('a damaged manager reaches no peer', THREE, async (cluster, recording, follower) => {
  const copy = follower.disk.copy();
  for (let count = 0; count < 200; count++) await cluster.submit(1, { delay: '1d' });

  cluster.sim.crash(follower);
  follower.disk.restore(copy, 'database');
  isolate(cluster, follower);
  await cluster.restart(follower);
  await cluster.submit(1, { delay: '1d' });
  await cluster.run(11);
  recording.fires(SILENT, 'warning managerRepairing', 'ManagerLagging');

  cluster.sim.network.heal();
  await cluster.run(1);
  recording.fires();
});

for (const [wrong, alerts] of [
  [1, ['critical stateDiverged', SILENT]],
  [2, ['critical stateMismatch']],
] as const)
  situation(`the state is wrong on ${wrong} of three`, THREE, async (cluster, recording) => {
    // Each faulty follower shifts the time of a submit by its own id, so no two of them agree.
    for (const { id, replica } of cluster.sim.followers.slice(0, wrong)) {
      const { recorder } = replica.state;
      const recordTask = recorder.recordTask.bind(recorder);
      recorder.recordTask = (task, before) => {
        Object.assign(task, { submitted: { ...task.submitted, at: task.submitted.at + id } });
        recordTask(task, before);
      };
    }

    await cluster.submit(1);
    await cluster.call('startVerification');
    await cluster.run(3);
    recording.fires(...alerts, NO_WORKER);
  });

situation('one clock is wrong, then no two agree', THREE, async (cluster, recording, follower) => {
  follower.process.jumpWall(60_000);
  await cluster.run(6);
  recording.fires('warning clockSkewed');
  recording.shows({ 'Clock offset': about(60) });

  const { process } = cluster.sim.leader;
  process.jumpWall(-60_000);
  await cluster.run(6);
  recording.fires('warning clockSkewed');

  process.jumpWall(60_000);
  follower.process.jumpWall(-60_000);
  await cluster.run(1);
  recording.fires();
});

situation('the state and the disk fill up', {}, async (cluster, recording) => {
  await cluster.call('updateSettings', { body: { maxStateBytes: 1 << 20 } });
  for (let count = 0; count < 3; count++) await cluster.submit(700);
  cluster.sim.leader.freeBytes = 5e9;
  await cluster.run(6);
  recording.fires('warning stateNearlyFull', 'warning diskLow', NO_WORKER);
  recording.shows({ 'Free disk': 5e9 });
});

situation(
  'a slow disk under load',
  { writeMs: () => 700, limits: { maxPendingCommands: 2 } },
  async (cluster, recording) => {
    await cluster.run(12, () => {
      for (let count = 0; count < 5; count++) cluster.send('submitTask', JOB);
    });
    recording.fires('DiskSlow', 'HighSubmitLatency', 'Overloaded', NO_WORKER);
    recording.shows({
      'Synced writes, p99': [0.7, 1],
      'Request duration, p99': [0.7, 2],
      'Errors per second #2': [2, 5],
    });
  },
);

situation('a manager is short of CPU', {}, async (cluster, recording) => {
  const { process, replica } = cluster.sim.leader;
  // The process runs for 100 ms of every second.
  process.throttle(100, 900);
  await cluster.run(11);
  recording.fires('EventLoopSlow');
  recording.shows({ 'Event loop delay': [0.2, 1] });

  process.throttle(0, 0);
  await cluster.run(1);
  recording.fires();

  let second = 0;
  await cluster.run(6.5, async () => {
    if (second++ % 10 > 0) return;
    // A submit waits behind a report for three seconds.
    void replica.work.yield('worker');
    cluster.send('submitTask', JOB);
    process.pause();
    await cluster.sim.elapse(3000);
    process.resume();
  });
  recording.fires('Overloaded');
  recording.shows({ 'Errors per second #3': about(0.1) });
});

situation('tasks succeed, then fail', THREE, async (cluster, recording) => {
  await cluster.join('w1', 'a');
  const work =
    (...failing: string[]) =>
    async () => {
      await cluster.finish(...failing);
      cluster.send('submitTask', { ...JOB, maxAttempts: 1 });
    };

  await cluster.run(6, work());
  recording.neverFired();
  recording.shows({
    'Finished tasks per second': about(1),
    'operations/monitoring.md': about(1),
    'Requests per second by route': about(1),
    'Failures per second by handler': 0,
    'Wait and run time': [0.0001, 0.1],
    'Wait and run time #2': [0.9, 5],
    'operations/monitoring.md #3': [0.9, 2],
    'Run time by handler, median': [0.9, 2],
    'Run time by handler, p95': [0.9, 2],
    'Wait by queue, median': [0.0001, 0.1],
    'Wait by queue, p95': [0.0001, 0.1],
    'cluster:quorate_task_wait_duration_seconds:p95_10m': [0.0001, 0.1],
    'cluster:quorate_task_run_duration_seconds:p95_10m': [0.9, 5],
  });

  await cluster.run(7, work('w1'));
  recording.fires('HighTaskFailureRate', 'critical queueFailing');
  recording.shows({ 'Failures per second by handler': about(1) });
});

situation(
  'every attempt fails, but no task has failed for good',
  THREE,
  async (cluster, recording) => {
    await cluster.join('w1', 'a');
    await cluster.submit(30, { maxAttempts: 100, backoff: { delay: '10s', maxDelay: '30s' } });
    await cluster.run(4, () => cluster.finish('w1'));
    recording.fires('critical queueFailing');

    await cluster.run(1.5, () => cluster.finish());
    recording.fires();
  },
);

situation('a backlog waits for slots', THREE, async (cluster, recording) => {
  await cluster.join('w1', 'a');
  await cluster.submit(400, { queue: 'sendEmail' });
  await cluster.submit(50, { queue: 'sendEmail', delay: '1d' });
  await cluster.run(16);
  recording.fires('HighQueueLatency');
  // The 400 due tasks need 40 workers. Ten of them run, and 390 have waited for 960 seconds.
  recording.shows({
    [AUTOSCALING_QUERY]: 40,
    'Nodes ready': 1,
    'Tasks pending': 440,
    'Unfinished tasks': 450,
    'Backlog by queue': 390,
    'Why the backlog waits': 390,
    'Running by queue': 10,
    'Longest wait': about(960),
    'Longest wait by queue': about(960),
  });

  await cluster.call('pause', { body: {} });
  await cluster.run(1.5);
  recording.fires();
  recording.shows({ [AUTOSCALING_QUERY]: 1 });
});

// There are 20 groups, and a worker has ten slots. For example, two tasks per group need four
// workers.
for (const [settings, workers] of [
  [{ rateLimit: { max: 2, per: '1s' } }, 1],
  [{ rateLimit: { max: 1, per: '1h' } }, 1],
  [{ concurrency: 25 }, 3],
  [{ ordered: true }, 2],
  [{ perGroup: { concurrency: 2 } }, 4],
  [{ perGroup: { rateLimit: { max: 1, per: '1h' } } }, 1],
] as const)
  situation(`autoscaling under ${JSON.stringify(settings)}`, THREE, async (cluster, recording) => {
    await cluster.call('upsertQueue', { params: { id: 'sendEmail' }, body: settings });
    await cluster.run(0.5);
    recording.shows({ [AUTOSCALING_QUERY]: 0 });

    await cluster.join('w1', 'a');
    for (let group = 0; group < 20; group++)
      await cluster.submit(20, { queue: 'sendEmail', group: `g${group}` });
    // Under a rate limit the tasks are short, so that none may run at the time of a scrape.
    const isShort = JSON.stringify(settings).includes('rateLimit');
    await cluster.run(1.5, () => isShort && cluster.finish());
    recording.shows({ [AUTOSCALING_QUERY]: workers });

    cluster.kill('w1');
    await cluster.run(2);
    recording.shows({ [AUTOSCALING_QUERY]: workers });

    // Without a leader, the query keeps its last value for a short while.
    for (const manager of cluster.sim.followers) cluster.sim.crash(manager);
    await cluster.run(0.5);
    recording.shows({ [AUTOSCALING_QUERY]: workers });

    await cluster.run(1.5);
    recording.shows({ [AUTOSCALING_QUERY]: null });
  });

situation('autoscaling with short tasks that no scrape sees', THREE, async (cluster, recording) => {
  await cluster.call('upsertQueue', { params: { id: 'sendEmail' }, body: { weight: 2 } });
  await cluster.join('w1', 'a');
  let second = 0;
  await cluster.run(3, async () => {
    if (second++ % 3 > 0) return;
    await cluster.submit(1, { queue: 'sendEmail' });
    await cluster.elapse(1);
    await cluster.finish();
  });
  recording.shows({ [AUTOSCALING_QUERY]: 1 });

  await cluster.run(6);
  recording.shows({ [AUTOSCALING_QUERY]: 0 });
});

situation('a worker leaks memory, and keeps crashing', THREE, async (cluster, recording) => {
  const worker = { memoryMiB: 512, heapMiB: 400, heapLimitMiB: 450 };
  const usage = {
    cpuMillis: 0,
    totalCpuMillis: 0,
    memoryMiB: 0,
    totalMemoryMiB: 0,
    disks: {},
    worker,
  };
  await cluster.join('w1', 'a', 10, { usage });
  await cluster.run(1);
  recording.shows({ 'Worker crashes': null, 'Worker memory': 512 * 2 ** 20 });

  for (const start of [2, 3, 4]) await cluster.join('w1', 'a', 10, { incarnation: `w1.${start}` });
  await cluster.run(3);
  recording.fires('critical nodeCrashLooping');
  recording.shows({ 'Worker crashes': 3 });
});

situation(
  'one node is drained and switched off, and another dies',
  {},
  async (cluster, recording) => {
    for (const id of ['w1', 'w2']) await cluster.join(id, 'a');
    await cluster.call('drainNode', { params: { id: 'w1' }, body: {} });
    cluster.kill('w1');
    await cluster.run(3);
    recording.neverFired();
    recording.shows({ 'Nodes lost': 0 });

    cluster.kill('w2');
    // The manager that has counted the loss restarts before the next scrape.
    await cluster.elapse(10_000);
    await cluster.restart(cluster.sim.leader);
    await cluster.run(3);
    recording.fires('critical nodeLost');
    recording.shows({ 'Nodes lost': 1, 'Nodes ready': 0 });

    await cluster.join('w2', 'a');
    await cluster.run(0.5);
    recording.fires();
  },
);

situation('a node fails what another completes', {}, async (cluster, recording) => {
  for (const id of ['w1', 'w2']) await cluster.join(id, 'a');
  await cluster.run(5, async () => {
    await cluster.finish('w1');
    await cluster.submit(2);
  });
  recording.fires('critical nodeDegraded');
});

situation('a node fails everything while the other is full', {}, async (cluster, recording) => {
  await cluster.join('w2', 'a', 1);
  await cluster.submit(1);
  await cluster.run(1);

  await cluster.join('w1', 'a');
  await cluster.submit(10);
  await cluster.run(4, async () => {
    for (const { taskId } of [...(cluster.workers.get('w1')?.attempts.values() ?? [])])
      await cluster.crash(taskId);
  });
  // No attempt succeeds anywhere, so the queue is failing too.
  recording.fires('warning nodeFailing', 'critical queueFailing');
});

situation('a task does not stop', {}, async (cluster, recording) => {
  await cluster.join('w1', 'a');
  await cluster.submit(1, { id: 'hangs' });
  await cluster.run(0.5);

  cluster.holdsStops = true;
  await cluster.call('cancelTask', { params: { id: 'hangs' }, body: {} });
  for (const worker of cluster.workers.values())
    for (const { taskId, epoch } of worker.attempts.values())
      await cluster.report(worker, [{ ...(running(taskId, epoch) as object), stuck: {} }]);
  await cluster.run(3);
  recording.fires('warning taskStuck');

  await cluster.finish();
  await cluster.run(0.5);
  recording.fires();
});

situation('the task of a schedule hangs', {}, async (cluster, recording) => {
  await cluster.join('w1', 'a');
  await cluster.call('upsertSchedule', {
    body: { id: 'report', every: '10s', overlap: 'skip', task: JOB },
  });
  await cluster.run(17);
  recording.fires('critical scheduleFailing');
  recording.shows({ 'Failing schedules': 1, 'Skipped runs per minute': about(6) });

  await cluster.run(1, () => cluster.finish());
  recording.fires();
});

situation('workflows run', THREE, async (cluster, recording) => {
  const submit = () =>
    cluster.call('submitWorkflow', { body: { tasks: [{ id: 'only', ...JOB }] } });
  await submit();
  await cluster.run(0.5);
  recording.shows({ 'Unfinished workflows': 1 });

  await cluster.join('w1', 'a');
  await cluster.run(3, () => cluster.finish().then(submit));
  recording.shows({ 'Finished workflows per minute': about(60) });
});

situation(
  'a service outgrows its node, and then keeps crashing',
  {},
  async (cluster, recording) => {
    await cluster.join('w1', 'a', 2);
    await cluster.deploy('web', { replicas: 1 });
    await cluster.scale('web', 5);
    await cluster.run(11);
    recording.fires('critical serviceDegraded');
    recording.shows({
      'Healthy instances': 2,
      'Missing instances': 3,
      'Services by latest rollout': 1,
      'Services by latest rollout #2': 1,
    });

    await cluster.scale('web', 1);
    await cluster.run(1);
    recording.fires();

    cluster.brokenNodeId = 'w1';
    await cluster.finish('w1');
    await cluster.run(30);
    recording.fires('critical serviceDegraded', 'critical serviceCrashLooping');
    recording.shows({
      'Instance failures per minute': [0.5, 2],
      'operations/monitoring.md #2': [5, 20],
    });
  },
);

for (const minutes of [2, 3, 4])
  situation(`a service crashes every ${minutes} min`, {}, async (cluster, recording) => {
    await cluster.join('w1', 'a');
    await cluster.deploy('web', {});

    let second = 0;
    // Each crash comes just before a scrape, which therefore finds the service degraded.
    const crashIfDue = () => ++second % (60 * minutes) === 0 && cluster.finish('w1');
    await cluster.run(3 * minutes + 2, crashIfDue);
    for (let scrape = 0; scrape < 10; scrape++) {
      await cluster.run(0.5, crashIfDue);
      recording.fires('critical serviceCrashLooping');
    }

    await cluster.run(6);
    recording.fires();
  });

situation('an update finds no room beside a healthy service', {}, async (cluster, recording) => {
  await cluster.join('w1', 'a', 1);
  await cluster.deploy('web', {});
  await cluster.apply('web', { env: { RELEASE: '2' }, update: { maxSurge: 1, maxUnavailable: 0 } });
  await cluster.run(3);
  recording.fires('warning serviceBlocked');
});

situation('a service stays down through two repairs', {}, async (cluster, recording) => {
  await cluster.join('w1', 'a');
  await cluster.deploy('web', {});
  cluster.isDependencyDown = true;
  await cluster.crashInstanceOf('web');
  await cluster.run(2.5);

  const update = { healthyDeadline: '5m' };
  for (const repair of [{ command: ['v2'] }, { beforeRollout: { command: ['migrate'] } }]) {
    await cluster.apply('web', { update, ...repair });
    for (let scrape = 0; scrape < 14; scrape++) {
      await cluster.run(0.5);
      recording.fires('critical serviceDegraded');
    }
  }

  cluster.isDependencyDown = false;
  // This ends the migration, so that the new version can start.
  await cluster.finish();
  await cluster.run(1);
  recording.fires();
});

situation('no worker runs, and no task could run yet', {}, async (cluster, recording) => {
  await cluster.call('pause', { body: { queue: 'held' } });
  await cluster.submit(1, { queue: 'held' });
  await cluster.submit(1, { delay: '5m' });
  await cluster.run(4.5);
  recording.neverFired();

  await cluster.run(3.5);
  recording.fires(NO_WORKER);
});

situation('a bad release is rolled back', {}, async (cluster, recording) => {
  await cluster.join('w1', 'a');
  await cluster.deploy('web', {});
  await cluster.apply('web', { command: ['crash'] });
  await cluster.run(5);
  recording.fires('warning rolloutRolledBack');

  await cluster.run(60);
  recording.fires();
});

situation('the backups of a volume keep failing', {}, async (cluster, recording) => {
  await cluster.join('w1', 'a');
  const declare = (backup: object | false) =>
    cluster.call('apply', {
      body: {
        services: { db: { command: ['serve'], volumes: [{ name: 'db' }] } },
        volumes: { db: { backup } },
      },
    });
  await declare({ live: true, every: '10m' });
  const { to, credentials } = STORE;
  await cluster.call('setBackupStore', {
    body: { to, credentials, every: '1d', recoveryPublicKey: createRecoveryKey().publicKey },
  });

  const failBackups = async (): Promise<void> => {
    for (const { taskId, volumeTask } of [...(cluster.workers.get('w1')?.attempts.values() ?? [])])
      if (volumeTask !== undefined) await cluster.crash(taskId);
  };
  await cluster.run(10, failBackups);
  recording.fires('warning volumeBackupFailing');

  await cluster.run(24, failBackups);
  recording.fires('critical volumeBackupOverdue');

  await declare(false);
  await cluster.run(1);
  recording.fires();
});

situation('the proxy stops fetching its routes', {}, async (cluster, recording) => {
  await cluster.join('w1', 'a');
  await cluster.deploy('web', { ports: ['http'], route: { host: 'shop.example' } });
  await cluster.run(1, () => cluster.call('getTraefikConfig'));
  recording.fires();

  await cluster.run(4);
  recording.fires('critical proxySilent');
});

situation(
  'alerts go on through failovers and a lost majority',
  THREE,
  async (cluster, recording) => {
    const { sim } = cluster;
    await cluster.join('w1', 'a');
    await cluster.deploy('web', { ports: ['http'], route: { host: 'shop.example' } });
    await cluster.run(1, () => cluster.call('getTraefikConfig'));

    cluster.kill('w1');
    await cluster.run(7);
    const alerts = ['critical serviceDegraded', 'critical nodeLost', 'critical proxySilent'];
    recording.fires(...alerts);

    for (let count = 0; count < 3; count++) {
      await cluster.restart(sim.leader);
      for (const minutes of [0.5, 2]) {
        await cluster.run(minutes);
        recording.fires(...alerts);
      }
    }

    for (const manager of sim.followers) sim.crash(manager);
    await cluster.run(7);
    recording.fires(...alerts, 'NoLeader', 'ManagerDown');
  },
);

// The remaining situations need sockets or files. One scrape stands for several minutes of them.

/** Records the same scrape again and again for `minutes`. */
function hold(recording: Recording, minutes: number, ...targets: Target[]): void {
  for (let ms = 0; ms < minutes * 60_000; ms += SCRAPE_MS) recording.add(targets);
}

async function scrapeManager(cluster: InProcessCluster): Promise<Target> {
  const text = await (await cluster.at(1).metrics()).scrape();
  // The speed and the free space of this machine must not raise an alert.
  const page = text.replaceAll(/^quorate_(event_loop|storage|http)_.*/gm, '');
  return { component: 'manager', name: 'm1', page };
}

t.test('a worker works, reaches no manager, and ends', async (t) => {
  const cluster = await InProcessCluster.open(t);
  const recording = new Recording(Date.now());
  const port = await freePort();
  const read = () =>
    fetch(`http://127.0.0.1:${port}/metrics`).then(
      (response) => response.text(),
      () => null,
    );
  /** Waits until the worker's metrics match `sign`, and records them for `minutes`. */
  const record = async (minutes: number, sign: RegExp) => {
    await waitUntil(String(sign), async () => sign.test((await read()) ?? ''));
    hold(recording, minutes, await scrapeManager(cluster), {
      component: 'worker',
      name: 'w1',
      page: await read(),
    });
  };

  let release = () => {};
  const startWorker = (address: string) => {
    const worker = new Worker({
      managers: [address],
      capacity: { slots: 7 },
      logger: silentLogger,
      listenMetrics: { host: '127.0.0.1', port },
      handlers: {
        work: () =>
          new Promise<void>((resolve) => {
            release = resolve;
          }),
      },
    });
    worker.start().catch(() => {});
    return cluster.closing(worker);
  };

  const worker = startWorker(cluster.addressOf(1));
  await record(1, /^quorate_worker_registered 1/m);
  await cluster.submit(1, [JOB]);
  await record(1, /^quorate_worker_running 1/m);
  recording.shows({ 'Slots in use': 1, 'Slots in use #2': 7, CPU: [1e-9, 2], Memory: [1e7, 1e10] });

  release();
  await worker.close();
  const cutOff = startWorker(`http://127.0.0.1:${await freePort()}`);
  await record(3, /^quorate_worker_registered 0/m);
  recording.fires('WorkerNotConnected');

  await cutOff.close();
  await record(6, /^$/);
  recording.fires('WorkerDown');
  recording.verify(t);
});

t.test('backups cannot be written, and then one is made', async (t) => {
  const backupTo = join(temporary(t), 'backups');
  // A file is in the place of the folder.
  writeFileSync(backupTo, '');
  const cluster = await InProcessCluster.open(t, 1, { backupEvery: '1h', backupTo });
  const client = cluster.closing(new QuorateClient({ managers: [cluster.addressOf(1)] }));
  const recording = new Recording(Date.now());

  await waitUntil('a failure', async () =>
    JSON.stringify(await client.cluster.getAlerts()).includes('backupFailing'),
  );
  hold(recording, 16, await scrapeManager(cluster));
  recording.fires('critical backupFailing');

  rmSync(backupTo);
  await cluster.stop(1);
  await cluster.start(1);
  await waitUntil('a backup', async () =>
    /backups_total\{outcome="success"\} 1/.test((await scrapeManager(cluster)).page ?? ''),
  );
  const target = await scrapeManager(cluster);
  hold(recording, 3, target);
  recording.fires();
  recording.verify(t);
});

t.test('a certificate expires in five days', async (t) => {
  const folder = temporary(t);
  const [tlsCert, tlsKey] = [join(folder, 'certificate'), join(folder, 'key')];
  const request = 'req -x509 -newkey rsa:2048 -nodes -days 5 -subj /CN=quorate.test'.split(' ');
  execFileSync('openssl', [...request, '-out', tlsCert, '-keyout', tlsKey], { stdio: 'ignore' });

  const cluster = await InProcessCluster.create(t, 1, { tls: true });
  await cluster.init();
  const recording = new Recording(Date.now());

  for (const [flags, alerts] of [
    [{}, []],
    [{ tlsCert, tlsKey }, ['CertificateExpiring']],
  ] as const) {
    await cluster.start(1, flags);
    await cluster.leads();
    hold(recording, 61, await scrapeManager(cluster));
    recording.fires(...alerts);
    await cluster.stop(1);
  }
  recording.verify(t);
});

t.test('every published alert and query has a situation', async (t) => {
  t.same([...untested], []);
});
