import assert from 'node:assert/strict';
import type { Entry } from '../../raft/entry.js';
import { asBuffer } from '../../src/cluster/codec/bytes.js';
import { EventTail } from '../../src/cluster/queries/events.js';
import { liveRecords } from '../../src/cluster/state/dirty-set.js';
import { COMPARED_RANGES, kindOfKey } from '../../src/cluster/state/logical.js';
import { payloadStorageBytes, stateBytes } from '../../src/cluster/state/usage.js';
import { DigestBuilder } from '../../src/manager/replica/digest.js';
import { StateMachine } from '../../src/manager/replica/state-machine.js';
import type { Event } from '../../src/model/event.js';
import type { Storage } from '../../storage/storage.js';
import { checkInvariants } from '../invariants.js';
import { ManualClock } from '../manual-clock.js';
import type { SimRandom } from '../sim/random.js';
import { readLogical } from '../../src/cluster/state/entities.js';

type Records = Iterable<readonly [key: string, value: Uint8Array]>;

/** A manager's state machine on records in memory, without Raft. */
class Follower {
  readonly records = new Map<string, Uint8Array>();
  #machine: StateMachine;
  #applied: Storage['recovered']['applied'];
  readonly #random: SimRandom;

  constructor(recovered: Storage['recovered'], random: SimRandom) {
    this.#applied = recovered.applied;
    this.#random = random;
    this.#machine = this.#createMachine();
  }

  #createMachine(): StateMachine {
    const { records } = this;
    const storage = {
      recovered: { applied: this.#applied },
      getState: (key: string) => records.get(key),
      scanState: ({ gte, lt }: { gte: string; lt: string }) =>
        [...records].filter(([key]) => key >= gte && key < lt).sort(([a], [b]) => (a < b ? -1 : 1)),
    } as unknown as Storage;
    return new StateMachine(storage, new ManualClock(), this.#random, 0, 0);
  }

  /** Returns what callers and the leader's controllers get, and the sizes that limits compare. */
  apply(entry: Entry): unknown {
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

  write(): void {
    const { writer, state, index, term } = this.#machine;
    writer.requestCheckpoint();
    while (writer.needsCheckpoint) writer.takeCheckpoint(state, index, term);
    const write = this.#machine.takeWrite();
    assert.ok(write !== null);
    for (const { key, value } of write.changes) {
      if (value === null) this.records.delete(key);
      else this.records.set(key, value);
    }
    writer.written(write);
    this.#applied = write.applied;
  }

  /** Forgets the memory, and loads the records. */
  async load(): Promise<void> {
    this.#machine = this.#createMachine();
    await this.#machine.restore();
  }

  checkInvariants(): void {
    checkInvariants(this.#machine.state);
  }

  /** The records that the memory would give if all of it were written. */
  get memory(): Records {
    return liveRecords(this.#machine.state).map(({ key, value }) => [key, value as Uint8Array]);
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

/** Applies one log to replicas that differ only in when they restart. Throws if one can tell. */
export class Replicas {
  /** The kinds of records that were ever stored. */
  readonly kinds = new Set<string>();
  readonly #random: SimRandom;
  /** Never restarts. */
  readonly #steady: Follower;
  /** Restarts after every entry. */
  readonly #restarting: Follower;
  /** Writes many entries at once, and runs for a while on what it has loaded. */
  readonly #occasional: Follower;
  /** PERF: most records stay the same from one entry to the next. */
  readonly #entities = new Map<string, string[]>();

  /** `recovered` is that of the empty disk on which the log begins. */
  constructor(recovered: Storage['recovered'], random: SimRandom) {
    this.#random = random;
    this.#steady = new Follower(recovered, random);
    this.#restarting = new Follower(recovered, random);
    this.#occasional = new Follower(recovered, random);
  }

  async apply(entry: Entry): Promise<void> {
    const expected = this.#steady.apply(entry);
    this.#steady.write();
    for (const key of this.#steady.records.keys()) this.kinds.add(kindOfKey(key));
    for (const follower of [this.#restarting, this.#occasional]) {
      assert.deepEqual(follower.apply(entry), expected);
      if (follower === this.#occasional && !this.#random.chance(0.1)) continue;
      follower.write();
      this.#compare('the stored records differ', follower.records, this.#steady.records);
      if (follower === this.#occasional && this.#random.chance(0.5)) continue;
      await follower.load();
      // PERF: these checks cost more than all the others.
      if (follower === this.#occasional) follower.checkInvariants();
      this.#compare('the loaded state differs', follower.memory, this.#steady.memory);
      follower.write();
      this.#compare('loading has changed a record', follower.records, this.#steady.records);
    }
  }

  /** Compares what `verify` and `events` would show. `stored` is the disk of the log's leader. */
  finish(stored: Records): void {
    this.#compare("the leader's records differ", stored, this.#steady.records);
    const digest = this.#digest(stored);
    for (const follower of [this.#steady, this.#restarting, this.#occasional]) {
      follower.checkInvariants();
      follower.write();
      assert.deepEqual(this.#digest(follower.records), digest);
      assert.deepEqual(follower.eventLog, this.#steady.eventLog);
    }
  }

  #digest(records: Records): unknown {
    const builder = new DigestBuilder(this.#steady.clusterVersion);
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
