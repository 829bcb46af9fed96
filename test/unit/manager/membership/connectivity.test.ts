/** What the leader says and refuses while links between its followers are cut. Uses virtual time. */
import { serverId } from '../../../../raft/ids.ts';
import { canHaveLeader } from '../../../../src/manager/membership/connectivity.ts';
import { decodeMachineStatus } from '../../../../src/manager/peers/handoff.ts';
import t from '../../../support/exact-tap.ts';
import { VirtualCluster, type VirtualManager } from '../../../support/manager/virtual-cluster.ts';
import { containing } from '../../../support/pattern.ts';

type Followers = [VirtualManager, VirtualManager, VirtualManager, VirtualManager];

const nameOf = ({ config }: VirtualManager): string => config.name;
const named = (manager: VirtualManager) => ({ params: { id: nameOf(manager) } });

async function open(managers: number) {
  const sim = await VirtualCluster.open({ managers, noticesCuts: true });
  await sim.elapse(10_000);

  const readAlerts = async () => (await sim.wait(sim.call(sim.leader, 'getAlerts', {}))).alerts;
  return {
    sim,
    followers: sim.followers as Followers,
    cut: (a: VirtualManager, b: VirtualManager) => sim.network.cutBoth(nameOf(a), nameOf(b)),
    mayStop: (manager: VirtualManager) =>
      sim.wait(sim.call(sim.leader, 'okToStopManager', named(manager))),
    readTolerance: async () =>
      (await sim.wait(sim.call(sim.leader, 'getCluster', {}))).failureTolerance,
    readAlerts,
    /** The codes of all alerts that appear during this time. */
    async watchAlerts(ms: number): Promise<string[]> {
      const codes = new Set<string>();
      for (let elapsedMs = 0; elapsedMs < ms; elapsedMs += 100) {
        await sim.elapse(100);
        for (const { code } of await readAlerts()) codes.add(code);
      }
      return [...codes];
    },
  };
}

/** Returns false if the removal is refused. The leader may hand over before it can say "ok". */
async function removeLeader(sim: VirtualCluster): Promise<boolean> {
  const code = await sim.codeOf(sim.call(sim.leader, 'removeManager', named(sim.leader)));
  return code !== 'quorumAtRisk';
}

t.test('the leader may not go while its two followers are separated', async (t) => {
  const { sim, followers, cut, mayStop, readTolerance, readAlerts } = await open(3);
  const [a, b] = followers;
  const namesLink = containing(`broken between ${nameOf(a)} and ${nameOf(b)}.`);

  cut(a, b);
  t.match(await mayStop(sim.leader), { ok: false, code: 'quorumAtRisk', reason: namesLink });
  for (const route of ['removeManager', 'demoteManager'] as const)
    t.equal(await sim.codeOf(sim.call(sim.leader, route, named(sim.leader))), 'quorumAtRisk');
  t.same([(await mayStop(a)).ok, (await mayStop(b)).ok], [true, true]);

  const alerts = await readAlerts();
  t.match(alerts, [{ code: 'managerLinkBroken', text: namesLink }]);
  t.same([alerts.length, await readTolerance()], [1, 0]);

  sim.network.heal();
  t.match(await mayStop(sim.leader), { ok: true }, 'the check waits for the link to return');
  await sim.elapse(3000);
  t.same([await readAlerts(), await readTolerance()], [[], 1]);
});

t.test('one of the separated followers may be removed', async (t) => {
  const { sim, followers, cut, watchAlerts } = await open(3);
  cut(followers[0], followers[1]);
  await sim.elapse(10_000);

  t.equal(await sim.codeOf(sim.call(sim.leader, 'removeManager', named(followers[0]))), 'ok');
  await sim.elapse(3000);
  t.same(await watchAlerts(1000), ['noFailureTolerance']);
});

t.test('one end is enough to report a cut, in either direction', async (t) => {
  for (const isOutgoing of [true, false]) {
    const { sim, followers, mayStop } = await open(3);
    const [current, old] = followers;
    // One of the two managers does not report its missing links.
    const transport = sim.network.links.get(nameOf(old));
    if (transport === undefined) throw new Error('the follower has no transport');
    const send = transport.sendMachineStatus.bind(transport);
    transport.sendMachineStatus = (to, { missingLinks, ...status }) => send(to, status);

    const [from, to] = isOutgoing ? [current, old] : [old, current];
    sim.network.cut(nameOf(from), nameOf(to));
    await sim.elapse(5000);
    t.match(await mayStop(sim.leader), { ok: false });
  }
});

t.test('with five managers, one broken link refuses nothing', async (t) => {
  const { sim, followers, cut, mayStop, readTolerance, watchAlerts } = await open(5);
  cut(followers[0], followers[1]);
  t.same(await watchAlerts(10_000), ['managerLinkBroken']);

  for (const manager of sim.managers) t.match(await mayStop(manager), { ok: true });
  t.equal(await readTolerance(), 1, 'the leader and a third follower must not both fail');

  const { leader } = sim;
  t.ok(await removeLeader(sim));
  await sim.elapse(5000);
  t.notOk(sim.leader.replica.status().configuration.voters.includes(leader.config.serverId));
});

t.test('a follower may stop if the leader keeps a majority, whatever else is cut', async (t) => {
  const { sim, followers, cut, mayStop } = await open(5);
  for (const a of followers) for (const b of followers) if (a !== b) cut(a, b);

  t.match(await mayStop(followers[0]), { ok: true });
  t.match(await mayStop(sim.leader), { ok: false });
});

t.test('whichever links are cut, a leader that may go is followed by another', async (t) => {
  // The four followers have six links. Each shape lists the cut links by the followers' positions.
  const shapes = ['01', '01 02', '01 23', '01 02 03'];
  const outcomes = [];
  for (const shape of shapes)
    for (const way of ['stop', 'remove']) {
      const { sim, followers, cut, mayStop } = await open(5);
      for (const link of shape.split(' ')) {
        const [a, b] = [...link].map((position) => followers[Number(position)]) as Followers;
        cut(a, b);
      }

      const { leader } = sim;
      const isAllowed = way === 'stop' ? (await mayStop(leader)).ok : await removeLeader(sim);
      if (!isAllowed) continue;
      if (way === 'stop') await sim.wait(leader.replica.stop());
      await sim.elapse(5000);
      outcomes.push(`${way} with ${shape}: ${sim.leading !== null && sim.leading !== leader}`);
    }

  t.same(outcomes, [
    'stop with 01: true',
    'remove with 01: true',
    'stop with 01 02: true',
    'stop with 01 02 03: true',
  ]);
});

t.test('a leader with an isolated follower can be removed after a transfer', async (t) => {
  const { sim, followers, cut } = await open(5);
  const [isolated, ...others] = followers;
  for (const other of others) cut(isolated, other);
  const { leader } = sim;
  const remove = () => sim.wait(sim.call(sim.leader, 'removeManager', named(leader)));
  await t.rejects(remove(), { code: 'quorumAtRisk', message: /quorate managers transfer/ });

  await sim.wait(sim.call(leader, 'transferLeadership', named(others[0])));
  await sim.elapse(1000);
  await t.resolves(remove());
});

t.test('an isolated follower does not prevent the removal of another follower', async (t) => {
  const { sim, followers, cut } = await open(5);
  const [isolated, ...others] = followers;
  for (const other of others) cut(isolated, other);
  await sim.elapse(5000);

  t.equal(await sim.codeOf(sim.call(sim.leader, 'removeManager', named(others[0]))), 'ok');
});

t.test('an election needs a majority in which all managers reach each other', async (t) => {
  const voters = [2, 3, 4].map(serverId);
  const leader = serverId(1);
  t.ok(canHaveLeader(voters, 3, { leader, areLinked: () => true }));
  t.notOk(canHaveLeader(voters, 3, { leader, areLinked: (a, b) => a === 2 || b === 2 }));
});

t.test('a manager that is down or restarts raises no alert about links', async (t) => {
  for (const downMs of [100, 2000, 3000, 4000, 20_000]) {
    const { sim, followers, mayStop, watchAlerts } = await open(3);
    sim.crash(followers[0]);
    const whileDown = await watchAlerts(downMs);
    await sim.wait(sim.boot(followers[0]));
    const check = sim.call(sim.leader, 'okToStopManager', named(sim.leader));

    const codes = new Set([...whileDown, ...(await watchAlerts(10_000))]);
    t.same([...codes], ['managerSilent'], `down for ${downMs} ms`);
    t.same([(await check).ok, (await mayStop(sim.leader)).ok], [true, true]);
  }
});

t.test('a short cut raises no alert', async (t) => {
  const { sim, followers, cut, watchAlerts } = await open(3);
  cut(followers[0], followers[1]);
  const whileCut = await watchAlerts(2000);
  sim.network.heal();
  t.same([whileCut, await watchAlerts(10_000)], [[], []]);
});

t.test('a manager that the leader cannot reach gets only managerSilent', async (t) => {
  for (const isInbound of [true, false]) {
    const { sim, followers, watchAlerts } = await open(3);
    const [a, b] = followers;
    for (const other of [sim.leader, b]) {
      const [from, to] = isInbound ? [other, a] : [a, other];
      sim.network.cut(nameOf(from), nameOf(to));
    }
    t.same(await watchAlerts(15_000), ['managerSilent']);
  }
});

t.test('a busy leader that drops its reports raises no alert about its own links', async (t) => {
  const { sim, watchAlerts } = await open(3);
  const transport = sim.network.links.get(nameOf(sim.leader));
  if (transport === undefined) throw new Error('the leader has no transport');

  transport.sendMachineStatus = () => {};
  t.same(await watchAlerts(15_000), []);
});

t.test('a manager that has just connected does not yet miss the reports of others', async (t) => {
  const { sim, followers } = await open(3);
  const [a, b] = followers;
  sim.crash(a);
  await sim.wait(sim.boot(a));
  t.ok(a.replica.monitor.machines.areLinked(a.config.serverId, b.config.serverId));
});

t.test('missing links that are not a list of servers are left out of a status', async (t) => {
  const decode = (missingLinks: unknown) =>
    decodeMachineStatus(
      Buffer.from(JSON.stringify({ wallMs: 1, readyIndex: 1, disk: null, missingLinks })),
    )?.missingLinks;
  t.strictSame([[2, 3], 2, ['m2']].map(decode), [[2, 3], undefined, undefined]);
});
