import { getNewestVersion } from '../../../src/model/versions.ts';
import { SimRandom } from '../../support/simulated/random.ts';
import type { FaultName } from '../profiles.ts';
import type { SimManager } from './box.ts';
import { NEXT_BUILD, THIS_BUILD } from './builds.ts';
import { DiskFaults } from './disk-faults.ts';
import type { SimWorker } from './workers.ts';
import type { World } from './world.ts';

const DISK_BYTES = 2 ** 40;
/** Matches marksOf in src/manager/shared/disk-space.ts. */
const NEARLY_FULL = [
  ['low', 2 ** 30],
  ['short', 300 * 2 ** 20],
  ['out of room', 100 * 2 ** 20],
] as const;

/** Injects faults, which may overlap, and undoes each one after a while. */
export class Nemesis {
  readonly counts = new Map<FaultName, number>();
  readonly #world: World;
  readonly #random: SimRandom;
  /** A separate random stream, so that the other draws are unaffected. */
  readonly #weekends: SimRandom;
  readonly #rooms: SimRandom;
  readonly #stops: SimRandom;
  readonly #pauses: SimRandom;
  #isStopped = false;
  /** An earlier copy of each disk, for rollbacks. */
  readonly #copies = new Map<SimManager, unknown>();
  readonly #disks: DiskFaults;

  constructor(world: World, random: SimRandom) {
    this.#world = world;
    this.#random = random;
    this.#stops = new SimRandom(world.plan.seed, 'worker stops');
    this.#pauses = new SimRandom(world.plan.seed, 'pauses');
    this.#weekends = new SimRandom(world.plan.seed, 'weekends');
    this.#rooms = new SimRandom(world.plan.seed, 'rooms');
    this.#disks = new DiskFaults(world, random, (ms, undo) => this.#later(ms, undo));
  }

  start(): void {
    this.#scheduleNextFault();
  }

  stop(): void {
    this.#isStopped = true;
  }

  #scheduleNextFault(): void {
    const { scheduler, plan } = this.#world;
    scheduler.at(this.#random.exponential(plan.profile.everyMs), null, 'nemesis', () => {
      if (this.#isStopped) return;
      const fault = this.#random.weighted(plan.profile.faults);
      this.counts.set(fault, (this.counts.get(fault) ?? 0) + 1);
      this.#strike(fault);
      this.#scheduleNextFault();
    });
  }

  /** Undoes a fault after a delay, unless the whole world has been healed by then. */
  #later(ms: number, undo: () => void): void {
    this.#world.scheduler.at(ms / this.#world.plan.haste, null, 'mend', () => {
      if (!this.#isStopped) undo();
    });
  }

  /** Fills the disks of one, two or all managers. */
  #fillDisks(): void {
    const world = this.#world;
    const random = this.#rooms;
    const filled = random
      .shuffled(world.managers)
      .slice(0, random.between(1, world.managers.length));

    const [what, freeBytes] = random.pick(NEARLY_FULL);
    world.note(`the disks of ${filled.map(({ endpoint }) => endpoint).join(' ')} are ${what}`);
    for (const box of filled) box.room = { freeBytes, sizeBytes: DISK_BYTES };
    this.#later(random.real(2000, 15_000), () => {
      for (const box of filled) box.room = { freeBytes: DISK_BYTES, sizeBytes: DISK_BYTES };
    });
  }

  #drawDurationMs(): number {
    return this.#random.chance(0.2)
      ? this.#random.real(8000, 25_000)
      : this.#random.real(100, 6000);
  }

  #strike(fault: FaultName): void {
    const world = this.#world;
    const { network, managers, workers, clients } = world;
    const random = this.#random;
    const manager = random.pick(managers);
    const leader = world.leader ?? manager;
    const names = managers.map((box) => box.endpoint);

    switch (fault) {
      case 'crashManager': {
        if (random.chance(0.25)) this.#stop(manager);
        else this.#crash([manager]);
        return;
      }
      case 'crashLeader': {
        if (random.chance(0.25)) this.#stop(leader);
        else this.#crash([leader]);
        return;
      }
      case 'crashMajority': {
        this.#crash(random.shuffled(managers).slice(0, Math.floor(managers.length / 2) + 1));
        return;
      }
      case 'crashAll': {
        this.#crash(managers);
        if (this.#weekends.chance(0.4)) world.weekend();
        return;
      }
      case 'pauseManager': {
        this.#pauseManager(manager);
        return;
      }
      case 'pauseLeader': {
        this.#pauseManager(leader);
        return;
      }
      case 'sleepingLeader': {
        // Pause and isolate the leader while the others continue. When it wakes, it still believes
        // that it leads.
        const { process } = leader;
        const others = names.filter((name) => name !== leader.endpoint);
        if (process === null || process.paused || others.length === 0) return;

        const ms = random.real(1200, 4000);
        world.note(
          `${leader.endpoint} pauses for ${ms.toFixed(0)} ms, cut off from ${others.join(' ')}`,
        );
        world.stats.pauses++;
        for (const other of others) network.cutBoth(leader.endpoint, other);
        process.pause();
        random.pick(clients).probe((ms + 1500) / world.plan.haste);

        this.#later(ms, () => {
          process.resume();
          this.#suspect(leader, 1500);
        });
        this.#later(ms + 2000, () => {
          for (const other of others) {
            network.healLink(leader.endpoint, other);
            network.healLink(other, leader.endpoint);
          }
        });
        return;
      }
      case 'jumpWall': {
        // From a year back to eight days ahead.
        const byMs = random.pick([
          -31_536_000_000, -3_600_000, -5000, 5000, 3_600_000, 86_400_000, 691_200_000,
        ]);
        world.note(`the wall clock of ${manager.endpoint} jumps by ${byMs} ms`);
        manager.process?.jumpWall(byMs);
        return;
      }
      case 'stallDisk': {
        const ms = random.pick([50, 300, 1500, 6000]);
        const stalled = random.chance(0.5) ? leader : manager;
        world.note(`the disk of ${stalled.endpoint} stalls for ${ms} ms`);
        stalled.stalledUntilMs = world.scheduler.nowMs + ms / world.plan.haste;
        return;
      }
      case 'slowDisks': {
        const ms = random.pick([0, 100, 200, 700, 2000]) / world.plan.haste;
        for (const box of random.pick([managers, managers, [leader], [manager]])) {
          world.note(`each sync of ${box.endpoint} takes ${ms} ms more`);
          box.syncMs = ms;
        }
        return;
      }
      case 'slowManagers': {
        const { tickMs } = world.plan.timing;
        const pauseMs = tickMs * random.pick([0, 1.5, 3]);
        for (const box of random.pick([managers, [leader], [manager]])) {
          world.note(`${box.endpoint} runs for ${tickMs / 2} ms, then waits for ${pauseMs} ms`);
          box.process?.throttle(tickMs / 2, pauseMs);
        }
        return;
      }
      case 'refuseLink': {
        // Always the same link, because a majority that is refused may rightly elect another.
        const from = managers.find((box) => box !== leader);
        from?.reaches.get(from.config.serverId)?.reportRefused(leader.config.serverId);
        return;
      }
      case 'failWrite':
        world.note(`the next write of ${manager.endpoint} fails`);
        manager.disk.failNextWrite();
        return;
      case 'fillDisk':
        // Usually other programs fill the disk, so the manager gets advance warning.
        if (this.#rooms.chance(0.7)) {
          this.#fillDisks();
          return;
        }
        world.note(`the disk of ${manager.endpoint} is full`);
        manager.disk.setFull(true);
        return;
      case 'damageDisk': {
        this.#damage(random.chance(0.4) ? leader : manager);
        return;
      }
      case 'isolateLeader': {
        if (!this.#isolate(leader.endpoint)) {
          this.#suspect(leader, 2500);
          random.pick(clients).probe(2500 / world.plan.haste);
        }
        return;
      }
      case 'isolateOne': {
        this.#isolate(manager.endpoint);
        return;
      }
      case 'splitHalves': {
        const order = random.shuffled(names);
        const size = random.between(1, Math.max(1, names.length - 1));
        this.#cut(
          `${order.slice(0, size).join(' ')} from ${order.slice(size).join(' ')}`,
          pairs(order.slice(0, size), order.slice(size)),
          true,
        );
        return;
      }
      case 'oneWay': {
        const from = random.chance(0.6) ? leader.endpoint : manager.endpoint;
        const others = names.filter((name) => name !== from);
        if (others.length === 0) return;
        const some = random.shuffled(others).slice(0, random.between(1, others.length));
        if (random.chance(0.5))
          this.#cut(`from ${from} to ${some.join(' ')}`, pairs([from], some), false);
        else this.#cut(`to ${from} from ${some.join(' ')}`, pairs(some, [from]), false);
        return;
      }
      case 'partialCut': {
        if (names.length < 2) return;
        const [a, b] = random.shuffled(names) as [string, string];
        this.#cut(`${a} from ${b} only`, [[a, b]], true);
        return;
      }
      case 'ring': {
        // Each manager reaches at most two neighbours.
        if (names.length < 4) return;
        const order = random.shuffled(names);
        const cuts: [string, string][] = [];
        for (let a = 0; a < order.length; a++) {
          for (let b = a + 2; b < order.length; b++)
            if (!(a === 0 && b === order.length - 1))
              cuts.push([order[a] as string, order[b] as string]);
        }
        this.#cut(`all but a ring ${order.join(' ')}`, cuts, true);
        return;
      }
      case 'cutClients': {
        const ends = [
          ...clients.map((client) => client.name),
          ...workers.map((worker) => worker.nodeId),
        ];
        this.#cut(
          `clients and workers from ${leader.endpoint}`,
          pairs(ends, [leader.endpoint]),
          true,
        );
        return;
      }
      case 'slowLink': {
        const other = random.pick(names);
        const ms = random.pick([20, 120, 700]);
        world.note(`slow link ${manager.endpoint} > ${other}: ${ms} ms`);
        network.slow(manager.endpoint, other, ms);
        this.#later(this.#drawDurationMs(), () => network.healLink(manager.endpoint, other));
        return;
      }
      case 'burst': {
        network.faults = {
          drop: random.pick([0, 0.02, 0.2]),
          duplicate: random.pick([0, 0.05, 0.3]),
          reorder: random.pick([0, 0.05, 0.3]),
          reset: random.pick([0, 0.02, 0.2]),
          delay: random.pick([0, 0.1, 0.5]),
          delayMs: random.pick([20, 200, 1500]),
          damage: random.pick([0, 0.05, 0.3]),
        };
        world.note(`network faults ${JSON.stringify(network.faults)}`);
        this.#later(this.#drawDurationMs(), () => {
          network.faults = world.calm;
        });
        return;
      }
      case 'crashWorker': {
        const worker = random.pick(workers);
        const downMs = random.chance(0.3) ? random.real(6000, 15_000) : random.real(10, 3000);
        if (this.#stops.chance(0.35)) this.#stopWorker(worker, downMs);
        else {
          worker.crash();
          this.#later(downMs, () => worker.start());
        }
        return;
      }
      case 'flapWorker': {
        const worker = random.pick(workers);
        for (let turn = 0; turn < 4; turn++)
          this.#later(turn * 400 + 1, () => {
            worker.crash();
            worker.start();
          });
        return;
      }
      case 'pauseWorker': {
        const { process } = random.pick(workers);
        if (process === null) return;
        const ms = random.chance(0.4) ? random.real(6000, 20_000) : random.real(100, 4000);
        world.note(`${process.name} pauses for ${ms.toFixed(0)} ms`);
        process.pause();
        this.#later(ms, () => process.resume());
        return;
      }
      case 'cutWorker': {
        const { nodeId } = random.pick(workers);
        const some = random.chance(0.5) ? names : [leader.endpoint];
        if (random.chance(0.7))
          this.#cut(`${nodeId} from ${some.join(' ')}`, pairs([nodeId], some), true);
        else this.#cut(`to ${nodeId} from ${some.join(' ')}`, pairs(some, [nodeId]), false);
        return;
      }
      case 'operator': {
        this.#operate();
        return;
      }
      case 'loseDisk':
      case 'rollBackDisk':
      case 'copyDisk':
      case 'loseMajority':
      case 'leaveAndJoin':
      case 'moveManager': {
        this.#disks.strike(fault, fault === 'loseDisk' && random.chance(0.4) ? leader : manager);
        return;
      }
      case 'changeBuild': {
        // Prefer the newer build, or the upgrade would never finish.
        manager.build = random.chance(0.75) ? NEXT_BUILD : THIS_BUILD;
        world.note(
          `${manager.endpoint} gets a build that knows version ${getNewestVersion(manager.build)}`,
        );
        world.stats.builds++;
        if (random.chance(0.7)) this.#stop(manager);
        else this.#crash([manager]);
        if (random.chance(0.4))
          this.#trackCall(
            'finish of the upgrade',
            random.pick(clients).client.cluster.finishUpgrade(),
          );
        return;
      }
      default:
        fault satisfies never;
    }
  }

  #crash(boxes: readonly SimManager[]): void {
    for (const box of boxes) {
      if (box.process === null) continue;
      this.#world.crashManager(box);
      this.#later(
        this.#random.chance(0.2) ? this.#random.real(5000, 15_000) : this.#random.real(5, 3000),
        () => this.#world.startManager(box),
      );
    }
  }

  /** Damages at most a minority of the disks, so that peers can still restore the lost entries. */
  #damage(box: SimManager): void {
    const { managers } = this.#world;
    const isDamaged = ({ record, disk }: SimManager) =>
      record.lost.length > 0 || disk.hasRottenPayload;
    const bad = managers.filter((one) => one !== box && isDamaged(one)).length;
    if (
      box.process === null ||
      box.record.durable === null ||
      bad + 1 > Math.floor((managers.length - 1) / 2)
    )
      return;

    this.#world.crashManager(box);
    const copy = box.disk.copy();
    const what = box.disk.damage(this.#copies.get(box) ?? null);
    this.#copies.set(box, copy);

    if (what !== null) {
      box.record.damage();
      this.#world.stats.damages++;
      this.#world.note(`the disk of ${box.endpoint} is damaged: ${what}`);
    }
    this.#later(
      this.#random.chance(0.2) ? this.#random.real(3000, 8000) : this.#random.real(5, 2000),
      () => this.#world.startManager(box),
    );
  }

  #stop(box: SimManager): void {
    const ms = this.#random.real(5, 3000) / this.#world.plan.haste;
    // Restart even after the heal, because the stop was requested before it.
    this.#world.stopManager(box, () =>
      this.#world.scheduler.at(ms, null, 'restart', () => this.#world.startManager(box)),
    );
  }

  #stopWorker(worker: SimWorker, downMs: number): void {
    const { plan, scheduler } = this.#world;
    const drainMs = this.#stops.pick([0, 0, 500, 3000]) / plan.haste;
    const graceMs = this.#stops.pick([0, 300, 3000]) / plan.haste;
    worker.stop({ drainMs, graceMs }, () =>
      scheduler.at(downMs / plan.haste, null, 'restart', () => worker.start()),
    );
  }

  #pauseManager(box: SimManager): void {
    const { process } = box;
    if (process === null || process.paused) return;
    const ms = this.#drawPauseMs();

    this.#world.note(`${box.endpoint} pauses for ${ms.toFixed(0)} ms`);
    this.#world.stats.pauses++;
    process.pause();
    this.#later(ms, () => process.resume());
  }

  #drawPauseMs(): number {
    const random = this.#random;
    if (random.weighted({ short: 3, middle: 4, long: 2 }) === 'short') return random.real(100, 600);
    return random.chance(0.7) ? random.real(600, 5000) : random.real(5000, 60_000);
  }

  /** Directs reads to this manager while the others elect a new leader. */
  #suspect(box: SimManager, ms: number): void {
    const world = this.#world;
    world.suspect = world.addresses[world.managers.indexOf(box)] ?? null;
    world.scheduler.at(ms / world.plan.haste, null, 'suspicion ends', () => {
      world.suspect = null;
    });
  }

  /** Returns true if clients and workers are cut off from it too. */
  #isolate(endpoint: string): boolean {
    const { managers, clients, workers } = this.#world;
    const others = managers.map((box) => box.endpoint).filter((name) => name !== endpoint);
    const all = this.#random.chance(0.5);
    if (all)
      others.push(
        ...clients.map((client) => client.name),
        ...workers.map((worker) => worker.nodeId),
      );
    this.#cut(`${endpoint} from ${others.join(' ')}`, pairs([endpoint], others), true);
    return all;
  }

  #cut(what: string, cuts: readonly (readonly [string, string])[], both: boolean): void {
    const { network } = this.#world;
    this.#world.note(`cut ${what}`);
    for (const [a, b] of cuts) {
      network.cut(a, b);
      if (both) network.cut(b, a);
    }

    this.#later(this.#drawDurationMs(), () => {
      this.#world.note(`reconnect ${what}`);
      for (const [a, b] of cuts) {
        network.healLink(a, b);
        if (both) network.healLink(b, a);
      }
    });
  }

  #operate(): void {
    const { clients, workers } = this.#world;
    if (this.#pauses.chance(0.5)) this.#pause();

    const { client } = this.#random.pick(clients);
    const { nodeId } = this.#random.pick(workers);
    const act = this.#random.weighted({ drain: 5, undrain: 5, remove: 1 });
    this.#world.note(`an operator will ${act} ${nodeId}`);
    const calls = {
      drain: () => client.nodes.drain(nodeId, { deadline: nodeId === 'w1' ? undefined : 0 }),
      undrain: () => client.nodes.undrain(nodeId),
      remove: () => client.nodes.delete(nodeId),
    };
    this.#trackCall(`${act} of ${nodeId}`, calls[act]());
  }

  /** A pause still in effect at the heal is lifted by `settle`. */
  #pause(): void {
    const { clients, plan } = this.#world;
    const { client } = this.#pauses.pick(clients);
    const queue = this.#pauses.chance(0.7) ? 'work' : undefined;
    this.#trackCall(
      `pause of ${queue ?? 'everything'}`,
      queue === undefined ? client.cluster.pause() : client.queues.pause(queue),
    );
    this.#later(this.#pauses.between(200, 6000) / plan.haste, () =>
      this.#trackCall(
        `resume of ${queue ?? 'everything'}`,
        queue === undefined ? client.cluster.resume() : client.queues.resume(queue),
      ),
    );
  }

  /** Tracks an operator's call until it ends. An unexpected error fails the run. */
  #trackCall(what: string, done: Promise<unknown>): void {
    const { scheduler } = this.#world;
    const ended = (how: string): void => {
      this.#world.operatorCalls--;
      this.#world.note(`the operator's ${what} ended: ${how}`);
    };

    this.#world.operatorCalls++;
    done.then(
      () => ended('done'),
      (error: unknown) => {
        ended(String(error));
        const code = (error as { code?: unknown }).code;
        if (
          ![
            'nodeNotFound',
            'noLeader',
            'outcomeUnknown',
            'overloaded',
            'upgradeUnfinished',
          ].includes(String(code))
        )
          scheduler.breakWith(error);
      },
    );
  }
}

function pairs(from: readonly string[], to: readonly string[]): [string, string][] {
  return from.flatMap((a) => to.map((b): [string, string] => [a, b]));
}
