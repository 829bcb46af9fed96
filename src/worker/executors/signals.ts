import { constants } from 'node:os';

/** The first real-time signal for programs. The C library uses the ones before it (signal(7)). */
export const RTMIN = 34;
const RTMAX = 64;

/** Parses SIGINT, INT, int, 2 or SIGRTMIN+3. Returns null if there is no such signal. */
export function signalNumber(text: string): number | null {
  const name = text.toUpperCase().replace(/^SIG/, '');
  const realTime = /^RT(MIN|MAX)(?:([+-])(\d{1,2}))?$/.exec(name);
  let number =
    constants.signals[`SIG${name}` as NodeJS.Signals] ??
    Number(/^\d{1,2}$/.test(name) ? name : Number.NaN);
  if (realTime !== null)
    number =
      (realTime[1] === 'MIN' ? RTMIN : RTMAX) +
      Number(realTime[3] ?? 0) * (realTime[2] === '-' ? -1 : 1);
  return number >= 1 && number <= RTMAX ? number : null;
}

/** Returns null for real-time signals, which have no names. */
export function signalName(number: number): string | null {
  return Object.entries(constants.signals).find(([, value]) => value === number)?.[0] ?? null;
}
