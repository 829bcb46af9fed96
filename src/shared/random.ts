/** The port for randomness. All other code gets it as a parameter. */
export interface Random {
  /** An integer from 0 to 2^32 - 1. */
  uint32(): number;
}

/** PERF: a call for 256 numbers costs about as much as a call for one. */
const pool = new Uint32Array(256);
let unused = 0;

export const systemRandom: Random = {
  uint32: () => {
    if (unused === 0) unused = crypto.getRandomValues(pool).length;
    return pool[--unused] as number;
  },
};

/** 0 <= x < 1 */
export const fraction = (random: Random): number => random.uint32() / 0x1_0000_0000;
/** A random time between ms/2 and ms, so that many processes do not act at the same moment. */
export const jitter = (random: Random, ms: number): number => ms / 2 + fraction(random) * (ms / 2);
export function uuidBytes(random: Random): Uint8Array {
  const bytes = new Uint8Array(16);
  const view = new DataView(bytes.buffer);
  for (let index = 0; index < 16; index += 4) view.setUint32(index, random.uint32());
  return bytes;
}

const LETTERS = 'abcdefghjkmnpqrstuvwxyz23456789';

/** A random string without letters that are easily confused. */
export function randomString(random: Random, length: number): string {
  // PERF: each write of a client needs such a string as its id, and `Array.from` is slow.
  let text = '';
  while (text.length < length) text += LETTERS[Math.floor(fraction(random) * LETTERS.length)];
  return text;
}
