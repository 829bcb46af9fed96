import { constants } from 'node:os';

/** The first real-time signal for programs. The C library uses the ones before it (signal(7)). */
export const RTMIN = 34;
const RTMAX = 64;

/** Parses SIGINT, INT, int, 2 or SIGRTMIN+3. Returns null if there is no such signal. */
export function signalNumber(text: string): number | null {
  const number = parseName(text.toUpperCase().replace(/^SIG/, ''));
  const isInRange = number !== undefined && number >= 1 && number <= RTMAX;
  return isInRange ? number : null;
}

function parseName(name: string): number | undefined {
  if (/^\d{1,2}$/.test(name)) return Number(name);

  const realTime = /^RT(MIN|MAX)([+-]\d{1,2})?$/.exec(name);
  if (realTime === null) return constants.signals[`SIG${name}` as NodeJS.Signals];
  const [, base, offset = '0'] = realTime;
  return (base === 'MIN' ? RTMIN : RTMAX) + Number(offset);
}

/** Returns null for real-time signals, which have no names. */
export function signalName(number: number): string | null {
  return Object.entries(constants.signals).find(([, value]) => value === number)?.[0] ?? null;
}
