/**
 * On a slow link, a long append delays the heartbeats behind it. That must cause no election.
 *
 * While a long message (a *frame*) arrives, the receiver *reports* it to Raft as a sign of life.
 * During such a transfer, the election timeout of 500 ms (10 ticks) is extended by a *grace* of
 * 1,500 ms. The clusters here run on virtual time.
 */
import { randomBytes } from 'node:crypto';
import { serverId, term } from '../../../../raft/ids.ts';
import { FrameProgress } from '../../../../src/manager/peers/frame-progress.ts';
import { HeartbeatDelay } from '../../../../src/manager/replica/leader/heartbeat-delay.ts';
import { DEFAULT_TIMING } from '../../../../src/manager/shared/config.ts';
import t from '../../../support/exact-tap.ts';
import { VirtualCluster } from '../../../support/manager/virtual-cluster.ts';

/** The times at which a frame of 1 MB is reported, if it arrives in packets at this rate. */
function getReports(kbitPerSecond: number, progress = new FrameProgress(), startMs = 0): number[] {
  const times: number[] = [];
  for (let bytes = 1000; bytes < 1e6; bytes += 1000) {
    const elapsedMs = (8 * bytes) / kbitPerSecond;
    if (progress.advance(bytes, startMs + elapsedMs)) times.push(elapsedMs);
  }
  progress.finish();
  return times;
}

t.test('a frame is a sign of life for as long as it arrives at a useful rate', async (t) => {
  t.same(getReports(1_000_000), [], 'a fast link needs no report');

  const progress = new FrameProgress();
  t.ok(Math.max(...getReports(50, progress)) < 3000, 'a trickle stops counting');

  // At 500 kbit/s, the frame takes 16 s. No gap between two reports may exceed 100 ms.
  const times = [...getReports(500, progress, 1e6), 16_000];
  t.ok(times.every((time, index) => time - (times[index - 1] ?? 0) <= 100));
});

t.test('the election timeout is longer during a transfer, and as before after it', async (t) => {
  const delay = new HeartbeatDelay(DEFAULT_TIMING);
  const heartbeat = { from: serverId(1), term: term(1) };

  delay.record(heartbeat, 0);
  delay.recordLongMessage(heartbeat.from, 1450);
  delay.record(heartbeat, 1500);

  // The grace ends 2,000 ms after the last sign of the transfer.
  t.same([delay.getGraceTicks(1500), delay.getGraceTicks(3500)], [30, 0]);
});

/** Submits a task, and from then on loses everything that the followers send to the leader. */
async function submitWithoutResponses(inputBytes: number) {
  const sim = await VirtualCluster.open({ managers: 3 });
  await sim.elapse(3000);
  const { leader } = sim;
  for (const { config } of sim.followers) sim.network.cut(config.name, leader.config.name);

  // The input is random, because the manager compresses large inputs.
  const input = randomBytes(inputBytes).toString('base64');
  const run = { type: 'handler', name: 'work', input } as const;
  const submitted = sim.submit(leader, { run }).then(
    () => 'accepted',
    () => 'refused',
  );
  const countStepDowns = (): number => leader.replica.leaderChanges.stepDowns.quorumLost;
  return { sim, submitted, countStepDowns };
}

t.test('a leader stays if the first responses to a long append are lost', async (t) => {
  const { sim, submitted, countStepDowns } = await submitWithoutResponses(100_000);

  await sim.elapse(1500);
  sim.network.heal();

  t.same([await sim.wait(submitted), countStepDowns()], ['accepted', 0]);
});

// Only an append of 64 KiB or more gets the grace. Both times include a margin of 200 ms.
for (const [inputBytes, withinMs] of [
  [1000, 700],
  [100_000, 2200],
] as const)
  t.test(
    `after an append of ${inputBytes} bytes, a leader without responses steps down`,
    async (t) => {
      const { sim, countStepDowns } = await submitWithoutResponses(inputBytes);
      await sim.elapse(withinMs);
      t.equal(countStepDowns(), 1);
    },
  );

/** One follower has received the start of a long append. From then on, nothing from the leader arrives. */
async function stallTransfer() {
  const sim = await VirtualCluster.open({ managers: 3 });
  await sim.elapse(3000);
  const { leader } = sim;
  const links = sim.followers.map(({ config }) => {
    sim.network.cut(leader.config.name, config.name);
    return sim.network.links.get(config.name);
  });
  links[0]?.reportReceiving(serverId(leader.id));
  const hasNewLeader = (): boolean =>
    sim.managers.some((manager) => manager !== leader && manager.replica.leader?.id === manager.id);
  return { sim, leader, links, hasNewLeader };
}

t.test('a follower that waits for a long append helps to elect nobody else', async (t) => {
  const { sim, hasNewLeader } = await stallTransfer();
  await sim.elapse(1800);
  t.equal(hasNewLeader(), false);

  await sim.elapse(1700);
  t.equal(hasNewLeader(), true, 'unless the append does not continue');
});

t.test('a leader that dies during a long append is replaced at once', async (t) => {
  const { sim, leader, links, hasNewLeader } = await stallTransfer();
  links[1]?.reportReceiving(serverId(leader.id));

  // Both followers find the leader's port closed.
  for (const link of links) link?.refuse(serverId(leader.id));
  await sim.elapse(200);

  t.equal(hasNewLeader(), true);
});
