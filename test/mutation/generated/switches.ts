/**
 * What the changed product calls (faults.ts). The variable PLANTED_FAULT switches one fault on. In
 * the control run no fault is on, and each switch notes whether its fault would have changed a value.
 */
import { appendFileSync } from 'node:fs';

const { PLANTED_FAULT, REACHED_FAULTS_FILE } = process.env;

export const MOVED_BOUNDARIES = { '<': '<=', '<=': '<', '>': '>=', '>=': '>' } as const;
export type Comparison = keyof typeof MOVED_BOUNDARIES;

/** The faults that this thread has noted during the current test. */
export const noted = new Set<string>();

function choose(id: string, correct: unknown, faulty: boolean): unknown {
  if (Boolean(correct) === faulty) return correct;
  if (id === PLANTED_FAULT) return faulty;

  // A file also collects the notes of the threads and processes that a test starts.
  if (REACHED_FAULTS_FILE !== undefined && !noted.has(id)) {
    noted.add(id);
    appendFileSync(REACHED_FAULTS_FILE, `${id}\n`);
  }
  return correct;
}

export function condition(id: string, change: string, value: unknown): unknown {
  return choose(id, value, change === 'negated' ? !value : change === 'true');
}

function holds(left: number, operator: Comparison, right: number): boolean {
  if (operator === '<') return left < right;
  if (operator === '>') return left > right;
  return operator === '<=' ? left <= right : left >= right;
}

export function compare(id: string, left: number, operator: Comparison, right: number): unknown {
  return choose(id, holds(left, operator, right), holds(left, MOVED_BOUNDARIES[operator], right));
}
