/** Whole managers on virtual time. e2e/monitoring/notifications.long.ts uses real processes. */
import { FIRST_VERSION } from '../../../../src/model/versions.js';
import t from '../../../exact-tap.js';
import { NotifyingCluster } from './receivers.js';

t.setTimeout(600_000);

const gaps = (requests: readonly { atMs: number }[]): number[] =>
  requests.slice(1).map(({ atMs }, at) => Math.round((atMs - (requests[at]?.atMs ?? 0)) / 1000));

async function loseNode(c: NotifyingCluster, id = 'w1'): Promise<void> {
  await c.services.join(id, 'a');
  c.services.kill(id);
}

t.test('a good deploy is silent, and a dead node and its service share a message', async (t) => {
  const c = await NotifyingCluster.open();
  await c.services.join('w1', 'a');
  await c.services.deploy('web', {});
  await c.services.deploy('web', { command: ['serve', '2'] });
  await c.elapse(90);
  t.same(c.requests, []);
  c.services.kill('w1');
  await c.elapse(100);
  t.same(c.headings(), [['PROBLEM: node w1', 'PROBLEM: service web']]);
  t.match(c.requests[0]?.body, /Next: quorate nodes w1/);
  await c.services.join('w1', 'a');
  await c.elapse(330);
  t.same(c.headings().slice(1), [['RESOLVED: node w1', 'RESOLVED: service web']]);
  t.notMatch(c.requests[1]?.body, /has been removed/);
});

t.test('a lasting warning shares no incident with an outage at a paging service', async (t) => {
  const c = await NotifyingCluster.open();
  await c.add('pager', { format: 'alertmanager', exclude: ['noNodeReady'] });
  const joinWithLowDisk = () =>
    c.services.join('w1', 'a', 10, {
      usage: { cpuMillis: 0, totalCpuMillis: 1, memoryMiB: 0, totalMemoryMiB: 1, disks: {} },
      imageWithoutSpace: { image: 'web:5', directory: '/var/lib/docker' },
    });
  /** The status of each group that the receiver has been sent since the last call. */
  const takeGroups = (): string[] =>
    c.requests.splice(0).flatMap(({ channel, body }) => {
      if (channel !== 'pager') return [];
      const { groupKey, status, commonLabels } = JSON.parse(body);
      return `${/severity="(\w+)"/.exec(groupKey)?.[1]} ${status} ${commonLabels.alertname}`;
    });
  await joinWithLowDisk();
  await c.elapse(100);
  t.same(takeGroups(), ['warning firing nodeDiskLow']);
  await loseNode(c, 'w2');
  await c.elapse(100);
  t.same(takeGroups(), ['critical firing nodeLost']);
  await c.services.join('w2', 'a');
  await c.elapse(330);
  t.same(takeGroups(), ['critical resolved nodeLost']);

  c.services.kill('w1');
  await c.elapse(500);
  t.same(takeGroups(), ['critical firing nodeLost'], 'the warned node dies');
  await joinWithLowDisk();
  await c.elapse(330);
  t.same(c.headings(), [['NOW ONLY A WARNING: node w1']]);
  t.same(takeGroups(), ['critical resolved nodeLost'], 'that node returns');

  c.responses.set('pager', 'refuses');
  await c.services.join('w1', 'a');
  await loseNode(c, 'w3');
  await c.elapse(400);
  takeGroups();
  c.responses.clear();
  await c.elapse(150);
  t.same(
    takeGroups(),
    ['critical firing nodeLost', 'warning resolved nodeDiskLow'],
    'if both groups have changed, the outage is sent first',
  );
});

t.test('the maintenance of a drained node is silent, unless a channel asks for it', async (t) => {
  const c = await NotifyingCluster.open();
  await c.add('all', { include: ['nodeLost'] });
  const listLevels = async () =>
    (await c.services.call('getAlerts')).alerts.flatMap(({ code, level }) =>
      code === 'nodeLost' || code === 'engineSilent' ? `${level} ${code}` : [],
    );
  await c.services.join('w1', 'a', 10, { silentEngine: '/run/docker.sock' });
  await c.services.call('drainNode', { params: { id: 'w1' }, body: {} });
  await c.elapse(100);
  t.same(await listLevels(), ['warn engineSilent']);
  c.services.kill('w1');
  await c.elapse(100);
  t.same(await listLevels(), ['warn nodeLost']);
  t.same(c.headings(), []);
  t.same(c.headings('all'), [['WARNING: node w1']]);

  await loseNode(c, 'w2');
  await c.elapse(100);
  t.same(await listLevels(), ['bad nodeLost'], 'an accident is not hidden in the shared alert');
  await c.services.call('drainNode', { params: { id: 'w2' }, body: {} });
  await c.elapse(330);
  t.same(await listLevels(), ['warn nodeLost']);
  t.same(c.headings(), [['PROBLEM: node w2'], ['RESOLVED: node w2']]);
});

t.test('each of many failing nodes and queues is tracked by itself', async (t) => {
  const c = await NotifyingCluster.open();
  await c.add('ops', { exclude: ['noNodeReady'] });
  for (let id = 0; id < 8; id++) await loseNode(c, `w${id}`);
  await c.elapse(30);
  for (let id = 0; id < 12; id++) {
    await c.services.call('upsertQueue', { params: { id: `q${id}` }, body: { maxPending: 1 } });
    await c.sim.wait(c.sim.submit(c.sim.leader, { queue: `q${id}`, delay: '1d' }));
  }
  await c.elapse(150);
  t.equal(new Set(c.headings().flat()).size, 20);
  await loseNode(c, 'last');
  await c.elapse(100);
  t.same(c.headings().at(-1), ['PROBLEM: node last']);
});

t.test('a service that crashes every three minutes is announced once', async (t) => {
  const c = await NotifyingCluster.open();
  await c.services.join('w1', 'a');
  await c.services.deploy('web', {});
  for (let crash = 1; crash <= 5; crash++) {
    await c.services.crash((await c.services.listed('web'))[0] ?? '');
    await c.elapse(180);
    t.same(c.headings(), crash < 3 ? [] : [['PROBLEM: service web']], `crash ${crash}`);
  }
  t.match(c.requests[0]?.body, /keeps crashing/);
});

t.test('instances that end with their worker are no crash loop', async (t) => {
  const c = await NotifyingCluster.open();
  await c.services.join('w1', 'a');
  await c.services.deploy('web', {});
  for (let start = 2; start <= 5; start++) {
    await c.services.join('w1', 'a', 10, { incarnation: `w1.${start}`, held: [] });
    await c.elapse(20);
  }
  t.equal((await c.services.get('web')).failureCount, 4);
  t.same(
    (await c.services.call('getAlerts')).alerts.map(({ code }) => code),
    ['secretsNotBackedUp'],
  );
});

t.test('a failover neither repeats a delivered message nor loses an undelivered one', async (t) => {
  const c = await NotifyingCluster.open(3);
  await c.add('late');
  c.responses.set('late', 'refuses');
  await c.add('ops', { exclude: ['channelFailing'] });
  await loseNode(c);
  await c.elapse(100);
  await c.services.call('removeNode', { params: { id: 'w1' } });
  await c.elapse(10);
  const old = c.sim.leader;
  c.sim.crash(old);
  await c.elapse(5);
  await c.sim.wait(c.sim.boot(old));
  await c.elapse(285);
  t.same(c.headings(), [['PROBLEM: node w1']], 'five minutes have not passed yet');
  await c.elapse(40);
  c.responses.clear();
  await c.elapse(70);
  t.same(c.headings(), [['PROBLEM: node w1'], ['RESOLVED: node w1']]);
  t.same(c.headings('late'), [['RESOLVED: node w1']]);
  t.match(c.requests.at(-1)?.body, /has not come back, and has been removed/);
});

t.test('bad receivers get a backoff, delay nobody, and are announced themselves', async (t) => {
  const c = await NotifyingCluster.open();
  for (const name of ['busy', 'dead', 'hung']) await c.add(name);
  c.responses.set('busy', { status: 429, retryAfter: '99.5' });
  c.responses.set('dead', 'refuses').set('hung', 'hangs');
  await loseNode(c);
  await c.elapse(300);
  t.equal(c.to('ops')[0]?.atMs, c.to('hung')[0]?.atMs);
  t.same(gaps(c.to('busy')), [100, 100]);
  const backoffs = gaps(c.to('dead'));
  t.ok(backoffs.length < 8 && (backoffs.at(-1) ?? 0) >= 60, `backoffs of ${backoffs} s`);
  t.same(
    c.headings().flat().sort(),
    ['channelFailing busy', 'channelFailing dead', 'channelFailing hung', 'node w1'].map(
      (key) => `PROBLEM: ${key}`,
    ),
  );
  const list = await c.services.call('listChannels');
  t.match(list.channels, [
    { name: 'busy', state: 'failing', lastDelivery: { status: 429 } },
    { name: 'dead', lastDelivery: { error: 'the receiver could not be reached (ECONNREFUSED)' } },
    { name: 'hung', lastDelivery: { error: 'the receiver did not respond within 8 s' } },
    { name: 'ops', state: 'active', lastDelivery: { status: 200, error: null } },
  ]);
  const shown = [list, c.sim.logged, c.requests, await c.services.call('listAuditEvents')];
  t.notMatch(JSON.stringify(shown), /hidden|example\.com/);
  c.responses.clear();
  t.match(await c.services.call('testChannel', { params: { id: 'busy' } }), { status: 200 });
  await c.elapse(70);
  t.notMatch(JSON.stringify(await c.services.call('getAlerts')), /channelFailing/);
});

t.test('without a majority, heartbeats stop and the last manager speaks for itself', async (t) => {
  const c = await NotifyingCluster.open(3);
  await c.add('dog', { format: 'heartbeat' });
  await c.elapse(140);
  t.same(gaps(c.to('dog')), [60, 60]);
  const [last, others] = [c.sim.leader, c.sim.followers];
  for (const manager of others) c.sim.crash(manager);
  await c.elapse(200);
  t.equal(c.to('dog').length, 3);
  t.same(c.headings(), [['PROBLEM: noLeader']]);
  t.match(c.to('ops')[0]?.body, new RegExp(`Manager ${last.config.name} sees no leader.*cut off`));
  c.sim.crash(last);
  for (const manager of c.sim.managers) await c.sim.wait(c.sim.boot(manager));
  await c.elapse(340);
  t.same(c.headings().slice(1), [['RESOLVED: noLeader']], 'even after its own restart');
  t.equal(c.to('ops')[1]?.manager, last.id);
  t.ok(c.to('dog').length > 6);
});

t.test('a mute silences a leader and a lone manager, but not the heartbeat', async (t) => {
  const c = await NotifyingCluster.open(3);
  await c.add('dog', { format: 'heartbeat' });
  await c.services.call('muteChannels', { body: { duration: '5m' } });
  await loseNode(c);
  await c.elapse(100);
  t.equal(c.to('dog').length, 2);
  const { followers } = c.sim;
  for (const manager of followers) c.sim.crash(manager);
  await c.elapse(100);
  for (const manager of followers) await c.sim.wait(c.sim.boot(manager));
  await c.elapse(95);
  t.same(c.headings(), []);
  await c.elapse(30);
  t.same(c.headings(), [['PROBLEM: node w1']]);
});

t.test('a channel chooses its codes, and only a new receiver is told again', async (t) => {
  const c = await NotifyingCluster.open();
  await c.add('more', { include: ['clusterPaused'], exclude: ['nodeLost'] });
  await c.services.call('pause', { body: {} });
  await loseNode(c);
  await c.elapse(100);
  t.same(c.headings('more'), [['WARNING: clusterPaused']]);
  await c.add('ops');
  await c.elapse(60);
  t.same(c.headings(), [['PROBLEM: node w1']]);
  await c.add('ops', { url: 'https://example.com/other' });
  await c.elapse(20);
  t.same(c.headings('other'), [['PROBLEM: node w1']]);
});

t.test('an idle cluster commits nothing for its channels', async (t) => {
  const c = await NotifyingCluster.open();
  await c.add('dog', { format: 'heartbeat' });
  await c.elapse(30);
  const { channels } = c.services.state.notifications;
  const before = [...channels.values()];
  await c.elapse(180);
  t.ok([...channels.values()].every((channel, index) => channel === before[index]));
});

t.test(
  'bad input is refused without being repeated, and so is an unfinished upgrade',
  async (t) => {
    const c = await NotifyingCluster.open();
    for (const fields of [
      { url: 'ftp://hidden' },
      { url: 'https://[hidden' },
      { authorization: 'hidden\n' },
    ])
      await t.rejects(c.add('x', fields), { code: 'invalidRequest', message: /^(?!.*hidden)/ });
    await c.services.setVersion({ ...FIRST_VERSION, number: 4 });
    await t.rejects(c.add('x'), { code: 'upgradeUnfinished' });
    await t.rejects(c.services.call('muteChannels', { body: { duration: 1 } }), {
      code: 'upgradeUnfinished',
    });
  },
);
