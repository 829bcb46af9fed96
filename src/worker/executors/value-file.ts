/** The file in which a program or container leaves the `value` of its result. It is not trusted. */
import { closeSync, constants, fstatSync, lstatSync, openSync, readSync } from 'node:fs';
import { join } from 'node:path';
import { type Json, MAX_JSON_DEPTH } from '../../model/task.ts';
import { compressedBytes } from '../../model/tasks/payload-size.ts';
import { compactJson } from '../../model/util/json-text.ts';
import { encodeText } from '../../shared/payload.ts';
import {
  type AttemptResult,
  codedFailure,
  createOutcome,
  type ExecutionOutcome,
  MAX_VALUE_BYTES,
} from './executor.ts';

export const VALUE_FILE = 'quorate-value.json';

/** The file's bytes (empty if the file is missing), or a string that says why it was not read. */
export type ValueFile = Uint8Array | string;
export const NO_VALUE: ValueFile = new Uint8Array();

export const NOT_REGULAR: ValueFile = 'is not a regular file';

/** Why a file of this size must not be read, or null. */
export function checkValueSize(size: number): string | null {
  return size > MAX_VALUE_BYTES
    ? `has ${size} bytes, and at most ${MAX_VALUE_BYTES} are allowed: store the data elsewhere`
    : null;
}

/**
 * Reads the value file in a scratch directory. The file must belong to the program's user `uid`,
 * because a worker that is root could otherwise be tricked into reading another user's file.
 */
export function readValueFile(scratch: string, uid: number | undefined): ValueFile {
  const path = join(scratch, VALUE_FILE);
  let descriptor: number | undefined;
  try {
    if (lstatSync(scratch, { throwIfNoEntry: false })?.isDirectory() !== true) return NO_VALUE;
    const found = lstatSync(path, { throwIfNoEntry: false });
    if (found === undefined) return NO_VALUE;
    if (!found.isFile()) return NOT_REGULAR;

    // Another program can replace the file at any time, so check it again after opening it.
    descriptor = openSync(path, constants.O_RDONLY | constants.O_NOFOLLOW | constants.O_NONBLOCK);
    const stats = fstatSync(descriptor);
    if (uid !== undefined && stats.uid !== uid) return 'belongs to another user';
    if (!stats.isFile()) return NOT_REGULAR;
    const problem = checkValueSize(stats.size);
    if (problem !== null) return problem;

    const bytes = Buffer.alloc(stats.size);
    return bytes.subarray(0, readSync(descriptor, bytes));
  } catch (error) {
    return `cannot be read (${(error as NodeJS.ErrnoException).code})`;
  } finally {
    if (descriptor !== undefined) closeSync(descriptor);
  }
}

/**
 * The outcome of a program that has exited with 0. An invalid value file fails the task without a
 * retry, because the program has already done its work.
 */
export function succeedWith(file: ValueFile, fields: Partial<AttemptResult>): ExecutionOutcome {
  const invalid = (reason: string): ExecutionOutcome =>
    codedFailure('invalidValue', `$QUORATE_VALUE_FILE ${reason}`, {
      ...fields,
      nonRetryable: true,
    });

  if (typeof file === 'string') return invalid(file);
  if (file.length === 0) return createOutcome('succeeded', fields);

  let written: string;
  let value: Json;
  try {
    written = new TextDecoder('utf-8', { fatal: true }).decode(file);
    value = JSON.parse(written) as Json;
  } catch {
    // The parser's message quotes a part of the text, which may be a part of a secret.
    return invalid('is not one JSON value in UTF-8: write one such as {"version":"1.2"}');
  }
  if (!isStorable(value, MAX_JSON_DEPTH))
    return invalid(`nests deeper than ${MAX_JSON_DEPTH} levels, or has a number like 1e999`);

  const payload = encodeText(compactJson(written));
  return createOutcome('succeeded', { ...fields, payload }, compressedBytes(payload));
}

function isStorable(value: unknown, levels: number): boolean {
  if (typeof value === 'number') return Number.isFinite(value);
  if (typeof value !== 'object' || value === null) return true;
  return levels > 0 && Object.values(value).every((part) => isStorable(part, levels - 1));
}
