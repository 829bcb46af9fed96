/*
 * Reads and writes a small file that holds a checksum and one JSON value. The functions are
 * synchronous, because their callers must not continue before the value is durable.
 */

import * as fs from 'node:fs';
import { dirname } from 'node:path';
import { crc32 } from 'node:zlib';
import { syncDirectorySync } from '../system/sync.ts';
import { replaceFileSync } from './files.ts';

const computeChecksum = (text: string): string => crc32(text).toString(16).padStart(8, '0');

/** Returns undefined if there is no file, and null if it is damaged. */
export function readChecksummed(path: string): unknown {
  let content: string;
  try {
    content = fs.readFileSync(path, 'utf8');
  } catch (error) {
    return (error as NodeJS.ErrnoException).code === 'ENOENT' ? undefined : null;
  }
  const [, checksum, text] = /^([0-9a-f]{8}) (.+)\n$/.exec(content) ?? [];
  return text === undefined || checksum !== computeChecksum(text) ? null : JSON.parse(text);
}

export function formatChecksummed(value: unknown): string {
  const text = JSON.stringify(value);
  return `${computeChecksum(text)} ${text}\n`;
}

/** Replaces the file atomically and durably. Throws the error of the file system. */
export function writeChecksummed(path: string, value: unknown, mode = 0o666): void {
  replaceFileSync(path, formatChecksummed(value), mode);
}

export function removeChecksummed(path: string): void {
  fs.rmSync(path, { force: true });
  syncDirectorySync(dirname(path));
}
