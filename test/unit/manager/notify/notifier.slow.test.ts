import t from '../../../support/exact-tap.ts';
import type { VirtualManager } from '../../../support/manager/virtual-cluster.ts';
import { NotifyingCluster } from './receivers.ts';

t.setTimeout(600_000);

const gapsInSeconds = (requests: readonly { atMs: number }[]): number[] =>
  requests
    .slice(1)
    .map(({ atMs }, index) => Math.round((atMs - (requests[index]?.atMs ?? 0)) / 1000));

async function loseNode(cluster: NotifyingCluster, id = 'w1'): Promise<void> {
  await cluster.services.join(id, 'a');
  cluster.services.kill(id);
}

t.test('a good deploy is silent, and a dead node and its service share a message', async (t) => {
  const cluster = await NotifyingCluster.open();
  await cluster.services.join('w1', 'a');
  await cluster.services.deploy('web', {});
  await cluster.services.deploy('web', { command: ['serve', '2'] });
  await cluster.elapse(90);
  t.same(cluster.requests, []);

  cluster.services.kill('w1');
  await cluster.elapse(100);
  t.same(cluster.headings(), [['PROBLEM: node w1', 'PROBLEM: service web']]);
  t.match(cluster.requests[0]?.body, /Next: quorate nodes w1.*Help: \S+alerts.md#nodelost/s);

  await cluster.services.join('w1', 'a');
  await cluster.elapse(330);
  t.same(cluster.headings().slice(1), [['RESOLVED: node w1', 'RESOLVED: service web']]);
  t.notMatch(cluster.requests[1]?.body, /has been removed/);
});

t.test('a lasting warning shares no incident with an outage at a paging service', async (t) => {
  const cluster = await NotifyingCluster.open();
  await cluster.add('pager', { format: 'alertmanager', exclude: ['noNodeReady'] });
  const joinWithLowDisk = () =>
    cluster.services.join('w1', 'a', 10, {
      usage: { cpuMillis: 0, totalCpuMillis: 1, memoryMiB: 0, totalMemoryMiB: 1, disks: {} },
      imageWithoutSpace: { image: 'web:5', directory: '/var/lib/docker' },
    });
  /** The status of each group that the receiver has been sent since the last call. */
  const takeGroups = (): string[] =>
    cluster.requests.splice(0).flatMap(({ channel, body }) => {
      if (channel !== 'pager') return [];
      const { groupKey, status, commonLabels } = JSON.parse(body);
      return `${/severity="(\w+)"/.exec(groupKey)?.[1]} ${status} ${commonLabels.alertname}`;
    });

  await joinWithLowDisk();
  await cluster.elapse(100);
  t.same(takeGroups(), ['warning firing nodeDiskLow']);

  await loseNode(cluster, 'w2');
  await cluster.elapse(100);
  t.same(takeGroups(), ['critical firing nodeLost']);

  await cluster.services.join('w2', 'a');
  await cluster.elapse(330);
  t.same(takeGroups(), ['critical resolved nodeLost']);

  cluster.services.kill('w1');
  await cluster.elapse(500);
  t.same(takeGroups(), ['critical firing nodeLost'], 'the warned node dies');

  await joinWithLowDisk();
  await cluster.elapse(330);
  t.same(cluster.headings(), [['NOW ONLY A WARNING: node w1']]);
  t.same(takeGroups(), ['critical resolved nodeLost'], 'that node returns');

  // While the receiver is down, the warning about w1 ends, and w3 dies.
  cluster.responses.set('pager', 'refuses');
  await cluster.services.join('w1', 'a');
  await loseNode(cluster, 'w3');
  await cluster.elapse(400);
  takeGroups();

  cluster.responses.clear();
  await cluster.elapse(150);
  t.same(
    takeGroups(),
    ['critical firing nodeLost', 'warning resolved nodeDiskLow'],
    'if both groups have changed, the outage is sent first',
  );
});

t.test('the maintenance of a drained node is silent, unless a channel asks for it', async (t) => {
  const cluster = await NotifyingCluster.open();
  await cluster.add('all', { include: ['nodeLost'] });
  const listLevels = async () =>
    (await cluster.services.call('getAlerts')).alerts.flatMap(({ code, level }) =>
      code === 'nodeLost' || code === 'engineSilent' ? `${level} ${code}` : [],
    );

  await cluster.services.join('w1', 'a', 10, { silentEngine: '/run/docker.sock' });
  await cluster.services.call('drainNode', { params: { id: 'w1' }, body: {} });
  await cluster.elapse(100);
  t.same(await listLevels(), ['warn engineSilent']);

  cluster.services.kill('w1');
  await cluster.elapse(100);
  t.same(await listLevels(), ['warn nodeLost']);
  t.same(cluster.headings(), []);
  t.same(cluster.headings('all'), [['WARNING: node w1']]);

  await loseNode(cluster, 'w2');
  await cluster.elapse(100);
  t.same(await listLevels(), ['bad nodeLost'], 'an accident is not hidden in the shared alert');

  await cluster.services.call('drainNode', { params: { id: 'w2' }, body: {} });
  await cluster.elapse(330);
  t.same(await listLevels(), ['warn nodeLost']);
  t.same(cluster.headings(), [['PROBLEM: node w2'], ['RESOLVED: node w2']]);
});

t.test('each of many failing nodes and queues is tracked by itself', async (t) => {
  const cluster = await NotifyingCluster.open();
  await cluster.add('ops', { exclude: ['noNodeReady'] });

  for (let id = 0; id < 8; id++) await loseNode(cluster, `w${id}`);
  await cluster.elapse(30);
  for (let id = 0; id < 12; id++) {
    await cluster.services.call('upsertQueue', {
      params: { id: `q${id}` },
      body: { maxPending: 1 },
    });
    await cluster.sim.wait(
      cluster.sim.submit(cluster.sim.leader, { queue: `q${id}`, delay: '1d' }),
    );
  }
  await cluster.elapse(150);

  // Eight lost nodes and twelve full queues.
  t.equal(new Set(cluster.headings().flat()).size, 20);

  await loseNode(cluster, 'last');
  await cluster.elapse(100);
  t.same(cluster.headings().at(-1), ['PROBLEM: node last']);
});

t.test('a service that crashes every three minutes is announced once', async (t) => {
  const cluster = await NotifyingCluster.open();
  await cluster.services.join('w1', 'a');
  await cluster.services.deploy('web', {});

  for (let crash = 1; crash <= 5; crash++) {
    await cluster.services.crash((await cluster.services.listed('web'))[0] ?? '');
    await cluster.elapse(180);
    t.same(cluster.headings(), crash < 3 ? [] : [['PROBLEM: service web']], `crash ${crash}`);
  }
  t.match(cluster.requests[0]?.body, /keeps crashing/);
});

t.test('instances that end with their worker are no crash loop', async (t) => {
  const cluster = await NotifyingCluster.open();
  await cluster.services.join('w1', 'a');
  await cluster.services.deploy('web', {});

  for (let start = 2; start <= 5; start++) {
    await cluster.services.join('w1', 'a', 10, { incarnation: `w1.${start}`, held: [] });
    await cluster.elapse(20);
  }

  t.equal((await cluster.services.get('web')).failureCount, 4);
  t.same(
    (await cluster.services.call('getAlerts')).alerts.map(({ code }) => code),
    ['nodeCrashLooping', 'secretsNotBackedUp'],
    'the node is blamed, and the service is not',
  );
});

t.test('a failover neither repeats a delivered message nor loses an undelivered one', async (t) => {
  const cluster = await NotifyingCluster.open(3);
  await cluster.add('late');
  cluster.responses.set('late', 'refuses');
  await cluster.add('ops', { exclude: ['channelFailing'] });

  await loseNode(cluster);
  await cluster.elapse(100);
  await cluster.services.call('removeNode', { params: { id: 'w1' } });
  await cluster.elapse(10);

  const old = cluster.sim.leader;
  cluster.sim.crash(old);
  await cluster.elapse(5);
  await cluster.sim.wait(cluster.sim.boot(old));
  await cluster.elapse(285);
  t.same(cluster.headings(), [['PROBLEM: node w1']], 'five minutes have not passed yet');

  await cluster.elapse(40);
  cluster.responses.clear();
  await cluster.elapse(70);
  t.same(cluster.headings(), [['PROBLEM: node w1'], ['RESOLVED: node w1']]);
  t.same(cluster.headings('late'), [['RESOLVED: node w1']]);
  t.match(cluster.requests.at(-1)?.body, /has not come back, and has been removed/);
});

t.test('bad receivers get a backoff, delay nobody, and are announced themselves', async (t) => {
  const cluster = await NotifyingCluster.open();
  for (const name of ['busy', 'dead', 'hung']) await cluster.add(name);
  cluster.responses.set('busy', { status: 429, retryAfter: '99.5' });
  cluster.responses.set('dead', 'refuses').set('hung', 'hangs');

  await loseNode(cluster);
  await cluster.elapse(300);

  t.equal(cluster.to('ops')[0]?.atMs, cluster.to('hung')[0]?.atMs);
  t.same(gapsInSeconds(cluster.to('busy')), [100, 100]);
  const backoffs = gapsInSeconds(cluster.to('dead'));
  t.ok(backoffs.length < 8 && (backoffs.at(-1) ?? 0) >= 60, `backoffs of ${backoffs} s`);
  t.same(
    cluster.headings().flat().sort(),
    ['channelFailing busy', 'channelFailing dead', 'channelFailing hung', 'node w1'].map(
      (key) => `PROBLEM: ${key}`,
    ),
  );

  const list = await cluster.services.call('listChannels');
  t.match(list.channels, [
    { name: 'busy', state: 'failing', lastDelivery: { status: 429 } },
    { name: 'dead', lastDelivery: { error: 'the receiver could not be reached (ECONNREFUSED)' } },
    { name: 'hung', lastDelivery: { error: 'the receiver did not respond within 8 s' } },
    { name: 'ops', state: 'active', lastDelivery: { status: 200, error: null } },
  ]);

  // The URL of a channel is a secret. Here each URL begins with https://example.com/hidden/.
  const shown = [
    list,
    cluster.sim.logged,
    cluster.requests,
    await cluster.services.call('listAuditEvents'),
  ];
  t.notMatch(JSON.stringify(shown), /hidden|example\.com/);

  cluster.responses.clear();
  t.match(await cluster.services.call('testChannel', { params: { id: 'busy' } }), { status: 200 });
  await cluster.elapse(70);
  t.notMatch(JSON.stringify(await cluster.services.call('getAlerts')), /channelFailing/);
});

t.test('without a majority, heartbeats stop and the last manager speaks for itself', async (t) => {
  const cluster = await NotifyingCluster.open(3);
  await cluster.add('watchdog', { format: 'heartbeat' });
  await cluster.elapse(140);
  t.same(gapsInSeconds(cluster.to('watchdog')), [60, 60]);

  const [last, others] = [cluster.sim.leader, cluster.sim.followers];
  for (const manager of others) cluster.sim.crash(manager);
  await cluster.elapse(200);
  t.equal(cluster.to('watchdog').length, 3);
  t.same(cluster.headings(), [['PROBLEM: noLeader']]);
  t.match(
    cluster.to('ops')[0]?.body,
    new RegExp(`Manager ${last.config.name} sees no leader.*cut off`),
  );

  cluster.sim.crash(last);
  for (const manager of cluster.sim.managers) await cluster.sim.wait(cluster.sim.boot(manager));
  await cluster.elapse(340);
  t.same(cluster.headings().slice(1), [['RESOLVED: noLeader']], 'even after its own restart');
  t.equal(cluster.to('ops')[1]?.manager, last.id);
  t.ok(cluster.to('watchdog').length > 6);
});

t.test('a mute silences a leader and a lone manager, but not the heartbeat', async (t) => {
  const cluster = await NotifyingCluster.open(3);
  await cluster.add('watchdog', { format: 'heartbeat' });
  await cluster.services.call('muteChannels', { body: { duration: '5m' } });

  await loseNode(cluster);
  await cluster.elapse(100);
  t.equal(cluster.to('watchdog').length, 2);

  const { followers } = cluster.sim;
  for (const manager of followers) cluster.sim.crash(manager);
  await cluster.elapse(100);
  for (const manager of followers) await cluster.sim.wait(cluster.sim.boot(manager));
  await cluster.elapse(95);
  t.same(cluster.headings(), []);

  await cluster.elapse(30);
  t.same(cluster.headings(), [['PROBLEM: node w1']]);
});

t.test('a channel chooses its codes, and only a new receiver is told again', async (t) => {
  const cluster = await NotifyingCluster.open();
  await cluster.add('more', { include: ['clusterPaused'], exclude: ['nodeLost'] });

  await cluster.services.call('pause', { body: {} });
  await loseNode(cluster);
  await cluster.elapse(100);
  t.same(cluster.headings('more'), [['WARNING: clusterPaused']]);

  await cluster.add('ops');
  await cluster.elapse(60);
  t.same(cluster.headings(), [['PROBLEM: node w1']]);

  // A receiver is named after the last part of its URL.
  await cluster.add('ops', { url: 'https://example.com/other' });
  await cluster.elapse(20);
  t.same(cluster.headings('other'), [['PROBLEM: node w1']]);
});

t.test('a silent manager does not resolve a lack of failure tolerance', async (t) => {
  const cluster = await NotifyingCluster.open(3);
  await cluster.add('more', { include: ['noFailureTolerance'] });

  const learner = cluster.sim.followers[0] as VirtualManager;
  await cluster.services.call('demoteManager', { params: { id: learner.config.name } });
  await cluster.elapse(100);
  t.same(cluster.headings('more'), [['WARNING: noFailureTolerance']]);

  cluster.sim.crash(learner);
  await cluster.elapse(420);
  const silent = [`PROBLEM: managerSilent ${learner.config.name}`];
  t.same(cluster.headings('more').slice(1), [silent]);
  t.same(cluster.headings(), [silent], 'a channel gets this alert by default');
  t.match(cluster.to('ops')[0]?.body, /No further manager may fail/);
});

t.test('a broken link is announced, and is not resolved when one of its ends dies', async (t) => {
  const cluster = await NotifyingCluster.open(3, {}, { noticesCuts: true });
  const [a, b] = cluster.sim.followers as [VirtualManager, VirtualManager];

  cluster.sim.network.cutBoth(a.config.name, b.config.name);
  await cluster.elapse(100);
  t.same(cluster.headings(), [['WARNING: managerLinkBroken']]);

  cluster.sim.crash(b);
  await cluster.elapse(420);
  t.same(cluster.headings().slice(1), [[`PROBLEM: managerSilent ${b.config.name}`]]);
});

t.test('a lack of failure tolerance that names another manager stays open too', async (t) => {
  const cluster = await NotifyingCluster.open(5);
  const { sim } = cluster;
  await cluster.add('more', { include: ['noFailureTolerance'] });

  const [named, other] = sim.followers as [VirtualManager, VirtualManager];
  cluster.hungDisks.add(named.id).add(other.id);
  // Only a write lets these managers fall behind.
  await cluster.setQueue({ concurrency: 1 });
  await cluster.elapse(120);
  t.same(cluster.headings('more'), [[`WARNING: noFailureTolerance ${named.config.name}`]]);

  sim.crash(other);
  await cluster.elapse(420);
  t.same(cluster.headings('more').slice(1), [[`PROBLEM: managerSilent ${other.config.name}`]]);
});

t.test('an idle cluster commits nothing for its channels', async (t) => {
  const cluster = await NotifyingCluster.open();
  await cluster.add('watchdog', { format: 'heartbeat' });
  await cluster.elapse(30);
  const { channels } = cluster.services.state.notifications;
  const before = [...channels.values()];

  await cluster.elapse(180);
  t.ok([...channels.values()].every((channel, index) => channel === before[index]));
});

t.test('bad input is refused without being repeated', async (t) => {
  const cluster = await NotifyingCluster.open();
  for (const fields of [
    { url: 'ftp://hidden' },
    { url: 'https://[hidden' },
    { authorization: 'hidden\n' },
  ])
    await t.rejects(cluster.add('x', fields), {
      code: 'invalidRequest',
      message: /^(?!.*hidden)/,
    });
});
