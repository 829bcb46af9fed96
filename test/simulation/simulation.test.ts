/**
 * A small campaign of seeds, and tests of the simulator's own parts.
 *
 * `runSeed` simulates a cluster under random load, with the faults of a profile for `faultsMs`. Its
 * `failure` is the first rule that a checker saw broken, and its `counts` show that the cases of
 * interest occurred. `planted` wraps a part of each manager, such as its storage.
 */

import { type SnapshotStage, type Storage, StorageError } from '../../storage/storage.ts';
import t from '../support/exact-tap.ts';
import { SimFailure } from '../support/simulated/failure.ts';
import { SimRandom } from '../support/simulated/random.ts';
import { Scheduler } from '../support/simulated/scheduler.ts';
import { getSeeds } from '../support/simulated/seeds.ts';
import { isQuick, slow } from '../support/slow.ts';
import { failureText, RunTotals, SOMETIMES } from './campaign.ts';
import { RaftChecker } from './checkers/raft.ts';
import type { Plan } from './profiles.ts';
import { runSeed } from './run.ts';
import { OrderedStream } from './world/network.ts';

// These tests only compute, so their duration depends on the machine. The runner catches a hang.
t.setTimeout(0);

/** Only a few seeds of each kind. `make check ONLY=simulation MEMBER=short FULL=1` runs thousands. */
const SEEDS = [
  { what: 'short', faultsMs: 500, seeds: '1..24' },
  { what: 'long', faultsMs: 5000, seeds: '1..2' },
];

t.test('a few short seeds pass every checker', async (t) => {
  for (const seed of getSeeds('25..28')) {
    const result = await runSeed(seed, { faultsMs: 500 });
    t.equal(result.failure && failureText(result, null, 500), null);
  }
});

slow.test('a campaign of seeds passes every checker and covers the common faults', async (t) => {
  const totals = new RunTotals();
  for (const { what, faultsMs, seeds } of SEEDS) {
    for (const seed of getSeeds(seeds)) {
      const result = await runSeed(seed, { faultsMs });
      totals.add(result);
      if (result.failure !== null) t.fail(failureText(result, null, faultsMs));
      if (totals.failures.length >= 3) break;
    }
    t.comment(`${seeds} ${what} seeds: ${(totals.cpuMs / 1000).toFixed(0)} CPU s so far`);
  }

  t.equal(totals.failures.length, 0);
  t.comment(
    `${totals.results.length} seeds, ${(totals.virtualMs / 3_600_000).toFixed(2)} virtual hours, ${totals.events} events, ${totals.sum('workload.acknowledged')} acknowledged, ${totals.sum('tasks.completions')} completions`,
  );

  // Rarer events need more seeds. `make check` requires all of them.
  // `SOMETIMES` lists the counters that a full campaign must reach.
  const often = [
    'raft.leaderChanges',
    'crashes',
    'restarts',
    'stateDigests',
    'diskDigests',
    'tasks.returned',
    'tasks.repeatedEnds',
    'tasks.superseded',
    'tasks.losses',
    'tasks.cancels',
    'tasks.existing',
    'network.cut',
    'network.duplicated',
    'reads.reads',
  ];
  for (const counter of often) {
    t.ok(
      SOMETIMES.some((sometimes) => sometimes.counter === counter) || counter === 'reads.reads',
      `${counter} is a known counter`,
    );
    t.ok(totals.sum(counter) > 0, `${counter} happened in ${totals.results.length} seeds`);
  }
});

t.test('the same seed gives the same bytes', async (t) => {
  const cases = [
    [1, 'storm'],
    [3, 'disk'],
    [5, 'disks'],
  ] as const;
  for (const [seed, profile] of isQuick ? cases.slice(0, 1) : cases) {
    const first = await runSeed(seed, { profile, faultsMs: 500 });
    const second = await runSeed(seed, { profile, faultsMs: 500 });
    t.equal(second.traceHash, first.traceHash, `${profile} ${seed}: ${first.events} events`);
    t.same(second.counts, first.counts);

    const other = await runSeed(seed + 1000, { profile, faultsMs: 500 });
    t.not(other.traceHash, first.traceHash, 'a different seed gives different bytes');
  }
});

slow.test(
  'three empty disks found one cluster; disk and membership faults lose nothing, and three managers vote in the end',
  async (t) => {
    // Each fault, with the counter that shows that it has happened.
    const faults = {
      loseDisk: 'newDisks',
      rollBackDisk: 'oldCopies',
      copyDisk: 'oldCopies',
      loseMajority: 'recoveries',
      leaveAndJoin: 'newDisks',
      moveManager: 'crashes',
    };

    for (const [at, [fault, counter]] of Object.entries(faults).entries()) {
      const change = (plan: Plan): Plan => ({
        ...plan,
        // Every second run begins with empty disks, which must found the cluster.
        founds: at % 2 === 0,
        profile: { ...plan.profile, faults: { [fault]: 1 }, everyMs: 1500 },
      });
      const { failure, counts } = await runSeed(at + 1, {
        profile: 'disks',
        faultsMs: 10_000,
        change,
      });

      t.equal(failure, null, `${fault}, seed ${at + 1}`);
      t.ok((counts[counter] ?? 0) > 0, `${fault}: ${counts[counter]} ${counter}`);
      t.equal(counts.foundings, at % 2 === 0 ? 1 : 0);
    }
  },
);

slow.test('a manager whose disk fails while it installs a snapshot stops itself', async (t) => {
  // Found by seed 1084 of storm. The manager wrote nothing else, so it kept running and was sent
  // the snapshot ten times a second.
  let failed = 0;
  let stopped = 0;
  for (let seed = 1; seed <= 20 && failed === 0; seed++) {
    const result = await runSeed(seed, {
      profile: 'crashes',
      faultsMs: 6000,
      change: (plan) => ({ ...plan, managers: 3, logRetentionBytes: 1000, thinkMs: 150 }),
      planted: {
        storage: (inner) =>
          withStage(inner, (stage) => ({
            get next() {
              return stage.next;
            },
            add: (chunk) => stage.add(chunk),
            abort: () => stage.abort(),
            finish: async () => {
              if (failed > 0) return stage.finish();
              failed++;
              throw new StorageError(
                'storageWriteFailed',
                'planted: EIO while a snapshot is staged',
              );
            },
          })),
      },
    });

    t.equal(result.failure, null);
    stopped += result.counts['fatals'] ?? 0;
  }

  t.equal(failed, 1, 'a snapshot was staged');
  t.equal(stopped, 1, 'and its manager stopped');
});

slow.test('an interrupted snapshot stream resumes after the last chunk received', async (t) => {
  let cuts = 0;
  let resumed = 0;
  for (let seed = 1; seed <= 20 && resumed === 0; seed++) {
    const result = await runSeed(seed, {
      profile: 'crashes',
      faultsMs: 6000,
      change: (plan) => ({ ...plan, managers: 3, logRetentionBytes: 1000, thinkMs: 150 }),
      planted: {
        storage: (inner, box, { network, managers, scheduler }) =>
          withStage(inner, (stage) => ({
            get next() {
              return stage.next;
            },
            add: async (chunk) => {
              await stage.add(chunk);
              // After the second chunk, cut the receiver off for 1.5 s, at most four times.
              if (stage.next !== 2 || cuts > 3) return;
              cuts++;
              const others = managers.filter((one) => one !== box);
              for (const { endpoint } of others) network.cutBoth(endpoint, box.endpoint);
              scheduler.at(1500, null, 'mend', () => {
                for (const { endpoint } of others) {
                  network.healLink(endpoint, box.endpoint);
                  network.healLink(box.endpoint, endpoint);
                }
              });
            },
            abort: () => stage.abort(),
            finish: () => stage.finish(),
          })),
      },
    });

    t.equal(result.failure, null, `seed ${seed}`);
    resumed += result.counts['snapshotsResumed'] ?? 0;
  }

  t.ok(cuts > 0 && resumed > 0, `${cuts} streams were cut, ${resumed} resumed`);
});

slow.test(
  'a fault that starts before the heal and takes effect after it does not fail the run',
  async (t) => {
    // Covers a retried drain and a stalled write that fails. If a change in the random draws moves
    // them all before the heal, pick new seeds.
    for (const [lateEvent, seeds] of [
      [/the operator's drain of w\d ended: done/, [6323, 8024]],
      [/m\d stops itself: .* EIO/, [8288, 8304, 8324]],
    ] as const) {
      let seen = 0;
      for (const seed of seeds) {
        const { failure, log } = await runSeed(seed, { faultsMs: 500 });
        t.equal(failure, null, `seed ${seed}`);

        const healedAt = log.findIndex((line) => line.endsWith('  heal'));
        if (healedAt >= 0 && log.slice(healedAt).some((line) => lateEvent.test(line))) seen += 1;
      }
      t.ok(seen > 0, `${lateEvent} after the heal in ${seen} of ${seeds.length} seeds`);
    }
  },
);

/** A storage whose staging of snapshots is wrapped by `change`. */
function withStage(inner: Storage, change: (stage: SnapshotStage) => SnapshotStage): Storage {
  return {
    recovered: inner.recovered,
    write: (batch) => inner.write(batch),
    readEntries: (from, to, maxBytes) => inner.readEntries(from, to, maxBytes),
    getState: (key) => inner.getState(key),
    scanState: (range) => inner.scanState(range),
    openSnapshot: (options) => inner.openSnapshot(options),
    stageSnapshot: async (meta) => change(await inner.stageSnapshot(meta)),
    verifyDeferred: () => inner.verifyDeferred(),
    markSuspect: () => inner.markSuspect(),
    close: () => inner.close(),
  };
}

t.test('time advances only after all microtasks have run', async (t) => {
  const scheduler = new Scheduler();
  const process = scheduler.newProcess('p', { clockStartMs: 5000 });
  const seen: string[] = [];
  let hops = 0;

  process.clock.after(10, async () => {
    for (; hops < 1000; hops++) await Promise.resolve();
    await new Promise<void>((resolve) => {
      globalThis.process.nextTick(resolve);
    });
    seen.push(`rested at ${process.clock.nowMs()}`);
  });
  process.clock.after(11, () => {
    seen.push(`next at ${process.clock.nowMs()} after ${hops} hops`);
  });

  await scheduler.run(() => false);
  t.same(seen, ['rested at 5010', 'next at 5011 after 1000 hops']);
});

t.test('a pause suspends a process, and a crash ends it', async (t) => {
  const scheduler = new Scheduler();
  const paused = scheduler.newProcess('paused');
  const dead = scheduler.newProcess('dead');
  const seen: string[] = [];

  for (const [process, name] of [
    [paused, 'paused'],
    [dead, 'dead'],
  ] as const) {
    for (const ms of [10, 20, 30])
      process.clock.after(ms, () => {
        seen.push(`${name} ${ms} at ${process.clock.nowMs()}`);
      });
  }

  scheduler.at(15, null, 'strike', () => {
    paused.pause();
    dead.end();
  });
  scheduler.at(100, null, 'mend', () => paused.resume());

  await scheduler.run(() => false);
  t.same(seen, ['paused 10 at 10', 'dead 10 at 10', 'paused 20 at 100', 'paused 30 at 100']);
});

t.test('the messages of a connection do not overtake a slow message or each other', async (t) => {
  const scheduler = new Scheduler();
  const receiver = scheduler.newProcess('receiver');
  const random = new SimRandom(1);
  const sent = Array.from({ length: 100 }, (_, index) => index);
  const received: number[][] = [];

  // Rounding affects only some times of arrival, so the test tries many connections.
  for (let connection = 0; connection < 20; connection++) {
    const stream = new OrderedStream(scheduler);
    const arrived: number[] = [];
    received.push(arrived);
    for (const index of sent) {
      const latencyMs = index === 0 ? 1500 + random.exponential(100) : 1;
      scheduler.at(7.1 * index, null, 'send', () =>
        stream.send(receiver, latencyMs, 'message', () => arrived.push(index)),
      );
    }
  }

  await scheduler.run(() => false);
  for (const arrived of received) t.same(arrived, sent);
});

t.test('a loop that starves the event loop is a failure, not a hang', async (t) => {
  const scheduler = new Scheduler();
  const process = scheduler.newProcess('p');
  process.clock.after(1, async () => {
    try {
      while (process.clock.nowMs() < 1000) await Promise.resolve();
    } catch {
      // The scheduler throws to end this loop.
    }
  });

  const error = await scheduler
    .run(() => false)
    .then(
      () => null,
      (thrown: unknown) => thrown,
    );
  t.ok(error instanceof SimFailure && error.checker === 'starvation');
});

t.test('random values depend only on the seed', async (t) => {
  const draw = (seed: number, label: string): number[] => {
    const random = new SimRandom(seed, label);
    return Array.from({ length: 5 }, () => random.uint32());
  };

  t.same(draw(7, 'a'), draw(7, 'a'));
  t.notSame(draw(7, 'a'), draw(8, 'a'));
  t.notSame(draw(7, 'a'), draw(7, 'b'));

  const random = new SimRandom(7);
  const counts = { a: 0, b: 0 };
  for (let draws = 0; draws < 4000; draws++) counts[random.weighted({ a: 3, b: 1 })]++;
  t.ok(counts.a > 2700 && counts.a < 3300, `about three quarters: ${counts.a}`);
});

t.test('the Raft checker detects violations that are fed to it directly', async (t) => {
  const checker = new RaftChecker(3);
  // Three members whose disks hold nothing.
  for (const id of [1, 2, 3])
    checker.member(id, { durable: null, issued: null, underWay: null, opened() {} } as never);

  const base = { commit: 0, lastIndex: 0, applied: 0, revision: 0 };
  checker.observe(1, { ...base, role: 'leader', term: 4 });
  t.throws(() => checker.observe(2, { ...base, role: 'leader', term: 4 }), /both lead term 4/);
  t.throws(
    () => checker.observe(1, { ...base, role: 'follower', term: 3 }),
    /goes back from term 4/,
  );
  t.throws(
    () => checker.observe(3, { ...base, role: 'follower', term: 4, commit: 1 }),
    /no quorum of disks holds/,
  );

  // Server 1 starts for the second time.
  checker.booted(1, 2);
  t.throws(
    () => checker.observe(1, { ...base, role: 'leader', term: 4 }),
    /both lead term 4/,
    'the same server, but a later start of it',
  );
});
