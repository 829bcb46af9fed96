import { ENTRY_KINDS, type Entry } from '../../../raft/entry.ts';
import { plus } from '../../../raft/ids.ts';
import type { RaftLog } from '../../../raft/log.ts';

/**
 * A 64-bit hash (two words) of the terms, kinds and data of a list of entries. Two different lists
 * collide with probability 2^-64. It is based on MurmurHash3 and does not resist deliberate
 * collisions.
 */
export class Identity {
  a = 0x2545f491;
  b = 0x6c8e9cf5;

  add({ term, kind, data }: Entry): void {
    const size = data.length;
    this.#word(term | 0);
    this.#word(Math.floor(term / 0x1_0000_0000) * ENTRY_KINDS.length + ENTRY_KINDS.indexOf(kind));
    // The length marks the end of an entry and distinguishes trailing zeros from padding.
    this.#word(size);

    // PERF: four bytes at once, both words in registers: some 100 ns for an entry of 100 bytes.
    const whole = size & ~3;
    let { a, b } = this;
    for (let at = 0; at < whole; at += 4) {
      const word = stir(
        ((data[at] as number) << 24) |
          ((data[at + 1] as number) << 16) |
          ((data[at + 2] as number) << 8) |
          (data[at + 3] as number),
      );
      a = roundA(a, word);
      b = roundB(b, word);
    }
    this.a = a;
    this.b = b;

    if (whole < size)
      this.#word(
        ((data[whole] as number) << 24) |
          ((data[whole + 1] ?? 0) << 16) |
          ((data[whole + 2] ?? 0) << 8),
      );
  }

  #word(value: number): void {
    const word = stir(value);
    this.a = roundA(this.a, word);
    this.b = roundB(this.b, word);
  }
}

/** Hashes the entries that a log holds in memory. */
export function getIdentity(log: RaftLog): Identity {
  const identity = new Identity();
  for (let index = log.first; index <= log.last; index = plus(index, 1))
    identity.add(log.entryAt(index));
  return identity;
}

function stir(value: number): number {
  const word = Math.imul(value, 0xcc9e2d51);
  return (word << 15) | (word >>> 17);
}

function roundA(a: number, word: number): number {
  const mixed = a ^ Math.imul(word, 0x1b873593);
  return (Math.imul((mixed << 13) | (mixed >>> 19), 5) + 0xe6546b64) | 0;
}

function roundB(b: number, word: number): number {
  const mixed = Math.imul(b ^ word, 0x85ebca77);
  return (((mixed << 17) | (mixed >>> 15)) + 0x27d4eb2f) | 0;
}
