import { Numbers } from './numbers.ts';

/**
 * Hashes the output of encode.ts to 64 bits (two words) under a permutation of the server ids.
 * Details that cannot matter in a model are omitted, so that more states are recognized as equal:
 *
 * - Order numbers are hashed as distances from the last durable one, because the core only compares
 *   them.
 * - An age is hashed as whether it has reached the election timeout. The model (world.ts) advances
 *   time by whole timeouts, or by a few heartbeats that add up to less than one.
 * - The random word and the election timer are omitted, because the model starts elections itself.
 *
 * The reader below mirrors test/simulation/model-check/encode.ts number by number, and throws if
 * the two have diverged.
 */
export const PERMUTATIONS: readonly Uint8Array[] = [
  [0, 1, 2, 3],
  [0, 1, 3, 2],
  [0, 2, 1, 3],
  [0, 2, 3, 1],
  [0, 3, 1, 2],
  [0, 3, 2, 1],
].map((ids) => Uint8Array.from(ids));

const BIG = 2 ** 31;

export class Hasher {
  a = 0;
  b = 0;
  #permutation: Uint8Array = PERMUTATIONS[0] as Uint8Array;
  #numbers = new Numbers();
  #at = 0;
  readonly #electionTicks: number;

  /**
   * The counter of forwarded reads starts at a random value, so it is omitted unless `reads` is
   * true.
   */
  readonly #reads: boolean;

  constructor(electionTicks: number, reads: boolean) {
    this.#electionTicks = electionTicks;
    this.#reads = reads;
  }

  begin(salt: number, permutation: Uint8Array): void {
    this.a = salt ^ 0x2545f491;
    this.b = Math.imul(salt, 0x9e3779b1) ^ 0x6c8e9cf5;
    this.#permutation = permutation;
  }

  put(value: number): void {
    if (value >= BIG || value < -BIG) {
      this.#word(Math.floor(value / 0x1_0000_0000) ^ 0x5bd1e995);
      this.#word((value % 0x1_0000_0000) | 0);
    } else this.#word(value);
  }

  /** Hashes a server id, mapped through the permutation. */
  id(server: number): void {
    this.#word(this.#permutation[server] as number);
  }

  /** Begins one element of an unordered set (peers, votes). End it with `join`. */
  split(): [number, number] {
    const outer: [number, number] = [this.a, this.b];
    this.a = 0x1b873593;
    this.b = 0x0e6546b6;
    return outer;
  }

  /** Adds the hash since `split` to `outer`. The result does not depend on order. */
  join(outer: [number, number]): void {
    const a = this.#finish(this.a);
    const b = this.#finish(this.b);
    this.a = (outer[0] + a) | 0;
    this.b = (outer[1] + b) | 0;
  }

  #word(value: number): void {
    let word = Math.imul(value, 0xcc9e2d51);
    word = (word << 15) | (word >>> 17);
    this.a ^= Math.imul(word, 0x1b873593);
    this.a = (this.a << 13) | (this.a >>> 19);
    this.a = (Math.imul(this.a, 5) + 0xe6546b64) | 0;
    let other = Math.imul(value ^ 0x3c6ef372, 0x85ebca77);
    other ^= other >>> 13;
    this.b = Math.imul(this.b ^ other, 0xc2b2ae3d);
    this.b = ((this.b << 17) | (this.b >>> 15)) + 0x27d4eb2f;
    this.b |= 0;
  }

  #finish(word: number): number {
    let mixed = Math.imul(word ^ (word >>> 16), 0x85ebca6b);
    mixed = Math.imul(mixed ^ (mixed >>> 13), 0xc2b2ae35);
    return mixed ^ (mixed >>> 16);
  }

  /** Hashes the encoded state of one core. */
  core(numbers: Numbers): void {
    this.#numbers = numbers;
    this.#at = 0;
    const present = this.#count();
    this.id(this.#next());
    this.#plain(1);
    this.id(this.#next());
    this.#plain(3);
    this.#age();
    this.#skip(2); // timer, random word
    this.#skip(1); // next fetch
    if (this.#reads) this.#plain(2);
    else this.#skip(2);
    this.#plain(4); // the log
    const persisted = this.#writeQueue();
    for (let left = this.#count(); left > 0; left -= 1) {
      this.#plain(1);
      this.#configuration();
    }
    this.#role();
    this.#rest(present, persisted);
    this.#end();
  }

  /** Hashes the output of `encodeMessageTo`. */
  message(numbers: Numbers): void {
    this.#numbers = numbers;
    this.#at = 0;
    this.#message();
    this.#end();
  }

  #end(): void {
    if (this.#at !== this.#numbers.length) {
      throw new Error(
        `test/simulation/model-check/canonical.ts read ${this.#at} numbers of ${this.#numbers.length}: update it to match test/simulation/model-check/encode.ts`,
      );
    }
  }

  #next(): number {
    if (this.#at === this.#numbers.length)
      throw new Error(
        'test/simulation/model-check/canonical.ts read past the end: update it to match test/simulation/model-check/encode.ts',
      );
    const value = this.#numbers.values[this.#at] as number;
    this.#at += 1;
    return value;
  }

  /** Hashes the next `count` numbers as they are. */
  #plain(count: number): void {
    for (let left = count; left > 0; left -= 1) this.put(this.#next());
  }

  #skip(count: number): void {
    for (let left = count; left > 0; left -= 1) this.#next();
  }

  /** Hashes the next number, and returns it. */
  #count(): number {
    const count = this.#next();
    this.put(count);
    return count;
  }

  #age(): void {
    const age = this.#next();
    this.put(age >= this.#electionTicks ? 1 : 0);
  }

  /** Hashes a list. Each item has `width` numbers that count, and then `times` that are skipped. */
  #list(width: number, times: number): void {
    for (let left = this.#count(); left > 0; left -= 1) {
      this.#plain(width);
      this.#skip(times);
    }
  }

  /** Every model's configuration holds all servers: the same under any permutation. */
  #configuration(): void {
    const head = this.#count();
    this.#plain(Math.floor(head / 32));
    if ((head & 1) !== 0) this.#plain(this.#count());
    if ((head & 2) !== 0) this.#plain(this.#count());
    if ((head & 4) !== 0) {
      this.#plain(this.#count());
      this.#plain(this.#count());
    }
    if ((head & 8) !== 0) this.#plain(this.#count()); // the address book
  }

  #snapshot(): void {
    this.#plain(2);
    this.#configuration();
  }

  #entry(): void {
    this.#plain(3);
    const bytes = this.#count();
    this.#plain(Math.ceil(bytes / 4));
  }

  #entries(): void {
    for (let left = this.#count(); left > 0; left -= 1) this.#entry();
  }

  #writeQueue(): number {
    const next = this.#next();
    const persisted = this.#next();
    const hard = this.#next();
    this.put(next - persisted);
    this.put(hard > persisted ? hard - persisted : 0);
    this.#plain(2);
    return persisted;
  }

  /** Hashes the optional parts. The bits of `present` indicate which ones follow. */
  #rest(present: number, persisted: number): void {
    const has = (bit: number): boolean => (present & (1 << bit)) !== 0;
    if (has(3)) this.#plain(4); // where the log begins
    if (has(4)) {
      this.put(this.#next() - persisted); // installing
      this.#plain(1);
    }
    if (has(5)) this.#plain(2); // repair
    if (has(19)) this.#plain(1); // removed
    if (has(6)) this.#plain(1); // where a truncation begins
    if (has(7)) this.#entries();
    if (has(8)) this.#snapshot();
    if (has(9))
      for (let left = this.#count(); left > 0; left -= 1) {
        this.put(this.#next() - persisted);
        this.#plain(1);
        this.#age();
      }
    if (has(10))
      for (let left = this.#count(); left > 0; left -= 1) {
        this.put(this.#next() - persisted);
        this.#message();
      }
    if (has(11)) this.#plain(2); // fetches in flight
    if (has(12)) this.#entries();
    if (has(13)) this.#list(3, 0);
    if (has(14)) for (let left = this.#count(); left > 0; left -= 1) this.#message();
    if (has(15)) this.#list(3, 0);
    if (has(16)) this.#list(4, 0);
    if (has(17)) this.#list(3, 0);
    if (has(18))
      for (let left = this.#count(); left > 0; left -= 1) {
        this.id(this.#next());
        this.#plain(1);
      }
  }

  #role(): void {
    const role = this.#next();
    this.put(role);
    if (role === 0) {
      this.id(this.#next());
      this.#list(2, 1);
    } else if (role === 3) this.#leader();
    else {
      this.#votes();
      this.#votes();
      if (role === 4) this.#votes();
    }
  }

  #votes(): void {
    for (let left = this.#count(); left > 0; left -= 1) {
      const outer = this.split();
      this.id(this.#next());
      this.join(outer);
    }
  }

  #leader(): void {
    this.#plain(3);
    this.#skip(1); // ticks since the last periodic heartbeat round
    this.#plain(1);
    const peers = this.#count();
    const reads = this.#count();
    const transferTo = this.#next();
    this.id(transferTo);
    if (transferTo !== 0) this.#plain(2);
    for (let left = peers; left > 0; left -= 1) this.#peer();
    for (let left = reads; left > 0; left -= 1) {
      this.#plain(1);
      this.id(this.#next());
      this.#skip(1);
      this.#plain(2);
    }
  }

  #peer(): void {
    const outer = this.split();
    this.id(this.#next());
    const has = this.#count();
    this.#plain(3);
    this.#age();
    this.#plain(2);
    const roundTicks = this.#next();
    if (roundTicks < 0) this.put(-1);
    else this.put(roundTicks < this.#electionTicks ? 1 : 0);
    if ((has & 3) === 2) this.#skip(1); // the age of a snapshot in flight; a model never waits twenty timeouts
    if ((has & 8) !== 0) this.#plain(2);
    if ((has & 16) !== 0) {
      this.#plain(1);
      this.#age();
    }
    if ((has & 32) !== 0) this.#plain(2);
    if ((has & 64) !== 0) {
      const count = this.#count();
      this.#plain(1 + 2 * count);
    }
    this.join(outer);
  }

  #message(): void {
    const type = this.#next();
    this.put(type);
    this.id(this.#next());
    this.id(this.#next());
    this.#plain(1);

    switch (type) {
      case 0: // preVoteRequest
      case 2: // voteRequest
        this.#plain(3);
        return;
      case 1: // preVoteResponse
      case 3: // voteResponse
        this.#plain(1);
        return;
      case 4: // appendRequest
        this.#plain(3);
        this.#entries();
        return;
      case 5: // appendResponse
        this.#plain(5);
        return;
      case 6: // heartbeat
        this.#plain(3);
        return;
      case 7: // heartbeatResponse
        this.#plain(1);
        return;
      case 8: // installSnapshot
        this.#snapshot();
        return;
      case 9: // timeoutNow
      case 13: // membershipRequest
        return;
      case 10: // readIndexRequest
        this.#plain(1);
        return;
      case 11: // readIndexResponse
        this.#plain(3);
        return;
      case 12: // tailLost
      case 15: // repairRequest
        this.#plain(1);
        return;
      case 14: // removed
      case 16: // repairResponse
        this.#plain(2);
        return;
      default:
        throw new Error(
          `test/simulation/model-check/canonical.ts does not know message type ${type}: update it to match test/simulation/model-check/encode.ts`,
        );
    }
  }
}
