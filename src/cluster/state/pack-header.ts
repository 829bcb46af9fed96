import type { FinishedHeader } from '../codec/records.js';
import type { ClusterTime } from '../../model/time.js';
import { hashOf } from './id-hash.js';
import type { Task, TaskState } from '../../model/model.js';

/**
 * Summarizes a pack of finished tasks, so that lists read only packs that may match. The header of
 * the record has the same data.
 */
export interface PackHead {
  readonly first: number;
  readonly fromMs: ClusterTime;
  untilMs: ClusterTime;
  /** A bit mask of the states that occur. */
  states: number;
  /**
   * Hashes of the handlers, unique keys and labels that occur; null if an older build wrote the
   * record without them.
   */
  readonly marks: number[] | null;
}

const BITS: { readonly [State in TaskState]?: number } = { succeeded: 1, failed: 2, cancelled: 4 };
export const holdsState = ({ states }: PackHead, state: TaskState): boolean =>
  (states & (BITS[state] ?? 0)) !== 0;
export const holdsMark = ({ marks }: PackHead, mark: number): boolean =>
  marks === null || marks.includes(mark);

export const handlerMark = (name: string): number => hashOf(`h ${name}`);
export const keyMark = (key: string): number => hashOf(`u ${key}`);
export const labelMark = (label: string, value: string): number => hashOf(`l ${label} ${value}`);

/** The approximate heap size of a head. */
export const headBytes = ({ marks }: PackHead): number => 256 + 12 * (marks?.length ?? 0);

export const newHead = (first: number, fromMs: ClusterTime): PackHead => ({
  first,
  fromMs,
  untilMs: fromMs,
  states: 0,
  marks: [],
});

export function headOf({ first, states, finishedAt, marks }: FinishedHeader): PackHead {
  let bits = 0;
  for (const state of states) bits |= BITS[state] ?? 0;
  return {
    first,
    fromMs: finishedAt[0] ?? 0,
    untilMs: finishedAt.at(-1) ?? 0,
    states: bits,
    marks: marks === null ? null : [...marks],
  };
}

/** PERF: consecutive tasks usually have the same handler, so its hash is cached. */
let cached = { name: '', mark: handlerMark('') };

export function addToHead(head: PackHead, { state, finishedAt, spec }: Task): void {
  const { run, unique, labels } = spec;
  head.untilMs = finishedAt as ClusterTime;
  head.states |= BITS[state] ?? 0;
  if (run.type === 'handler') {
    if (cached.name !== run.name) cached = { name: run.name, mark: handlerMark(run.name) };
    addMark(head, cached.mark);
  }
  if (unique !== null) addMark(head, keyMark(unique.key));
  for (const label in labels) addMark(head, labelMark(label, labels[label] as string));
}

function addMark({ marks }: PackHead, mark: number): void {
  if (marks !== null && !marks.includes(mark)) marks.push(mark);
}
