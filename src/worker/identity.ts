import { chmodSync, writeFileSync } from 'node:fs';
import { hostname } from 'node:os';
import { join } from 'node:path';
import { v4 } from 'uuid';
import { replaceFileSync } from '../../storage/files.ts';
import { type FolderLock, lockFolder } from '../../system/folder-lock.ts';
import { createOwnDirectory } from '../../system/root-directory.ts';
import { isId } from '../model/ids.ts';
import { type Random, uuidBytes } from '../shared/random.ts';
import { tryParseObject, tryReadFile } from '../shared/try-read.ts';
import {
  type ClusterSearch,
  getVolumesDirectory,
  openClusterDirectory,
} from './cluster-directory.ts';
import { KEYS_FILE, MANAGERS_FILE, toFolder } from './data-dir.ts';
import { findOwnInstance } from './own-instance.ts';

/**
 * Identifies a worker across restarts. A restarted worker has the same key, and so gets its node
 * back. A second copy of the worker on the same machine has a key of its own.
 */
export interface WorkerIdentity {
  /** A random UUID, made at the first start. */
  readonly key: string;
  /** Changes when the machine reboots. Missing if it is unknown, or if the key is not stored. */
  readonly bootId?: string | undefined;
  readonly nodeId: string;
  /** The file with the worker's certificate, or null if the certificate is not stored. */
  readonly keysFile: string | null;
  /** The file that lists the images that the worker has pulled. Missing if no list is stored. */
  readonly imagesFile?: string;
  /**
   * The file that says whether the worker may have left instances running. Missing if the identity
   * is not stored.
   */
  readonly instancesFile?: string;
  /** The file with the managers that the worker has discovered. Missing if they are not stored. */
  readonly managersFile?: string;
  /** The directory for logs of tasks, or null if they are not stored. */
  readonly logsDir: string | null;
  /**
   * The default directory for volumes, or null. Programs of other users must be able to reach it.
   */
  readonly volumesDir: string | null;
  /** The last process of this worker that has called `noteShutdown`, if any. */
  readonly stoppedIncarnation?: string | undefined;
  /** Stores that this process was told to end. Never throws. Missing if nothing is stored. */
  noteShutdown?(incarnation: string): void;
  /** Switches to another node id after a name conflict. */
  rename(nodeId: string): void;
  release(): Promise<void>;
}

/** More copies of one worker on one machine must be a mistake. */
const MAX_COPIES = 1000;
const FILE = 'worker.json';
const IMAGES = 'images.json';
const INSTANCES = 'has-instances';
const LOGS = 'logs';
/** This is written without a sync, so it is kept out of FILE, which a power cut must not damage. */
const STOPPED = 'stopped';

/** An identity that is not stored. */
export function createIdentity(nodeId: string, random: Random): WorkerIdentity {
  return {
    key: generateKey(random),
    nodeId,
    keysFile: null,
    logsDir: null,
    volumesDir: null,
    rename(to) {
      (this as { nodeId: string }).nodeId = to;
    },
    release: async () => {},
  };
}

const generateKey = (random: Random): string => v4({ random: uuidBytes(random) });

/** Only Linux has a boot id. See random(4). */
const readBootId = (): string | undefined =>
  tryReadFile('/proc/sys/kernel/random/boot_id')?.match(/^[0-9a-f]{8}/)?.[0];

export function getDefaultNodeId(): string {
  // A worker can itself run as an instance of a service, and then takes its name from that.
  const name = findOwnInstance()?.nodeId ?? hostname();
  // An id begins with a letter or digit. Drop anything before that, and all unusual characters.
  const validName = name.replace(/^[^a-z0-9]+|[^\w.-]/gi, '').slice(0, 100);
  return validName || 'worker';
}

/**
 * Opens the identity that is stored under `dataDir` for a worker of this name and this cluster.
 * The first copy on a machine serves the node `name`, the second `name-2`, and so on. Each holds a
 * lock until its process ends. Resolves with null if the search was aborted. Rejects if the
 * directory cannot be used.
 */
export async function openIdentity(
  search: ClusterSearch,
  random: Random,
): Promise<WorkerIdentity | null> {
  const { name, logger } = search;
  const parent = await openClusterDirectory(search);
  if (parent === null) return null;

  for (let copy = 1; copy <= MAX_COPIES; copy += 1) {
    const nodeId = copy === 1 ? name : `${name}-${copy}`;
    const directory = join(parent, toFolder(nodeId));
    createOwnDirectory(directory, 0o700);
    // Restrict only this directory: its parents may hold the data of a manager run by another user.
    chmodSync(directory, 0o700);

    const lock = await lockFolder(join(directory, 'lock'));
    if (lock !== null) {
      if (copy > 1)
        logger.log(
          'warn',
          `another worker named ${name} runs on this machine: this one serves the node ${nodeId}`,
          { nodeId },
        );
      // A worker that runs as an instance of a service has no default directory for volumes.
      const volumesDir = findOwnInstance() ? null : getVolumesDirectory(parent, name, nodeId);
      return new StoredIdentity(directory, lock, nodeId, random, volumesDir);
    }
  }
  throw new Error(`${MAX_COPIES} workers named ${name} run on this machine already`);
}

interface IdentityFile {
  readonly key: string;
  readonly nodeId: string;
}

/** An identity that is stored in a directory. `lock` is null if the caller holds the lock. */
export class StoredIdentity implements WorkerIdentity {
  readonly key: string;
  readonly bootId = readBootId();
  nodeId: string;
  readonly keysFile: string;
  readonly imagesFile: string;
  readonly instancesFile: string;
  readonly managersFile: string;
  readonly logsDir: string;
  readonly volumesDir: string | null;
  readonly stoppedIncarnation: string | undefined;
  readonly #directory: string;
  readonly #lock: FolderLock | null;

  constructor(
    directory: string,
    lock: FolderLock | null,
    nodeId: string,
    random: Random,
    volumesDir: string | null = null,
  ) {
    this.volumesDir = volumesDir;
    this.#directory = directory;
    this.keysFile = join(directory, KEYS_FILE);
    this.imagesFile = join(directory, IMAGES);
    this.instancesFile = join(directory, INSTANCES);
    this.managersFile = join(directory, MANAGERS_FILE);
    this.logsDir = join(directory, LOGS);
    this.#lock = lock;
    const stopped = tryReadFile(join(directory, STOPPED)) ?? '';
    this.stoppedIncarnation = isId(stopped) ? stopped : undefined;

    const stored = read(join(directory, FILE));
    this.key = stored?.key ?? generateKey(random);
    this.nodeId = stored?.nodeId ?? nodeId;
    if (stored === null) this.#write();
  }

  noteShutdown(incarnation: string): void {
    try {
      writeFileSync(join(this.#directory, STOPPED), incarnation);
    } catch {
      // A full disk must not keep the application from shutting down.
    }
  }

  rename(nodeId: string): void {
    this.nodeId = nodeId;
    this.#write();
  }

  async release(): Promise<void> {
    await this.#lock?.release();
  }

  #write(): void {
    const identity: IdentityFile = { key: this.key, nodeId: this.nodeId };
    replaceFileSync(join(this.#directory, FILE), `${JSON.stringify(identity)}\n`);
  }
}

/** The node of the identity in this directory, or null if there is none. */
export const readNodeId = (directory: string): string | null =>
  read(join(directory, FILE))?.nodeId ?? null;

/** Returns null if there is no valid identity. */
function read(path: string): IdentityFile | null {
  const { key, nodeId } = tryParseObject<IdentityFile>(tryReadFile(path)) ?? {};
  const isUuid = typeof key === 'string' && /^[0-9a-f-]{36}$/.test(key);
  return isUuid && typeof nodeId === 'string' ? { key, nodeId } : null;
}
