import type { Storage, StorageBatch } from '../../storage/storage.ts';
import t from '../support/exact-tap.ts';
import { slow } from '../support/slow.ts';
import type { Plan } from './profiles.ts';
import { runSeed } from './run.ts';
import type { Planted } from './world/box.ts';
import type { World } from './world/world.ts';

/**
 * Tests the checkers by planting bugs in a manager's storage, messages and handlers. One of the
 * listed checkers must find each bug within a few seeds. Otherwise a passing simulation would prove
 * nothing.
 */

// The number of seeds bounds each search, so this limit only has to catch a hang.
const TIMEOUT_MS = 900_000;
t.setTimeout(TIMEOUT_MS);

interface Bug {
  readonly what: string;
  /** The checkers that may report the bug. */
  readonly checkers: readonly string[];
  /**
   * Returns the wrappers that contain the bug. `inner` is the correct part, and `box` its manager.
   */
  readonly planted: () => Planted;
  /** The mix of faults that exposes the bug. */
  readonly profile?: 'crashes' | 'storm' | 'partitions' | 'quiet';
  /** Adjusts the cluster and the load that the seed has drawn. */
  readonly change?: (plan: Plan) => Plan;
  readonly faultsMs?: number;
  /** Where the search begins, for a bug that few seeds expose. The default is 1. */
  readonly firstSeed?: number;
}

/** Reports a write as durable when it is only queued. A crash loses the queue. */
function lyingDisk(inner: Storage, world: World, endpoint: string): Storage {
  let lastWrite: Promise<void> = Promise.resolve();
  // Reads must see queued values. `by` is the last batch that wrote the key.
  const queued = new Map<
    string,
    { readonly value: Uint8Array | null; readonly by: StorageBatch }
  >();

  return {
    recovered: inner.recovered,
    write(batch: StorageBatch): Promise<void> {
      const kept: StorageBatch = {
        writes: [...batch.writes],
        state: [...batch.state],
        applied: batch.applied,
        compact: batch.compact,
      };
      for (const { key, value } of kept.state) queued.set(key, { value, by: kept });
      const written = (): void => {
        for (const { key } of kept.state) if (queued.get(key)?.by === kept) queued.delete(key);
      };

      lastWrite = lastWrite
        .then(() => world.scheduler.sleep(40))
        .then(() =>
          world.managers.find((box) => box.endpoint === endpoint)?.process?.alive === true
            ? inner.write(kept)
            : undefined,
        )
        .then(written, () => undefined);
      return Promise.resolve();
    },
    readEntries: (from, to, maxBytes) => inner.readEntries(from, to, maxBytes),
    getState: (key) =>
      queued.has(key) ? (queued.get(key)?.value ?? undefined) : inner.getState(key),
    scanState: (range) => inner.scanState(range),
    openSnapshot: (options) => inner.openSnapshot(options),
    stageSnapshot: (meta) => inner.stageSnapshot(meta),
    verifyDeferred: () => inner.verifyDeferred(),
    markSuspect: () => inner.markSuspect(),
    close: () => inner.close(),
  };
}

/** A storage with some of its methods replaced. */
function altered(inner: Storage, changes: Partial<Storage>): Storage {
  return {
    recovered: changes.recovered ?? inner.recovered,
    write: changes.write ?? ((batch) => inner.write(batch)),
    readEntries: (from, to, maxBytes) => inner.readEntries(from, to, maxBytes),
    getState: changes.getState ?? ((key) => inner.getState(key)),
    scanState: (range) => inner.scanState(range),
    openSnapshot: (options) => inner.openSnapshot(options),
    stageSnapshot: (meta) => inner.stageSnapshot(meta),
    verifyDeferred: () => inner.verifyDeferred(),
    markSuspect: () => inner.markSuspect(),
    close: () => inner.close(),
  };
}

/** The checkers that can notice a lost write. */
const SAFETY = [
  'commit',
  'log matching',
  'leader completeness',
  'state machine safety',
  'election safety',
  'acknowledged is never lost',
  'durability',
  'fatal',
  'start',
  'snapshot',
  'replicas agree',
  'term',
  'vote',
];
/** Three busy managers that keep their whole logs. */
const noCompaction = (plan: Plan): Plan => ({
  ...plan,
  managers: 3,
  logRetentionBytes: 1 << 20,
  thinkMs: 150,
});

const BUGS: readonly Bug[] = [
  {
    what: 'a disk acknowledges a write before it is durable: the disk check fails',
    checkers: ['disk'],
    profile: 'crashes',
    change: noCompaction,
    planted: () => ({ storage: (inner, box, world) => lyingDisk(inner, world, box.endpoint) }),
  },
  {
    what: 'a disk acknowledges a write before it is durable, with the disk check off: a Raft check fails',
    checkers: SAFETY,
    profile: 'crashes',
    change: noCompaction,
    planted: () => ({
      lenientDisk: true,
      storage: (inner, box, world) => lyingDisk(inner, world, box.endpoint),
    }),
  },
  {
    what: 'a vote is forgotten across a restart',
    checkers: ['disk'],
    profile: 'crashes',
    planted: () => ({
      storage: (inner) =>
        altered(inner, {
          recovered: {
            ...inner.recovered,
            hardState: { ...inner.recovered.hardState, vote: 0 as never },
          },
        }),
    }),
  },
  {
    what: 'a changed record of the state is not written',
    checkers: ['disk', 'replicas agree', 'linearizable reads'],
    profile: 'crashes',
    planted: () => ({
      storage: (inner, box) =>
        altered(inner, {
          write: (batch) =>
            inner.write({
              ...batch,
              state:
                // Manager 2 drops the writes of task records (t/), but still deletes them.
                box.config.serverId === 2
                  ? batch.state.filter(
                      (change) => !change.key.startsWith('t/') || change.value === null,
                    )
                  : batch.state,
            }),
        }),
    }),
  },
  {
    what: 'refused votes are counted',
    checkers: ['election safety', 'leader completeness'],
    profile: 'storm',
    faultsMs: 500,
    // Few seeds lead to two leaders, and none of the first 40 seeds does.
    firstSeed: 79,
    change: noCompaction,
    planted: () => ({
      message: (message) =>
        message.type === 'voteResponse' || message.type === 'preVoteResponse'
          ? { ...message, granted: true }
          : message,
    }),
  },
  {
    what: 'a follower acknowledges entries that it does not have',
    checkers: ['commit'],
    profile: 'storm',
    change: noCompaction,
    planted: () => {
      // The last index that was sent to each follower, whether or not it arrived.
      const sent = new Map<number, number>();
      return {
        message: (message) => {
          if (message.type === 'appendRequest')
            sent.set(message.to, message.prevIndex + message.entries.length);
          return message.type === 'appendResponse' && message.accepted
            ? {
                ...message,
                matchIndex: Math.max(message.matchIndex, sent.get(message.from) ?? 0) as never,
              }
            : message;
        },
      };
    },
  },
  {
    what: 'a follower serves reads from its local state',
    checkers: ['linearizable reads'],
    profile: 'partitions',
    change: noCompaction,
    planted: () => ({
      handlers: (inner) => ({
        ...inner,
        getTask: (input, context) =>
          inner.getTask({ ...input, query: { ...input.query, consistency: 'stale' } }, context),
      }),
    }),
  },
  {
    what: 'a submit is acknowledged and thrown away',
    checkers: ['acknowledged is never lost'],
    profile: 'quiet',
    planted: () => ({
      handlers: (inner) => ({
        ...inner,
        submitTasks: async (input, context) => {
          const { body } = input;
          if (body.length !== 1) return inner.submitTasks(input, context);
          return {
            results: [
              {
                id: body[0]?.id as string,
                state: 'pending',
                existing: false,
                revision: 1,
                error: null,
              },
            ],
          };
        },
      }),
    }),
  },
  {
    what: 'a read returns a result that no handler produced',
    checkers: ['linearizable reads', 'one completion', 'stale reads'],
    profile: 'quiet',
    planted: () => ({
      answer: (route, response) => {
        const view = response as { state?: string; result?: { value?: unknown } | null };
        return route === 'getTask' && view.state === 'succeeded'
          ? { ...view, result: { ...view.result, value: 'made up' } }
          : response;
      },
    }),
  },
  {
    what: 'a worker runs an epoch twice',
    checkers: ['an epoch runs once'],
    profile: 'quiet',
    planted: () => ({ runTwice: true }),
  },
];

for (const bug of BUGS) {
  slow.test(bug.what, { timeout: TIMEOUT_MS }, async (t) => {
    const { firstSeed = 1 } = bug;
    for (let seed = firstSeed; seed < firstSeed + 40; seed++) {
      const result = await runSeed(seed, {
        profile: bug.profile ?? 'storm',
        faultsMs: bug.faultsMs ?? 8000,
        planted: bug.planted(),
        ...(bug.change === undefined ? {} : { change: bug.change }),
      });
      if (result.failure === null) continue;

      t.ok(
        bug.checkers.includes(result.failure.checker),
        `seed ${seed}: ${result.failure.checker} says: ${result.failure.message.slice(0, 200)}; expected ${bug.checkers.join(' or ')}`,
      );
      t.comment(`seed ${seed}, ${result.failure.checker}: ${result.failure.message.slice(0, 160)}`);
      return;
    }
    t.fail('no checker detected it in 40 seeds');
  });
}
