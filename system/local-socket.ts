/** A socket at a path of any length. Only users who can enter its folder can connect. */
import { once } from 'node:events';
import * as fs from 'node:fs';
import { connect, createServer, type Socket } from 'node:net';
import { basename, dirname, resolve } from 'node:path';
import { connectToPipe, listenOnPipe } from './named-pipe.ts';
import { createRandomName, hasCode, isWindows } from './platform.ts';

const BACKLOG = 1024;

interface ListenOptions {
  readonly path: string;
  readonly backlog: number;
  readonly exclusive: boolean;
}

export interface LocalListener {
  /**
   * Lets another server take over the socket's path and accept all further connections. No
   * connection is refused during the switch. This is null on Windows, where this listener must
   * check the secret of each connection.
   */
  readonly handOver: ((listen: (at: ListenOptions) => Promise<unknown>) => Promise<void>) | null;
  close(): void;
}

/** Listens at a path that no other process uses. `accept` receives sockets that are not flowing. */
export async function listenOnSocket(
  path: string,
  accept: (socket: Socket) => void,
): Promise<LocalListener> {
  if (isWindows) {
    const pipe = await listenOnPipe(path, accept);
    return { handOver: null, close: () => void pipe.close() };
  }

  const folder = openShortPath(dirname(path));
  const shortPath = `${folder.path}/${basename(path)}`;
  const server = createServer({ pauseOnConnect: true, allowHalfOpen: true }, accept);
  try {
    await once(server.listen(prepareSocket(shortPath)), 'listening');
  } catch (error) {
    folder.close();
    throw error;
  }

  return {
    async handOver(listen) {
      await listen(prepareSocket(`${shortPath}.new`));
      fs.renameSync(`${shortPath}.new`, shortPath);
    },
    close() {
      // This removes the socket by its short path.
      server.close();
      folder.close();
    },
  };
}

/**
 * Removes a socket, if it exists. This avoids `rmSync`, which would stat the socket first. If the
 * most recent stat was of a socket, Node.js 26.0 resolves modules without following links, and a
 * linked package then cannot find its dependencies.
 */
export function removeSocket(path: string): void {
  try {
    fs.unlinkSync(path);
  } catch (error) {
    if (!hasCode(error, 'ENOENT')) throw error;
  }
}

/** Removes the socket of a process that was killed, and returns the options to listen there. */
function prepareSocket(path: string): ListenOptions {
  removeSocket(path);
  return { path, backlog: BACKLOG, exclusive: true };
}

/**
 * Resolves with a connected socket, which needs no listener for errors. Rejects with the system's
 * error.
 */
export async function connectToSocket(path: string): Promise<Socket> {
  if (isWindows) return connectToPipe(path);
  const folder = openShortPath(dirname(path));
  try {
    const socket = connect(`${folder.path}/${basename(path)}`).on('error', () => {});
    await once(socket, 'connect');
    return socket;
  } finally {
    folder.close();
  }
}

/**
 * Returns a short path that leads to the folder, because the path of a socket is limited to 103
 * bytes (unix(7)). `close` makes the short path invalid, and is idempotent. Do not use this on
 * Windows.
 */
export function openShortPath(folder: string): { readonly path: string; close(): void } {
  const descriptor = fs.openSync(folder, 'r');
  const hasProc = fs.existsSync(`/proc/self/fd/${descriptor}/.`);
  const path = hasProc ? `/proc/self/fd/${descriptor}` : `/tmp/quorate-${createRandomName(8)}`;
  if (!hasProc) fs.symlinkSync(resolve(folder), path);

  let isOpen = true;
  const close = (): void => {
    if (!isOpen) return;
    isOpen = false;
    fs.closeSync(descriptor);
    if (!hasProc) fs.unlinkSync(path);
  };
  return { path, close };
}
