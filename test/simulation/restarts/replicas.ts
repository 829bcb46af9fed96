import assert from 'node:assert/strict';
import type { Entry } from '../../../raft/entry.ts';
import { asBuffer } from '../../../src/cluster/codec/bytes.ts';
import { finishedKey } from '../../../src/cluster/codec/records.ts';
import { EventTail } from '../../../src/cluster/queries/events.ts';
import { COMPARED_RANGES, kindOfKey } from '../../../src/cluster/state/comparable-records.ts';
import { readLogical } from '../../../src/cluster/state/entities.ts';
import { FinishedPreload } from '../../../src/cluster/state/restore.ts';
import { closePack } from '../../../src/cluster/state/tasks/finished.ts';
import { payloadStorageBytes, stateBytes } from '../../../src/cluster/state/usage.ts';
import { DigestBuilder } from '../../../src/manager/replica/digest.ts';
import type { StateWrite } from '../../../src/manager/replica/group-commit.ts';
import { StateMachine } from '../../../src/manager/replica/state-machine.ts';
import type { Outcome } from '../../../src/model/command.ts';
import type { Event } from '../../../src/model/event.ts';
import { getNewestVersion, type Versions } from '../../../src/model/versions.ts';
import type { Storage } from '../../../storage/storage.ts';
import { liveRecords } from '../../support/cluster/live-records.ts';
import { checkInvariants } from '../../support/invariants/state.ts';
import { ManualClock } from '../../support/manual-clock.ts';
import type { SimRandom } from '../../support/simulated/random.ts';

type Records = Iterable<readonly [key: string, value: Uint8Array]>;

/** The classes of the previous release, loaded from its build. */
export interface PreviousRelease {
  readonly StateMachine: typeof StateMachine;
  readonly DigestBuilder: typeof DigestBuilder;
  readonly VERSIONS: Versions;
}

/** A manager's state machine on records in memory, without Raft. */
class Follower {
  readonly records = new Map<string, Uint8Array>();
  #machine: StateMachine;
  #applied: Storage['recovered']['applied'];
  /** A write that has begun, and whose records cannot be read yet. */
  #writing: StateWrite | null = null;
  readonly #random: SimRandom;
  readonly #Machine: typeof StateMachine;

  constructor(recovered: Storage['recovered'], random: SimRandom, Machine = StateMachine) {
    this.#Machine = Machine;
    this.#applied = recovered.applied;
    this.#random = random;
    this.#machine = this.#createMachine();
  }

  #createMachine(): StateMachine {
    const { records } = this;
    const storage = {
      recovered: { applied: this.#applied, base: this.#applied, logSizes: [] },
      getState: (key: string) => records.get(key),
      scanState: ({ gte, lt }: { gte: string; lt: string }) =>
        [...records].filter(([key]) => key >= gte && key < lt).sort(([a], [b]) => (a < b ? -1 : 1)),
    } as unknown as Storage;
    return new this.#Machine(storage, new ManualClock(), this.#random, 0, 0);
  }

  /** Returns what callers and the leader's controllers get, and the sizes that limits compare. */
  apply(entry: Entry) {
    const { outcomes, events } = this.#machine.apply(entry, null);
    const { state } = this.#machine;
    return {
      outcomes,
      // A wait is only measured for metrics, and a needless `placeable` only wakes the scheduler.
      events: events
        .filter(({ type }) => type !== 'placeable')
        .map((event) => ({ ...event, waitedMs: null })),
      sizes: [stateBytes(state), payloadStorageBytes(state), state.usage.nodeBytes],
    };
  }

  /** For another build, whose memory the functions of this one cannot read. */
  applyForOutcomes(entry: Entry): Outcome[] {
    return this.#machine.apply(entry, null).outcomes;
  }

  get index(): number {
    return this.#machine.index;
  }

  write(): void {
    this.beginWrite();
    this.finishWrite();
  }

  beginWrite(): void {
    this.finishWrite();
    const { writer, state, index, term } = this.#machine;
    writer.requestCheckpoint();
    while (writer.needsCheckpoint) writer.takeCheckpoint(state, index, term);
    this.#writing = this.#machine.takeWrite();
    assert.ok(this.#writing !== null);
  }

  /** Encodes a part of the next write in advance, as a manager does between two entries. */
  encodeAhead(): void {
    this.#machine.state.tasks.encodeDirty(1);
  }

  /** Acts like a build with another size of pack. */
  closePack(): void {
    closePack(this.#machine.state.finished);
  }

  /** Acts as if its backlog were large. The cache holds one pack, or all. */
  dropTexts(): void {
    this.#machine.state.tasks.texts.dropAndSetBudget(this.#random.pick([0, 1 << 20]));
  }

  finishWrite(): void {
    const write = this.#writing;
    if (write === null) return;
    this.#writing = null;
    for (const { key, value } of write.changes) {
      if (value === null) this.records.delete(key);
      else this.records.set(key, value);
    }
    this.#machine.writer.written(write);
    this.#applied = write.applied;
  }

  /** Replaces its records and its memory by what `source` has on its disk. */
  async installSnapshot(source: Follower): Promise<void> {
    this.finishWrite();
    this.records.clear();
    for (const [key, value] of source.records) this.records.set(key, value);
    this.#applied = source.#applied;
    await this.#machine.replace(this.#applied);
  }

  /** Forgets the memory and an unfinished write, and loads the records. */
  async load(): Promise<void> {
    this.#writing = null;
    this.#machine = this.#createMachine();
    // A start gets the finished tasks like this. `installSnapshot` reads them with the rest.
    const preload = new FinishedPreload();
    const visit = preload.begin();
    for (const key of [...this.records.keys()].sort())
      visit(key, this.records.get(key) as Uint8Array);
    await this.#machine.restore(preload);
  }

  checkInvariants(): void {
    checkInvariants(this.#machine.state);
  }

  /** The records that the memory would give if all of it were written. */
  get memory(): Records {
    return liveRecords(this.#machine.state).map(({ key, value }) => [key, value as Uint8Array]);
  }

  /** The packs of finished tasks, whether they are written or not. */
  get finished(): Records {
    const { heads, unflushed } = this.#machine.state.finished;
    return heads
      .filter(({ groups }) => groups.length > 0)
      .map(({ first }) => {
        const key = finishedKey(first);
        return [key, unflushed.get(first)?.encode() ?? (this.records.get(key) as Uint8Array)];
      });
  }

  get clusterVersion(): number {
    return this.#machine.state.version.number;
  }

  get eventLog(): Event[] {
    const { state, finished } = this.#machine;
    const tail = new EventTail(state.recorder.all, state.recorder.all.begin, {}, finished);
    const events: Event[] = [];
    while (!tail.atEnd) events.push(...tail.next(1000));
    return events;
  }
}

/** What an irregular replica does after an entry, with its weight. */
const ACTIONS = {
  beginWrite: 3,
  finishWrite: 3,
  encodeAhead: 2,
  write: 2,
  dropTexts: 4,
  closePack: 3,
  crash: 1,
  snapshot: 1,
};

/**
 * Applies one log to replicas that differ only in when they write, drop texts, restart and install
 * snapshots. Throws if any of that makes a difference.
 */
export class Replicas {
  /** The kinds of records that were ever stored. */
  readonly kinds = new Set<string>();
  readonly #random: SimRandom;
  /** Writes and closes its pack after every entry, so its packs are the smallest. Never restarts. */
  readonly #steady: Follower;
  /** Restarts and drops its texts after every entry. */
  readonly #restarting: Follower;
  /** Each takes one of `ACTIONS` after an entry, with its own chance. */
  readonly #irregular: Map<Follower, number>;
  /** With the results of the steady replica. */
  readonly #log: { readonly entry: Entry; readonly expected: unknown }[] = [];
  /** PERF: most records stay the same from one entry to the next. */
  readonly #entities = new Map<string, string[]>();
  /** Applies the log too, as long as it knows the cluster version. */
  readonly #previous: (PreviousRelease & { readonly follower: Follower }) | undefined;

  /** `recovered` is that of the empty disk on which the log begins. */
  constructor(recovered: Storage['recovered'], random: SimRandom, previous?: PreviousRelease) {
    this.#random = random;
    this.#previous = previous && {
      ...previous,
      follower: new Follower(recovered, random, previous.StateMachine),
    };
    this.#steady = new Follower(recovered, random);
    this.#restarting = new Follower(recovered, random);
    this.#irregular = new Map(
      [0.3, 0.03].map((chance) => [new Follower(recovered, random), chance]),
    );
  }

  async apply(entry: Entry): Promise<Outcome[]> {
    const expected = this.#steady.apply(entry);
    this.#log.push({ entry, expected });
    this.#steady.closePack();
    this.#steady.write();
    for (const key of this.#steady.records.keys()) this.kinds.add(kindOfKey(key));
    this.#comparePrevious(entry, expected.outcomes);

    const restarting = this.#restarting;
    this.#catchUp(restarting);
    this.#writeAndCompare('the stored records differ', restarting);
    await restarting.load();
    restarting.dropTexts();
    this.#compare('the loaded state differs', restarting.memory, this.#steady.memory);
    this.#writeAndCompare('loading has changed a record', restarting);

    for (const [follower, chance] of this.#irregular) {
      this.#catchUp(follower);
      if (this.#random.chance(chance)) await this.#act(follower, this.#random.weighted(ACTIONS));
      // A difference may be purged before the next write.
      this.#compare('the finished tasks differ', follower.finished, this.#steady.finished);
    }
    return expected.outcomes;
  }

  #comparePrevious(entry: Entry, outcomes: Outcome[]): void {
    if (this.#previous === undefined) return;
    const { follower, DigestBuilder, VERSIONS } = this.#previous;
    if (this.#steady.clusterVersion > getNewestVersion(VERSIONS)) return;

    const codes = (all: Outcome[]) => all.map(({ code }) => code);
    assert.deepEqual(codes(follower.applyForOutcomes(entry)), codes(outcomes));
    this.#writeAndCompare('the previous release stores other records', follower);
    assert.deepEqual(
      this.#digest(follower.records, DigestBuilder),
      this.#digest(this.#steady.records),
    );
  }

  async #act(follower: Follower, action: keyof typeof ACTIONS): Promise<void> {
    if (action === 'write') return this.#writeAndCompare('the stored records differ', follower);
    if (action !== 'crash' && action !== 'snapshot') return follower[action]();

    const others = [this.#steady, ...this.#irregular.keys()].filter((each) => each !== follower);
    if (action === 'crash') await follower.load();
    else await follower.installSnapshot(this.#random.pick(others));

    // PERF: these checks cost more than all the others.
    follower.checkInvariants();
    this.#catchUp(follower);
    this.#compare(`the state differs after a ${action}`, follower.memory, this.#steady.memory);
  }

  #catchUp(follower: Follower): void {
    for (const { entry, expected } of this.#log)
      if (entry.index > follower.index) assert.deepEqual(follower.apply(entry), expected);
  }

  #writeAndCompare(problem: string, follower: Follower): void {
    follower.write();
    this.#compare(problem, follower.records, this.#steady.records);
  }

  /** Compares what `verify` and `events` would show. `stored` is the disk of the log's leader. */
  finish(stored: Records): void {
    this.#compare("the leader's records differ", stored, this.#steady.records);
    const digest = this.#digest(stored);
    for (const follower of [this.#steady, this.#restarting, ...this.#irregular.keys()]) {
      follower.checkInvariants();
      follower.write();
      assert.deepEqual(this.#digest(follower.records), digest);
      assert.deepEqual(follower.eventLog, this.#steady.eventLog);
    }
  }

  #digest(records: Records, Builder = DigestBuilder): unknown {
    const builder = new Builder(this.#steady.clusterVersion);
    for (const [key, value] of records) if (isCompared(key)) builder.add(key, value);
    return builder.finish(0);
  }

  #compare(problem: string, actual: Records, expected: Records): void {
    const [own, others] = [this.#read(actual), this.#read(expected)];
    if (own.length === others.length && own.every((text, at) => text === others[at])) return;

    const lines = [
      ...own.filter((text) => !others.includes(text)).map((text) => `+ ${text}`),
      ...others.filter((text) => !own.includes(text)).map((text) => `- ${text}`),
    ];
    assert.fail(`${problem} (-: the replica that never restarts)\n${lines.join('\n')}`);
  }

  /** The entities in the records, however they are packed. */
  #read(records: Records): string[] {
    const texts: string[] = [];
    for (const [key, value] of records) {
      if (!isCompared(key)) continue;
      const record = `${key} ${asBuffer(value).toString('latin1')}`;
      const entities = this.#entities.get(record) ??
        readLogical(key, value, this.#steady.clusterVersion) ?? [record];
      this.#entities.set(record, entities);
      texts.push(...entities);
    }
    return texts.sort();
  }
}

const isCompared = (key: string): boolean =>
  COMPARED_RANGES.some(({ gte, lt }) => key >= gte && key < lt);
