/** A manager that opens no port has the address `http+unix://PATH`, with PATH percent-encoded. */
import { closeSync, existsSync, openSync, symlinkSync, unlinkSync } from 'node:fs';
import { connect, type Socket } from 'node:net';
import { basename, dirname, resolve } from 'node:path';
import { randomString, systemRandom } from '../shared/random.js';

const SCHEME = 'http+unix://';

export const toSocketAddress = (path: string): string => SCHEME + encodeURIComponent(path);

/** Returns null unless this is the address of a Unix socket. */
export const getSocketPath = (address: string): string | null =>
  address.startsWith(SCHEME) ? decodeURIComponent(address.slice(SCHEME.length)) : null;

/** Connects to a socket whose path may have any length. Errors are emitted by the socket. */
export function connectToSocket(path: string): Socket {
  let folder: ShortPath;
  try {
    folder = openShortPath(dirname(path));
  } catch {
    // The folder is missing or not ours, which this attempt reports too.
    return connect(path);
  }
  return connect(`${folder.path}/${basename(path)}`)
    .once('connect', folder.close)
    .once('close', folder.close);
}

export interface ShortPath {
  readonly path: string;
  /** Makes `path` invalid. Idempotent. */
  close(): void;
}

/** Another path to the folder, because the path of a socket has at most 103 bytes (unix(7)). */
export function openShortPath(folder: string): ShortPath {
  const descriptor = openSync(folder, 'r');
  const hasProc = existsSync(`/proc/self/fd/${descriptor}/.`);
  const path = hasProc
    ? `/proc/self/fd/${descriptor}`
    : `/tmp/quorate-${randomString(systemRandom, 12)}`;
  if (!hasProc) symlinkSync(resolve(folder), path);
  let isOpen = true;
  const close = (): void => {
    if (!isOpen) return;
    isOpen = false;
    closeSync(descriptor);
    if (!hasProc) unlinkSync(path);
  };
  return { path, close };
}
