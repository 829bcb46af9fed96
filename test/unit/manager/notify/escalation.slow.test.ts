/**
 * What happens after the first message: further problems, worse problems, failovers and dead
 * channels.
 *
 * Time is virtual: `skip` takes minutes, and `elapse` takes seconds. A problem is announced after
 * one minute, and its end after five quiet minutes. A queue stalls after 30 minutes.
 *
 * Each cluster begins with the channel `ops`, and `add` adds a channel. `headings` lists the
 * headings of each message to `ops`. `services.join` takes a worker's id, zone and slots. A channel
 * of the format `heartbeat` gets a request every minute.
 */
import t from '../../../support/exact-tap.ts';
import { callerOf } from '../../../support/services/service-cluster.ts';
import { NotifyingCluster, PROGRAM, RARE_TICKS } from './receivers.ts';

t.setTimeout(600_000);

const handler = (name: string) => ({ run: { type: 'handler', name } }) as const;

async function findAlert(cluster: NotifyingCluster, code: string, queues?: string[]) {
  const { alerts } = await cluster.services.call('getAlerts', {}, callerOf('read', queues));
  return alerts.find((alert) => alert.code === code);
}

/**
 * Returns the messages to the channel `pager` as `INCIDENT STATUS CODES`, and clears the requests of
 * all channels. The group key of the first incident has no number.
 */
function takePages(cluster: NotifyingCluster): string[] {
  return cluster.requests
    .splice(0)
    .filter(({ channel }) => channel === 'pager')
    .map(({ body }) => {
      const { groupKey, status, alerts } = JSON.parse(body);
      const codes = alerts.map(({ labels }: { labels: { alertname: string } }) => labels.alertname);
      return `${/incident="(\d+)"/.exec(groupKey)?.[1] ?? 1} ${status} ${codes.sort()}`;
    });
}

t.test('a stray task does not hide the tasks of another queue that have no worker', async (t) => {
  const cluster = await NotifyingCluster.openWithWorker();
  for (const name of ['a', 'b', 'c', 'd']) await cluster.submit(2, handler(`retired-${name}`));
  await cluster.skip(2);

  await cluster.submit(1, handler('pay'));
  await cluster.skip(2);
  await cluster.submit(20, { ...handler('pay'), priority: 5 });
  await cluster.skip(7);

  t.same(cluster.headings().slice(1), [['PROBLEM: no node for queue pay']]);
});

async function failWorkflow(cluster: NotifyingCluster, queue: string): Promise<void> {
  const tasks = [{ name: 'only', ...handler('work'), queue, maxAttempts: 1 }];
  await cluster.services.call('submitWorkflow', { body: { tasks } });
  await cluster.elapse(1);
  await cluster.reportAll({ state: 'failed', result: { error: 'declined' } });
}

t.test('workflows that keep failing do not hide a failed workflow of another queue', async (t) => {
  const cluster = await NotifyingCluster.openWithWorker();
  await failWorkflow(cluster, 'crawl');
  await cluster.skip(2);

  await failWorkflow(cluster, 'billing');
  for (let count = 0; count < 4; count++) await failWorkflow(cluster, 'crawl');
  await cluster.skip(7);

  t.same(cluster.headings(), [
    ['PROBLEM: failed workflows in queue crawl'],
    ['PROBLEM: failed workflows in queue billing'],
  ]);
});

t.test('a degraded service that goes down is announced once more, and pages again', async (t) => {
  const cluster = await NotifyingCluster.open(1, RARE_TICKS);
  const { services } = cluster;
  await cluster.add('pager', { format: 'alertmanager' });
  await services.join('w1', 'a');
  const { instances } = await services.deploy('web', {
    replicas: 3,
    update: { healthyDeadline: '1h' },
  });
  const setHealth = async (count: number, health: string): Promise<void> => {
    for (const { id } of instances.slice(0, count)) await services.setHealth(id, health);
  };

  // Replacements of the instances will not become healthy either.
  services.isDependencyDown = true;

  await setHealth(1, 'unhealthy');
  await cluster.skip(5);
  t.same(takePages(cluster), ['1 firing serviceDegraded']);

  await setHealth(3, 'unhealthy');
  await cluster.skip(2);
  t.match(cluster.to('ops'), [{ body: /0 of 3 instances/ }]);
  t.same(takePages(cluster), ['2 firing serviceDegraded']);

  await cluster.restartLeader();
  await setHealth(1, 'healthy');
  await cluster.skip(2);
  await setHealth(1, 'unhealthy');
  await cluster.skip(7);
  t.same(cluster.requests, [], 'neither a restart nor a short recovery repeats the message');

  await setHealth(1, 'healthy');
  await cluster.skip(6);
  await setHealth(1, 'unhealthy');
  await cluster.skip(2);
  t.same(cluster.headings(), [['PROBLEM: service web']], 'a later downtime is announced');
  t.same(takePages(cluster), ['2 resolved serviceDegraded', '2 firing serviceDegraded']);
});

t.test("a machine's death is one incident, and a later outage is another incident", async (t) => {
  const cluster = await NotifyingCluster.open(1, RARE_TICKS);
  const { services } = cluster;
  await cluster.add('pager', { format: 'alertmanager' });
  await services.join('w1', 'a');
  await services.deploy('web', {});
  await services.join('w2', 'a', 1, { capabilities: { programs: false, handlers: ['mail'] } });

  services.kill('w1');
  await cluster.skip(5);
  t.same(takePages(cluster), ['1 firing nodeLost,serviceDegraded']);

  await cluster.submit(1);
  await cluster.skip(2);
  t.same(
    takePages(cluster),
    ['1 firing nodeLost,serviceDegraded,taskUnschedulable'],
    'a late effect of the same death',
  );

  await cluster.submit(1, { ...handler('pay'), id: 'payment' });
  await cluster.skip(2);
  t.same(takePages(cluster), ['2 firing taskUnschedulable']);

  await services.call('cancelTask', { params: { id: 'payment' }, body: {} });
  await cluster.restartLeader();
  await cluster.skip(6);
  t.same(takePages(cluster), ['2 resolved taskUnschedulable']);
});

t.test('after a change of format, an open warning is sent once and stays open', async (t) => {
  const cluster = await NotifyingCluster.openWithWorker();
  await cluster.add('pager');
  await cluster.setQueue({ maxPending: 1 });
  await cluster.submit(1, { delay: '1d' });
  await cluster.skip(2);
  cluster.requests.length = 0;

  await cluster.add('pager', { format: 'alertmanager' });
  await cluster.skip(7);
  t.same(takePages(cluster), ['1 firing queueFull']);

  await cluster.add('pager', { format: 'ntfy' });
  await cluster.skip(7);
  t.same(cluster.headings('pager'), [['WARNING: queue work']]);
});

t.test('a global service is not reported as repaired when its dead node is removed', async (t) => {
  const cluster = await NotifyingCluster.openWithWorker();
  await cluster.services.deploy('logs', { mode: 'global' });
  cluster.services.kill('w1');
  await cluster.skip(2);

  await cluster.services.call('removeNode', { params: { id: 'w1' } });
  await cluster.skip(7);

  t.same(cluster.headings(), [
    ['PROBLEM: node w1', 'PROBLEM: service logs'],
    ['RESOLVED: node w1'],
  ]);
});

t.test('a task that services crowd out is announced with its cause', async (t) => {
  const cluster = await NotifyingCluster.openWithWorker();
  await cluster.services.deploy('web', { resources: { slots: 1 } });
  await cluster.submit(1, { resources: { slots: 2 } });
  await cluster.skip(32);

  t.match(cluster.requests, [{ body: /Services leave too little room/ }]);
});

t.test('the heartbeat stops while no channel can deliver a message that it owes', async (t) => {
  const cluster = await NotifyingCluster.openWithWorker();
  const { services } = cluster;
  await cluster.add('watchdog', { format: 'heartbeat' });
  const countBeats = async (minutes: number): Promise<number> => {
    const before = cluster.to('watchdog').length;
    await cluster.skip(minutes);
    return cluster.to('watchdog').length - before;
  };
  cluster.responses.set('ops', { status: 404, retryAfter: null });

  await services.call('testChannel', { params: { id: 'ops' } });
  t.equal(await countBeats(15), 15, 'the failing channel owes nothing');

  services.kill('w1');
  await cluster.skip(2);
  await cluster.restartLeader();
  t.equal(await countBeats(5), 0, 'the channel owes a message, also after a restart');
  t.match((await findAlert(cluster, 'channelFailing'))?.text, /has stopped its heartbeat/);

  await services.call('muteChannels', { body: { duration: '2m' } });
  t.equal(await countBeats(1.5), 2, 'during a mute');

  await cluster.add('second');
  cluster.responses.set('second', 'refuses');
  t.equal(await countBeats(10), 10, 'another channel has not failed for ten minutes yet');
  await cluster.skip(2);
  t.equal(await countBeats(3), 0, 'both channels have failed');

  for (const id of ['ops', 'second']) await services.call('removeChannel', { params: { id } });
  t.equal(await countBeats(2.5), 3, 'the heartbeat is the only channel');
});

t.test('a leader that has just been cut off sends no heartbeat', async (t) => {
  const cluster = await NotifyingCluster.open(3);
  const { sim } = cluster;
  await cluster.add('watchdog', { format: 'heartbeat' });
  await sim.until(() => cluster.to('watchdog').length === 1, 'the first heartbeat', 30_000);

  // The next heartbeat is due before the leader can notice that its followers are gone.
  await sim.elapse(59_900);
  for (const manager of sim.followers) sim.crash(manager);
  await sim.elapse(200);
  t.not(sim.leading, null);

  await sim.elapse(20_000);
  t.equal(cluster.to('watchdog').length, 1);
});

t.test('a stall outlasts a restart, and ends when the queue opts out', async (t) => {
  const cluster = await NotifyingCluster.openWithWorker();

  // Two tasks of `reports` hang in both slots, and a task of `work` waits behind them.
  await cluster.submit(1, { id: 'first', queue: 'reports' });
  await cluster.submit(1, { queue: 'reports' });
  await cluster.submit(1);
  await cluster.reportProgress(1);
  await cluster.skip(32);
  t.match(cluster.requests, [{ body: /oldest is task first.*timeout.*queues set reports/ }]);

  const forTeam = await findAlert(cluster, 'queueStalled', ['work']);
  t.match(forTeam, { subject: 'work' });
  t.notMatch(JSON.stringify(forTeam), /first|reports/, "a team does not see another team's task");
  t.equal(await findAlert(cluster, 'queueStalled', ['mail']), undefined);

  await cluster.restartLeader();
  await cluster.setQueue({ defaults: { timeout: '30s' } }, 'reports');
  await cluster.skip(7);
  t.same(cluster.headings(), [['PROBLEM: queue work']]);

  // A long timeout declares that long runs are expected.
  await cluster.setQueue({ defaults: { timeout: '7d' } }, 'reports');
  await cluster.skip(6);
  t.same(cluster.headings().slice(1), [['RESOLVED: queue work']]);
});

t.test(
  'a new leader inherits a stall without any channel, and invents no other stall',
  async (t) => {
    const cluster = await NotifyingCluster.open(3, { tickMs: 400 });
    const { services } = cluster;
    await services.call('removeChannel', { params: { id: 'ops' } });
    await services.join('w1', 'a', 2);
    for (const queue of ['hung', 'busy']) await cluster.setQueue({ concurrency: 1 }, queue);
    await cluster.submit(2, { ...PROGRAM, queue: 'hung' });
    await cluster.submit(2, { queue: 'busy' });
    const listStalled = async () =>
      (await services.call('getAlerts')).alerts
        .filter(({ code }) => code === 'queueStalled')
        .map(({ subject }) => subject);

    await cluster.skip(31);
    await cluster.reportProgress(1);
    t.same(await listStalled(), ['hung']);

    await cluster.elapse(2);
    await cluster.restartLeader();
    t.same(await listStalled(), ['hung']);
  },
);

t.test('a halted group does not hide that the rest of its queue fails', async (t) => {
  const cluster = await NotifyingCluster.openWithWorker({});
  await cluster.setQueue({ ordered: true, haltOnFailure: true });
  await cluster.submit(2, { group: 'ann', maxAttempts: 1 });
  await cluster.reportAll({ state: 'failed', result: { error: 'declined' } });
  await cluster.skip(2);

  for (let customer = 0; customer < 40; customer++)
    await cluster.submit(1, {
      run: { type: 'exec', argv: ['crash'] },
      queue: 'work',
      group: `customer-${customer}`,
      maxAttempts: 100,
    });
  await cluster.skip(3);

  t.same(cluster.headings(), [['PROBLEM: queue work'], ['PROBLEM: queue work']]);
  t.match(cluster.requests[1]?.body, /Nearly all attempts/);
});

t.test('the downtime of all managers does not count towards a stall', async (t) => {
  const cluster = await NotifyingCluster.openWithWorker();
  await cluster.submit(3);
  await cluster.reportProgress(1);

  await cluster.restartLeader({ downMinutes: 45 });
  await cluster.skip(29);
  t.same(cluster.headings(), []);

  await cluster.skip(3);
  t.same(cluster.headings(), [['PROBLEM: queue work']]);
});

t.test('the age of a backup does not count towards the pause after its restore', async (t) => {
  const cluster = await NotifyingCluster.open(1, RARE_TICKS);

  // The pause gets the time of the backup, and the restored manager then skips to the present.
  await cluster.services.pauseAsRestored();
  await cluster.restartLeader({ downMinutes: 300 });

  // A restored cluster may stay paused for an hour.
  await cluster.skip(59);
  t.same(cluster.headings(), []);

  await cluster.skip(3);
  t.same(cluster.headings(), [['PROBLEM: restoreNotResumed']]);
});

t.test('a former drill that is restored with --take-over is announced', async (t) => {
  const cluster = await NotifyingCluster.open(1, RARE_TICKS);
  const { sim, services } = cluster;

  // A drill is a restored copy of another cluster. This command plays the restore that takes over.
  services.state.access.copyOf = 'original';
  await sim.wait(sim.leader.replica.propose([{ type: 'beginTimeline' }], 1));
  await services.pauseAsRestored();

  await cluster.skip(62);

  t.same(cluster.headings(), [['PROBLEM: restoreNotResumed']]);
});

t.test('an exit with 0 is a failure if it comes at once', async (t) => {
  const cluster = await NotifyingCluster.openWithWorker();
  const { services } = cluster;
  await services.deploy('jobs', {});
  const countFailuresAfterExit = async (seconds: number): Promise<number> => {
    await cluster.elapse(seconds);
    await cluster.finishAll();
    return (await services.get('jobs')).failureCount;
  };

  t.equal(await countFailuresAfterExit(20), 0);
  t.equal(await countFailuresAfterExit(5), 1);
});
