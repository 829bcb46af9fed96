import { once } from 'node:events';
import { lstatSync, mkdirSync, readdirSync, renameSync, rmSync } from 'node:fs';
import { connect, createServer, type Socket } from 'node:net';
import { basename, dirname, join } from 'node:path';
import { connectToSocket, openShortPath } from '../../client/unix-socket.js';
import { randomString, systemRandom } from '../../shared/random.js';
import { createOwnDirectory } from './root-directory.js';

/** Exclusive use of a folder until `release` or the end of the process. */
export interface FolderLock {
  release(): Promise<void>;
}

/**
 * Locks a folder without a native addon. It is locked while it contains a listening socket, which
 * the kernel closes with its process. A contender removes dead sockets, and renames a folder with
 * its own socket to `path`. That is atomic, and fails unless `path` is empty.
 *
 * Resolves to null if the folder is locked, also by this process. Rejects if it cannot be used.
 * `accept` receives the connections to the socket, also those with which contenders test it.
 */
export async function lockFolder(
  path: string,
  accept = (socket: Socket): void => void socket.destroy(),
): Promise<FolderLock | null> {
  // Other users may pass the parents, as programs do to reach a volume, but not list them.
  createOwnDirectory(dirname(path), 0o711);
  createOwnDirectory(path, 0o711);
  // The files behind a link would be taken for dead sockets, and deleted.
  if (lstatSync(path).isSymbolicLink()) throw new Error(`${path} is a link: remove it`);
  const name = randomString(systemRandom, 12);
  const parent = openShortPath(dirname(path));
  const lock = join(parent.path, basename(path));
  const own = `${lock}.${name}`;
  const server = createServer((socket) => accept(socket.on('error', () => {}))).unref();
  const release = async (): Promise<void> => {
    server.close();
    rmSync(join(path, name), { force: true });
  };
  try {
    for (const entry of readdirSync(lock)) {
      if (await isListening(join(lock, entry))) return null;
      rmSync(join(lock, entry), { force: true });
    }
    mkdirSync(own, { mode: 0o700 });
    // Without `exclusive`, the primary process of node:cluster would own the socket.
    await once(server.listen({ path: join(own, name), exclusive: true }), 'listening');
    renameSync(own, lock);
    return { release };
  } catch (error) {
    await release();
    rmSync(own, { recursive: true, force: true });
    if (hasCode(error, 'ENOTEMPTY', 'EEXIST')) return null;
    throw error;
  } finally {
    parent.close();
  }
}

/** Connects to the holder of a lock. Resolves to null if there is none, or it cannot be reached. */
export async function connectToHolder(path: string): Promise<Socket | null> {
  try {
    const [name] = readdirSync(path);
    if (name === undefined) return null;
    const socket = connectToSocket(join(path, name)).on('error', () => {});
    await once(socket, 'connect');
    return socket;
  } catch {
    return null;
  }
}

async function isListening(path: string): Promise<boolean> {
  const socket = connect(path);
  try {
    await once(socket, 'connect');
    return true;
  } catch (error) {
    return !hasCode(error, 'ECONNREFUSED', 'ENOENT', 'ENOTSOCK');
  } finally {
    socket.destroy();
  }
}

const hasCode = (error: unknown, ...codes: string[]): boolean =>
  codes.includes((error as NodeJS.ErrnoException).code ?? '');
