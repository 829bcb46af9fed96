/*
 * A line of a history looks like this:
 *
 *   {"process":4,"op":"submit","input":{"id":"task-7","payload":"p1"},
 *    "output":{"result":"created"},"start":120394,"end":123871,"ok":true}
 */

import { createReadStream } from 'node:fs';
import { createInterface } from 'node:readline';

/**
 * An operation history: client requests, their responses and their times. One JSON object per line.
 */
export interface Operation {
  /**
   * The operations of one process are sequential. An operation with an unknown outcome is its last.
   */
  readonly process: number;
  readonly op: 'submit' | 'get' | 'cancel' | 'revision';
  readonly input: { readonly id: string; readonly payload?: string } | null;
  /** Null unless `ok` is true. */
  readonly output: SubmitOutput | GetOutput | CancelOutput | RevisionOutput | null;
  /** Microseconds of one monotonic clock. */
  readonly start: number;
  readonly end: number;
  /**
   * true: it happened, with this output. false: it did not happen and never will. null: unknown,
   * and it may even happen after `end`.
   */
  readonly ok: boolean | null;
}

/**
 * created: the id was free. existing: the same task already existed. conflict: a different task had
 * the id.
 */
export interface SubmitOutput {
  readonly result: 'created' | 'existing' | 'conflict';
  /** Whether the existing task was cancelled, if the response includes that. */
  readonly cancelled?: boolean;
}
export interface GetOutput {
  readonly found: boolean;
  readonly payload?: string;
  readonly cancelled?: boolean;
}
export interface CancelOutput {
  readonly found: boolean;
}
/** The cluster revision returned by a linearizable list. */
export interface RevisionOutput {
  readonly revision: number;
}

export const toLine = (operation: Operation): string => `${JSON.stringify(operation)}\n`;

/** Throws, with the line number, if the line is not a valid operation. */
export function fromLine(line: string, number: number): Operation {
  const wrong = (what: string): never => {
    throw new Error(`line ${number} of the history is not a valid operation: ${what}`);
  };
  let value: Operation;
  try {
    value = JSON.parse(line) as Operation;
  } catch (error) {
    return wrong((error as Error).message);
  }

  const { process, op, input, output, start, end, ok } = value;
  if (!Number.isSafeInteger(process)) wrong(`process is ${JSON.stringify(process)}`);
  if (!['submit', 'get', 'cancel', 'revision'].includes(op)) wrong(`op is ${JSON.stringify(op)}`);
  if (op !== 'revision' && typeof input?.id !== 'string') wrong('input has no id');
  if (op === 'submit' && typeof input?.payload !== 'string') wrong('input has no payload');
  if (!(start <= end)) wrong(`start ${start}, end ${end}`);
  if (ok !== true && ok !== false && ok !== null) wrong(`ok is ${JSON.stringify(ok)}`);
  if ((ok === true) !== (output !== null && output !== undefined))
    wrong('output must be present if and only if ok is true');
  return value;
}

export async function readHistory(path: string): Promise<Operation[]> {
  const operations: Operation[] = [];
  let number = 0;
  for await (const line of createInterface({ input: createReadStream(path) })) {
    number += 1;
    if (line.trim() !== '') operations.push(fromLine(line, number));
  }
  return operations;
}
