/**
 * Seeded random runs against the checkers: loss, duplication, reordering, slow disks, crashes at
 * any write, partitions, compaction and membership changes.
 */

import type { RaftOptions } from '../../../raft/index.js';
import t from '../../exact-tap.js';
import { Network, type NetworkSettings, Prng, sid, voters } from './network.js';

const ELECTION_TICKS = 6;
const SMALL_LIMITS: Partial<RaftOptions> = {
  electionTicks: ELECTION_TICKS,
  heartbeatTicks: 2,
  maxInflightCount: 3,
  maxInflightBytes: 500,
  maxAppendBytes: 200,
  maxTailBytes: 400,
  maxApplyBytes: 200,
  maxUncommittedCount: 20,
  maxUncommittedBytes: 4000,
};

/** How often each kind of event happened in a run. */
interface RunCounts {
  proposals: number;
  committed: number;
  leaders: number;
  crashes: number;
  snapshots: number;
  reads: number;
  changes: number;
  joint: number;
  waited: number;
  transfers: number;
}

const ZERO_COUNTS: RunCounts = {
  proposals: 0,
  committed: 0,
  leaders: 0,
  crashes: 0,
  snapshots: 0,
  reads: 0,
  changes: 0,
  joint: 0,
  waited: 0,
  transfers: 0,
};

/** Six servers, of which three are initial members. A removed one keeps running, and may return. */
const MOVING_COUNT = 6;

/** Each step rolls a number below 100, which selects the event. Throws if a checker fails. */
function run(seed: number, settings: NetworkSettings, steps: number): RunCounts {
  const { count } = settings;
  const changesMembership = count === MOVING_COUNT;
  const random = new Prng(seed);
  const network = new Network({ ...settings, seed, options: SMALL_LIMITS, lazyDisk: true });
  const counts: RunCounts = { ...ZERO_COUNTS };
  const terms = new Set<number>();
  let context = 0;
  // The fault rate varies by run, because only calm runs make much progress.
  const faultLevel = random.below(4);

  for (let step = 0; step < steps; step += 1) {
    const id = 1 + random.below(count);
    const server = network.at(id);
    const dice = random.below(100);

    if (dice < 48) {
      if (network.wire.length === 0) continue;
      const place = random.chance(70) ? 0 : random.below(network.wire.length);
      if (random.chance(faultLevel * 4)) {
        const lost = network.wire.splice(place, 1)[0];
        if (lost?.type === 'state')
          network.step(lost.from, { type: 'snapshotSent', to: lost.to, ok: false });
      } else {
        if (network.wire[place]?.type === 'state') counts.snapshots += 1;
        network.deliver(
          place,
          network.wire[place]?.type !== 'state' && random.chance(faultLevel * 4),
        );
      }
    } else if (dice < 68) {
      if (server.up) network.persist(id, 1 + random.below(3));
    } else if (dice < 76) {
      network.step(id, { type: 'tick' });
    } else if (dice < 90) {
      const leader = random.chance(90) ? network.leader() : server;
      if (leader?.up !== true) continue;
      if (changesMembership && random.chance(5)) {
        const to = sid(random.below(count + 1));
        const { code } = network.step(leader.id, { type: 'transferLeadership', to });
        if (code === 'ok') counts.transfers += 1;
        continue;
      }
      if (changesMembership && random.chance(40)) {
        if (changeAtRandom(network, leader.id, random)) counts.changes += 1;
        continue;
      }
      const outcome = network.propose(
        leader.id,
        ...Array.from(
          { length: 1 + random.below(3) },
          () => `c${counts.proposals}-${'x'.repeat(random.below(60))}`,
        ),
      );
      if (outcome.code === 'proposed') counts.proposals += 1;
    } else if (dice < 93) {
      if (!server.up) continue;
      context += 1;
      network.checker.readStarted(context);
      network.step(id, { type: 'read', context });
    } else if (dice < 94) {
      if (
        server.up &&
        server.machine.length > server.disk.base.index + 2 &&
        server.pendingWrites.length === 0 &&
        server.raft.status().applied > server.disk.base.index + 2
      ) {
        network.compact(id, server.raft.status().applied - random.below(2));
      }
    } else if (dice < 95) {
      network.step(id, { type: 'unreachable', server: network.at(1 + random.below(count)).id });
    } else if (dice < 96) {
      network.step(id, { type: 'campaign' });
    } else if (dice < 97) {
      if (faultLevel > 0 && random.chance(faultLevel * 10)) network.isolate(id);
    } else if (dice < 98) {
      network.heal();
    } else if (server.up) {
      if (random.chance(faultLevel * 20)) {
        network.crash(id, random.below(server.pendingWrites.length + 1));
        counts.crashes += 1;
      }
    } else {
      network.restart(id, random.below(6));
    }

    if (network.wire.length > 300) {
      for (const lost of network.wire.splice(0, 150))
        if (lost.type === 'state')
          network.step(lost.from, { type: 'snapshotSent', to: lost.to, ok: false });
    }
    for (const peer of network.servers)
      if (peer.up && peer.raft.isLeader) terms.add(peer.raft.term);
  }

  healAndCheckAgreement(network, random, seed);

  for (const result of network.reads.values()) counts.reads += result.granted ? 1 : 0;
  counts.committed = network.checker.committed.length;
  counts.leaders = terms.size;
  for (const { configuration } of network.checker.configurations) {
    if (configuration.outgoing !== null) counts.joint += 1;
    if (configuration.next !== null) counts.waited += 1;
  }
  return counts;
}

/** Ends all faults. The cluster must then converge (liveness). */
function healAndCheckAgreement(network: Network, random: Prng, seed: number): void {
  network.heal();
  for (const server of network.servers) if (!server.up) network.restart(server.id, random.below(6));
  network.settle();
  network.tick(ELECTION_TICKS * 5);

  // Waiting and joint changes complete by themselves, and may remove the leader.
  network.finishChange(ELECTION_TICKS * 20);
  network.tick(ELECTION_TICKS * 3);

  const leader = network.elect(ELECTION_TICKS * 10);
  if (network.propose(leader.id, 'the end').code !== 'proposed')
    throw new Error(`seed ${seed}: the leader of a healed cluster refuses a proposal`);
  network.tick(ELECTION_TICKS * 3);

  const { configuration } = leader.raft.status();
  for (const server of network.servers) {
    if (![...configuration.voters, ...configuration.learners].includes(server.id)) continue;
    if (server.machine.join('|') !== leader.machine.join('|'))
      throw new Error(
        `seed ${seed}: server ${server.id} did not come to agree: ${server.machine.length} of ${leader.machine.length}`,
      );
  }
  if (!leader.machine[leader.machine.length - 1]?.includes('the end'))
    throw new Error(`seed ${seed}: a proposal made after the faults ended did not commit`);
}

/** Requests a random membership change, which may be invalid. */
function changeAtRandom(network: Network, leader: number, random: Prng): boolean {
  const pick = (from: readonly number[], percent: number): number[] =>
    from.filter(() => random.chance(percent));
  const chosen = [...pick([1, 2, 3, 4], 70), ...pick([5, 6], 35)];
  const learners = pick(
    [1, 2, 3, 4].filter((server) => !chosen.includes(server)),
    40,
  );
  return network.change(leader, chosen, learners).code === 'proposed';
}

function chooseServerCount(seed: number): number {
  if (seed % 5 === 0) return 5;
  return seed % 7 === 0 ? 1 : 3;
}

t.test('figure 3 holds after every step of a random run, and a healed cluster converges', (t) => {
  const total: RunCounts = { ...ZERO_COUNTS };
  const runs = Number(process.env['RAFT_RANDOM_RUNS'] ?? 120);
  const first = Number(process.env['RAFT_RANDOM_SEED'] ?? 1);

  for (let seed = first; seed < first + runs; seed += 1) {
    let counts: RunCounts;
    try {
      if (seed % 2 === 0)
        counts = run(seed, { count: MOVING_COUNT, configuration: voters(3) }, 6000);
      else counts = run(seed, { count: chooseServerCount(seed) }, 2500);
    } catch (error) {
      t.fail(`seed ${seed}: ${(error as Error).stack}`);
      t.end();
      return;
    }
    for (const key of Object.keys(total) as (keyof RunCounts)[]) total[key] += counts[key];
  }
  t.comment(JSON.stringify(total));

  // A run in which nothing happens proves nothing.
  t.ok(total.proposals > runs * 20, `proposals: ${total.proposals}`);
  t.ok(total.committed > runs * 20, `committed: ${total.committed}`);
  t.ok(total.leaders > runs * 2, `leaders: ${total.leaders}`);
  t.ok(total.crashes > runs, `crashes: ${total.crashes}`);
  t.ok(total.snapshots > runs / 4, `snapshots: ${total.snapshots}`);
  t.ok(total.changes > runs, `membership changes: ${total.changes}`);
  t.ok(total.transfers > runs / 2, `transfers: ${total.transfers}`);
  t.ok(total.joint > runs / 2, `joint configurations: ${total.joint}`);
  t.ok(total.waited > runs / 10, `configurations that waited: ${total.waited}`);
  t.ok(total.reads > runs * 5, `reads granted: ${total.reads}`);
  t.end();
});
