import type { LogIndex } from '../../../raft/ids.ts';
import type { Message } from '../../../raft/message.ts';
import t from '../../support/exact-tap.ts';
import { SimRandom } from '../../support/simulated/random.ts';
import { getPlan } from '../profiles.ts';
import type { SimManager } from '../world/box.ts';
import { World } from '../world/world.ts';

/**
 * Figure 8 of the Raft paper, with complete managers. It needs a scripted scenario because random
 * seeds do not reach it. Appends are shortened in transit, as if a correct leader sent smaller
 * ones. The cluster does everything else by itself.
 */

const NOTHING = 0;
const EVERYTHING = Number.MAX_SAFE_INTEGER;

t.test(
  'figure 8 in a whole cluster: an entry of an older term on a majority is not committed, and the checkers would see it',
  async (t) => {
    const random = new SimRandom(8, 'figure 8');
    const plan = {
      ...getPlan(8, random.fork('plan'), 'quiet', 5000),
      managers: 5,
      workers: 0,
      clients: 0,
      unordered: false,
      logRetentionBytes: 1 << 20,
    };

    /** The highest log index that the network lets through. */
    let carriedUpTo = EVERYTHING;
    const shortened = (message: Message): Message =>
      message.type === 'appendRequest'
        ? { ...message, entries: message.entries.filter((entry) => entry.index <= carriedUpTo) }
        : message;
    const world = new World(plan, random.fork('world'), { planted: { message: shortened } });

    let isOver = false;
    world.scheduler.at(0, null, 'start', () => {
      world.start();
      play(world).then(
        () => {
          isOver = true;
        },
        (error: unknown) => world.scheduler.breakWith(error),
      );
    });
    await world.scheduler.run(() => isOver);
    t.ok(isOver, 'the scenario completed and no checker failed');

    async function play(world: World): Promise<void> {
      const s1 = await untilLeader(world, 0);
      await until(world, 'a first commit everywhere', () =>
        world.managers.every((manager) => getStatus(manager).commit === getStatus(s1).lastIndex),
      );
      const agreedIndex = getStatus(s1).lastIndex;
      const firstTerm = getStatus(s1).term;
      const disputedIndex = (agreedIndex + 1) as LogIndex;
      const [s2, ...rest] = world.managers.filter((manager) => manager !== s1) as [
        SimManager,
        ...SimManager[],
      ];

      // (a) S1 leads, and its entry reaches S2 alone.
      for (const manager of rest) world.network.cutBoth(s1.endpoint, manager.endpoint);
      s1.replica?.propose([{ type: 'tick' }], 16, 'internal').catch(() => {});
      await until(world, 'the entry on S2', () => getStatus(s2).lastIndex === disputedIndex);
      await world.scheduler.sleep(50);

      // (b) S1 crashes; S5 leads a later term, with another entry at the same index, which reaches
      // nobody.
      for (const manager of rest) world.network.cutBoth(s2.endpoint, manager.endpoint);
      world.crashManager(s1);
      carriedUpTo = NOTHING;
      const s5 = await untilLeader(world, firstTerm);
      const secondTerm = getStatus(s5).term;
      await world.scheduler.sleep(50);
      t.equal(getStatus(s5).lastIndex, disputedIndex);
      world.crashManager(s5);

      // (c) S1 or S2 leads a third term and brings the old entry to a majority, but nothing of its
      // own term.
      carriedUpTo = disputedIndex;
      world.network.heal();
      world.startManager(s1);
      const thirdLeader = await untilLeader(world, secondTerm);
      t.ok(thirdLeader === s1 || thirdLeader === s2, 'only a server that has the entry can win');
      const others = world.managers.filter((manager) => manager !== s5 && manager !== thirdLeader);
      await until(world, 'the entry on four servers', () =>
        others.every((manager) => getStatus(manager).lastIndex === disputedIndex),
      );
      await world.scheduler.sleep(300);
      t.equal(world.leader, thirdLeader);
      t.equal(getStatus(thirdLeader).commit, agreedIndex, '(c) on four of five, and not committed');

      // (d) It crashes, and S5 comes back and overwrites the entry everywhere.
      world.crashManager(thirdLeader);
      // The others cannot reach each other, so only S5 can collect a majority.
      for (const manager of others)
        for (const other of others)
          if (manager !== other) world.network.cut(manager.endpoint, other.endpoint);
      carriedUpTo = EVERYTHING;
      world.startManager(s5);
      const lastLeader = await untilLeader(world, getStatus(others[0] as SimManager).term);
      t.equal(lastLeader, s5);

      world.heal();
      await until(world, 'agreement', () =>
        world.managers.every(
          (manager) => manager.replica !== null && getStatus(manager).commit > disputedIndex,
        ),
      );
      // A manager may learn of a commit before its own disk has the entries.
      const { lastIndex, term } = getStatus(world.leader as SimManager);
      await until(world, 'the last entry on all disks', () =>
        world.managers.every((manager) => manager.record.durable?.at(lastIndex)?.term === term),
      );
      t.ok(
        world.managers.every(
          (manager) => manager.record.durable?.at(disputedIndex)?.term === secondTerm,
        ),
        '(d) the entry of the second term is the one committed',
      );
    }
  },
);

const getStatus = (manager: SimManager) => {
  if (manager.replica === null) throw new Error(`${manager.endpoint} is not running`);
  return manager.replica.status();
};

async function untilLeader(world: World, afterTerm: number): Promise<SimManager> {
  await until(
    world,
    `a leader of a term after ${afterTerm}`,
    () => world.leader !== null && getStatus(world.leader).term > afterTerm,
  );
  return world.leader as SimManager;
}

async function until(world: World, what: string, holds: () => boolean): Promise<void> {
  for (let waitedMs = 0; !holds(); waitedMs += 5) {
    if (waitedMs > 60_000) throw new Error(`waited a minute of virtual time for ${what}`);
    await world.scheduler.sleep(5);
  }
}
