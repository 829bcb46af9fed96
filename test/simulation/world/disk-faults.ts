import type { QuorateClient } from '../../../src/client/index.ts';
import { QuorateError } from '../../../src/protocol/errors.ts';
import type { SimRandom } from '../../support/simulated/random.ts';
import type { FaultName } from '../profiles.ts';
import type { Workload } from '../workload.ts';
import type { SimManager } from './box.ts';
import type { SideFiles } from './identity-files.ts';
import { incomplete } from './new-disks.ts';
import type { World } from './world.ts';

export type DiskFault = Extract<
  FaultName,
  'loseDisk' | 'rollBackDisk' | 'copyDisk' | 'loseMajority' | 'leaveAndJoin' | 'moveManager'
>;

/** An earlier copy of a data directory. */
interface OldDisk {
  readonly disk: unknown;
  readonly beside: SideFiles;
}

const RETRY_MS = 500;

/**
 * Faults in identity and membership: disks are lost, copied or rolled back, and managers leave,
 * join and move.
 */
export class DiskFaults {
  readonly #world: World;
  readonly #random: SimRandom;
  /** Undoes a fault after a delay, unless the whole world has been healed by then. */
  readonly #later: (ms: number, undo: () => void) => void;
  /** An earlier copy of each disk, for rollbacks. */
  readonly #oldDisks = new Map<SimManager, OldDisk>();

  constructor(world: World, random: SimRandom, later: (ms: number, undo: () => void) => void) {
    this.#world = world;
    this.#random = random;
    this.#later = later;
  }

  strike(fault: DiskFault, box: SimManager): void {
    const world = this.#world;
    switch (fault) {
      case 'loseDisk': {
        if (incomplete(world) === null) this.#replace(box);
        return;
      }
      case 'rollBackDisk': {
        this.#rollBack(box);
        return;
      }
      case 'copyDisk': {
        this.#copy(box);
        return;
      }
      case 'loseMajority': {
        this.#loseMajority();
        return;
      }
      case 'leaveAndJoin': {
        if (incomplete(world) !== null) return;
        world.note(`${box.endpoint} is being removed`);
        world.leaving = box;
        // The first client knows all managers. The others may know only the one that leaves.
        this.#leave(box, (world.clients[0] as Workload).client);
        return;
      }
      case 'moveManager': {
        if (box.process === null) return;
        world.note(`${box.endpoint} moves`);
        world.crashManager(box);
        box.config = {
          ...box.config,
          at: { ...box.config.at, peer: `${box.endpoint}-${world.log.length}:7100` },
        };
        this.#startSoon(box, 2000);
        return;
      }
      default:
        fault satisfies never;
    }
  }

  #startSoon(box: SimManager, withinMs: number): void {
    this.#later(this.#random.real(5, withinMs), () => this.#world.startManager(box));
  }

  #replace(box: SimManager): void {
    this.#startSoon(this.#world.newDisk(box), 3000);
  }

  /**
   * Retries the removal until its outcome is known. A removed manager rejoins with an empty disk.
   * Continues after the heal.
   */
  #leave(box: SimManager, client: QuorateClient): void {
    const world = this.#world;
    const left = (): void => {
      world.leaving = null;
      world.startManager(world.newDisk(box));
    };

    client.managers.delete(box.config.name).then(left, (error: unknown) => {
      const code = error instanceof QuorateError ? error.code : String(error);
      if (code === 'managerNotFound') left();
      else if (code === 'quorumAtRisk') world.leaving = null;
      else world.scheduler.at(RETRY_MS, null, 'ask again', () => this.#leave(box, client));
    });
  }

  /**
   * An old copy is detectable only if peers have seen a later start of the disk
   * (docs/decisions/cluster.md#disks).
   */
  #isSeenByPeers({ config, beside }: SimManager): boolean {
    return this.#world.managers.every(
      (other) =>
        other.config === config ||
        other.beside.seen.get(config.serverId)?.number === beside.start.number,
    );
  }

  /**
   * Restores an old copy of the disk if there is one and all peers have seen a later start.
   * Otherwise makes a copy.
   */
  #rollBack(box: SimManager): void {
    const world = this.#world;
    const { start } = box.beside;
    if (box.process === null || box.bootstrap === null || box.fate !== 'fine') return;

    const old = this.#oldDisks.get(box);
    const canRollBack =
      old !== undefined &&
      old.beside.start.number !== start.number &&
      this.#isSeenByPeers(box) &&
      incomplete(world) === null;
    if (!canRollBack) {
      world.crashManager(box);
      if (old === undefined)
        this.#oldDisks.set(box, { disk: box.disk.copy(), beside: box.beside.copy() });
      this.#startSoon(box, 1000);
      return;
    }

    world.crashManager(box);
    box.disk.restore(old.disk);
    Object.assign(box.beside, old.beside);
    box.fate = 'stale';
    world.stats.oldCopies++;
    world.note(
      `${box.endpoint} gets an old copy of its disk: start ${old.beside.start.number}, not ${start.number}`,
    );
    world.startManager(box);
    this.#later(this.#random.real(2000, 6000), () => this.#replace(box));
  }

  /**
   * Copies the disk while its manager is down, and starts the copy once the original has
   * reconnected to its peers. Skips a manager that was alone, because its copy knows no peer that
   * could refuse it.
   */
  #copy(box: SimManager): void {
    const world = this.#world;
    if (box.process === null || incomplete(world) !== null) return;

    world.crashManager(box);
    const copy: OldDisk = { disk: box.disk.copy(), beside: box.beside.copy() };
    this.#startSoon(box, 500);

    const start = (): void => {
      if (box.fate !== 'fine') return;
      if (
        box.beside.start.number > copy.beside.start.number &&
        incomplete(world) === null &&
        this.#isSeenByPeers(box)
      )
        world.startCopy(box, copy.disk, copy.beside);
      else this.#later(RETRY_MS, start);
    };
    this.#later(RETRY_MS, start);
  }

  /**
   * Replaces two of three disks with empty ones at once, and recovers the cluster from the third.
   * That disk holds every committed entry, so nothing may be lost. Then the lost disks reappear and
   * are started. Continues after the heal.
   */
  #loseMajority(): void {
    const world = this.#world;
    const { managers, raft } = world;
    const last = raft.committed.at(-1);
    if (last === undefined || incomplete(world) !== null) return;

    const getTerm = ({ record }: SimManager): number => record.issued?.hardState.term ?? 0;
    const newest = Math.max(...managers.map(getTerm));
    const survivor = this.#random
      .shuffled(managers)
      .find(
        (box) =>
          box.record.durable?.holds(last) === true && box.record.durable.hardState.term === newest,
      );
    if (survivor === undefined) return;

    world.note(`only the disk of ${survivor.endpoint} is left`);
    world.survivor = survivor;
    const lost = managers.filter((box) => box !== survivor);
    for (const box of managers) world.crashManager(box);
    const old = lost.map((box) => ({ box, disk: box.disk.copy(), beside: box.beside.copy() }));
    for (const box of [...lost.map((each) => world.newDisk(each)), survivor])
      this.#startSoon(box, 2000);

    const recovered = (): void => {
      world.survivor = null;
      world.startManager(survivor);
      const places = world.oldPlaces();
      world.scheduler.at(this.#random.real(0, 3000), null, 'old disks', () => {
        for (const { box, disk, beside } of old) world.startCopy(box, disk, beside, places);
      });
    };

    const recover = (): void => {
      if (world.survivor === null) return;
      world.crashManager(survivor);
      world.recover(survivor).then(recovered, (error: unknown) => world.scheduler.breakWith(error));
      // The recovery may be interrupted.
      world.scheduler.at(RETRY_MS, null, 'recover again', recover);
    };
    world.scheduler.at(this.#random.real(500, 5000), null, 'recover', recover);
  }
}
