import { once } from 'node:events';
import {
  closeSync,
  constants,
  lstatSync,
  mkdirSync,
  openSync,
  readdirSync,
  renameSync,
  rmSync,
} from 'node:fs';
import { connect, createServer, type Socket } from 'node:net';
import { basename, dirname, join } from 'node:path';
import { connectToSocket, openShortPath, removeSocket } from './local-socket.ts';
import { listenOnPipe } from './named-pipe.ts';
import { createRandomName, hasCode, isWindows } from './platform.ts';
import { createOwnDirectory } from './root-directory.ts';

/**
 * libuv's flag UV_FS_O_EXLOCK on Windows, which prevents any other handle from having the file
 * open. Node.js passes the flag on to libuv.
 */
const O_EXLOCK = 0x1000_0000;
const PIPE = 'pipe';

/** Exclusive use of a folder until `release` or the end of the process. */
export interface FolderLock {
  release(): Promise<void>;
}

/**
 * Locks a folder without a native addon. A folder counts as locked while it contains a listening
 * socket, which the kernel closes when the socket's process ends. To take the lock, a process
 * removes the dead sockets, creates another folder with its own socket, and renames that folder to
 * `path`. The rename is atomic, and fails unless `path` is empty.
 *
 * Resolves to null if the folder is already locked, even by this process. Rejects if the folder
 * cannot be used. `accept` receives every connection to the socket, including the connections that
 * other processes make to test the lock.
 */
export async function lockFolder(
  path: string,
  accept = (socket: Socket): void => void socket.destroy(),
): Promise<FolderLock | null> {
  // Other users may traverse the parent directories, as programs must in order to reach a volume,
  // but they may not list those directories.
  createOwnDirectory(dirname(path), 0o711);
  createOwnDirectory(path, 0o711);
  // If `path` were a link, the files in its target would be mistaken for dead sockets and deleted.
  if (lstatSync(path).isSymbolicLink()) throw new Error(`${path} is a link: remove it`);
  if (isWindows) return lockOnWindows(path, accept);

  const name = createRandomName(6);
  // The path of a socket is limited to about 100 bytes, so the folder is reached by a short alias.
  const parent = openShortPath(dirname(path));
  const lock = join(parent.path, basename(path));
  const own = `${lock}.${name}`;
  const server = createServer((socket) => accept(socket.on('error', () => {}))).unref();
  const release = async (): Promise<void> => {
    server.close();
    removeSocket(join(path, name));
  };

  try {
    for (const entry of readdirSync(lock)) {
      if (await isListening(join(lock, entry))) return null;
      removeSocket(join(lock, entry));
    }

    mkdirSync(own, { mode: 0o700 });
    // Without `exclusive`, the primary process of node:cluster would own the socket.
    await once(server.listen({ path: join(own, name), exclusive: true }), 'listening');
    renameSync(own, lock);
    return { release };
  } catch (error) {
    await release();
    rmSync(own, { recursive: true, force: true });
    // Another process has renamed its folder first.
    if (hasCode(error, 'ENOTEMPTY', 'EEXIST')) return null;
    throw error;
  } finally {
    parent.close();
  }
}

/** Windows cannot put a socket in a folder, so the lock is a file that is opened exclusively. */
async function lockOnWindows(
  path: string,
  accept: (socket: Socket) => void,
): Promise<FolderLock | null> {
  let file: number;
  try {
    file = openSync(join(path, 'held'), constants.O_RDWR | constants.O_CREAT | O_EXLOCK);
  } catch (error) {
    if (hasCode(error, 'EBUSY')) return null;
    throw error;
  }

  const server = await listenOnPipe(join(path, PIPE), accept).catch((error: unknown) => {
    closeSync(file);
    throw error;
  });
  server.unref();

  return {
    async release() {
      if (!server.listening) return;
      server.close();
      closeSync(file);
    },
  };
}

/**
 * Returns whether a process has this file open exclusively, which is how LevelDB takes its lock on
 * Windows. On other systems the result is always false.
 */
export function isOpenExclusively(path: string): boolean {
  try {
    if (isWindows) closeSync(openSync(path, 'r'));
    return false;
  } catch (error) {
    return hasCode(error, 'EBUSY');
  }
}

/** Connects to the holder of a lock. Resolves to null if there is none, or it cannot be reached. */
export async function connectToHolder(path: string): Promise<Socket | null> {
  try {
    const name = isWindows ? PIPE : readdirSync(path)[0];
    return name === undefined ? null : await connectToSocket(join(path, name));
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
    // Only these errors prove that nobody listens. In doubt, the lock counts as held.
    return !hasCode(error, 'ECONNREFUSED', 'ENOENT', 'ENOTSOCK');
  } finally {
    socket.destroy();
  }
}
