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
import { connectToSocket, openShortPath, removeSocket } from './local-socket.js';
import { listenOnPipe } from './named-pipe.js';
import { createRandomName, hasCode, isWindows } from './platform.js';
import { createOwnDirectory } from './root-directory.js';

/** UV_FS_O_EXLOCK of libuv on Windows: no other handle may have the file open. Node.js passes it on. */
const O_EXLOCK = 0x1000_0000;
const PIPE = 'pipe';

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
  if (isWindows) return lockOnWindows(path, accept);
  const name = createRandomName(6);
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
    if (hasCode(error, 'ENOTEMPTY', 'EEXIST')) return null;
    throw error;
  } finally {
    parent.close();
  }
}

/** Windows has no socket in a folder, but it can open a file exclusively. */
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

/** Whether a process has this file open exclusively. That is how LevelDB locks, but only on Windows. */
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
    return !hasCode(error, 'ECONNREFUSED', 'ENOENT', 'ENOTSOCK');
  } finally {
    socket.destroy();
  }
}
