/**
 * Seeded random runs against the checkers: loss, duplication, reordering, slow disks, crashes at
 * any write, partitions, compaction and membership changes.
 *
 * A `Network` is a whole cluster, which throws if a step breaks a safety property of the Raft
 * paper's figure 3. Its `wire` has the messages in transit, and a server's `machine` has the
 * applied entries.
 */

import type { RaftOptions } from '../../../raft/index.ts';
import t from '../../support/exact-tap.ts';
import {
  Network,
  type NetworkSettings,
  Prng,
  type Server,
  sid,
  voters,
} from '../../support/raft/network.ts';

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
  /** Committed joint configurations. */
  joint: number;
  /** Committed configurations in which a change waited for new voters to catch up. */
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
const COUNT_WITH_CHANGES = 6;

/** Each step rolls a number below 100, which selects the event. Throws if a checker fails. */
function run(seed: number, settings: NetworkSettings, steps: number): RunCounts {
  const { count } = settings;
  const changesMembership = count === COUNT_WITH_CHANGES;
  const random = new Prng(seed);
  const network = new Network({ ...settings, seed, options: SMALL_LIMITS, lazyDisk: true });
  const counts: RunCounts = { ...ZERO_COUNTS };
  const terms = new Set<number>();
  // The id of the latest read.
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
        loseMessages(network, place, 1);
      } else {
        const isSnapshot = network.wire[place]?.type === 'state';
        if (isSnapshot) counts.snapshots += 1;
        const isDuplicated = !isSnapshot && random.chance(faultLevel * 4);
        network.deliver(place, isDuplicated);
      }
    } else if (dice < 68) {
      if (server.up) network.persist(id, 1 + random.below(3));
    } else if (dice < 76) {
      network.step(id, { type: 'tick' });
    } else if (dice < 90) {
      // Request a transfer, a membership change or some commands, now and then from a non-leader.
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
      if (canCompact(server)) network.compact(id, server.raft.status().applied - random.below(2));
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
        // Some of the pending writes still reach the disk.
        network.crash(id, random.below(server.pendingWrites.length + 1));
        counts.crashes += 1;
      }
    } else {
      // The server starts with at most five entries in memory.
      network.restart(id, random.below(6));
    }

    if (network.wire.length > 300) loseMessages(network, 0, 150);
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

/** Drops messages in transit. Only the sender of a snapshot (type 'state') learns of the loss. */
function loseMessages(network: Network, position: number, count: number): void {
  for (const lost of network.wire.splice(position, count)) {
    if (lost.type === 'state')
      network.step(lost.from, { type: 'snapshotSent', to: lost.to, ok: false });
  }
}

/** Whether a server's disk is idle, and it has applied three entries or more since its snapshot. */
function canCompact(server: Server): boolean {
  if (!server.up || server.pendingWrites.length > 0) return false;
  const minIndex = server.disk.base.index + 3;
  return server.machine.length >= minIndex && server.raft.status().applied >= minIndex;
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
      // Every second run changes the membership, and has more steps.
      if (seed % 2 === 0)
        counts = run(seed, { count: COUNT_WITH_CHANGES, configuration: voters(3) }, 6000);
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
