import type { FinishedHeader } from '../codec/records.js';
import type { ClusterTime } from '../../model/time.js';
import { hashString } from './id-hash.js';
import type { Task, TaskState } from '../../model/model.js';

/** Summarizes a pack of finished tasks, so that lists read only packs that may match. */
export interface PackSummary {
  readonly first: number;
  readonly fromMs: ClusterTime;
  untilMs: ClusterTime;
  /** A bit mask of the states that occur. */
  states: number;
  /** Hashes of the handlers, unique keys and labels that occur; null if the record has none. */
  readonly hashes: number[] | null;
}

const BITS: { readonly [State in TaskState]?: number } = { succeeded: 1, failed: 2, cancelled: 4 };
export const hasState = ({ states }: PackSummary, state: TaskState): boolean =>
  (states & (BITS[state] ?? 0)) !== 0;
export const hasHash = ({ hashes }: PackSummary, hash: number): boolean =>
  hashes === null || hashes.includes(hash);

export const handlerHash = (name: string): number => hashString(`h ${name}`);
export const uniqueKeyHash = (key: string): number => hashString(`u ${key}`);
export const labelHash = (label: string, value: string): number =>
  hashString(`l ${label} ${value}`);

/** The approximate heap size of a head. */
export const headBytes = ({ hashes }: PackSummary): number => 256 + 12 * (hashes?.length ?? 0);

export const createPackSummary = (first: number, fromMs: ClusterTime): PackSummary => ({
  first,
  fromMs,
  untilMs: fromMs,
  states: 0,
  hashes: [],
});

export function toPackSummary({ first, states, finishedAt, hashes }: FinishedHeader): PackSummary {
  let bits = 0;
  for (const state of states) bits |= BITS[state] ?? 0;
  return {
    first,
    fromMs: finishedAt[0] ?? 0,
    untilMs: finishedAt.at(-1) ?? 0,
    states: bits,
    hashes: hashes === null ? null : [...hashes],
  };
}

/** PERF: consecutive tasks usually have the same handler, so its hash is cached. */
let cached = { name: '', hash: handlerHash('') };

export function addToSummary(summary: PackSummary, { state, finishedAt, spec }: Task): void {
  const { run, unique, labels } = spec;
  summary.untilMs = finishedAt as ClusterTime;
  summary.states |= BITS[state] ?? 0;
  if (run.type === 'handler') {
    if (cached.name !== run.name) cached = { name: run.name, hash: handlerHash(run.name) };
    addHash(summary, cached.hash);
  }
  if (unique !== null) addHash(summary, uniqueKeyHash(unique.key));
  for (const label in labels) addHash(summary, labelHash(label, labels[label] as string));
}

function addHash({ hashes }: PackSummary, hash: number): void {
  if (hashes !== null && !hashes.includes(hash)) hashes.push(hash);
}
