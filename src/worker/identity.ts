import { chmodSync, mkdirSync, readFileSync, renameSync, writeFileSync } from 'node:fs';
import { homedir } from 'node:os';
import { join } from 'node:path';
import { stringify } from 'uuid';
import { type FolderLock, lockFolder } from '../../storage/folder-lock.js';
import type { Logger } from '../logger.js';
import { type Random, uuidBytes } from '../random.js';

/**
 * Which worker this is. A worker that restarts has the same key, and gets its node back. A second
 * copy has another key, and serves another node.
 */
export interface Identity {
  /** A random UUID, made at the first start. */
  readonly key: string;
  readonly nodeId: string;
  /** The file of its certificate, or null if that is not stored. */
  readonly keysFile: string | null;
  /** The folder for logs of tasks, or null if they are not stored. */
  readonly logsFolder: string | null;
  /**
   * From now on this worker serves another node, because a worker of the same name has the first
   * one.
   */
  rename(nodeId: string): void;
  release(): Promise<void>;
}

/** More copies of one worker on one machine must be a mistake. */
const COPIES_MAX = 1000;
const FILE = 'worker.json';
const KEYS = 'keys.json';
const LOGS = 'logs';

/** An identity that is not stored. */
export function newIdentity(nodeId: string, random: Random): Identity {
  return {
    key: keyOf(random),
    nodeId,
    keysFile: null,
    logsFolder: null,
    rename(to) {
      (this as { nodeId: string }).nodeId = to;
    },
    release: async () => {},
  };
}

const keyOf = (random: Random): string => stringify(versioned(uuidBytes(random)));

/**
 * QUORATE_STATE, or /var/lib/quorate for root, or the state folder of the XDG base directory
 * specification for other users.
 */
export function defaultStateFolder(): string {
  const given = process.env['QUORATE_STATE'];
  if (given !== undefined && given !== '') return given;
  if (process.getuid?.() === 0) return '/var/lib/quorate';
  return join(process.env['XDG_STATE_HOME'] || join(homedir(), '.local', 'state'), 'quorate');
}

/**
 * Opens the identity that is stored under `folder` for a worker of this name and these managers.
 * The first copy on a machine serves the node `name`, the second `name-2`, and so on. Each holds a
 * lock until its process ends. Rejects if the folder cannot be used.
 */
export async function openIdentity(
  folder: string,
  name: string,
  managers: readonly string[],
  random: Random,
  logger: Logger,
): Promise<Identity> {
  const cluster = [...managers].sort()[0] as string;
  const places = join(folder, 'workers', new URL(cluster).host.replace(/[^A-Za-z0-9.-]/g, '_'));
  for (let copy = 1; copy <= COPIES_MAX; copy += 1) {
    const nodeId = copy === 1 ? name : `${name}-${copy}`;
    const place = join(places, nodeId.replaceAll(':', '_'));
    mkdirSync(place, { recursive: true });
    // Only this directory: its parents may also hold the data of a manager that runs as another
    // user.
    chmodSync(place, 0o700);
    const lock = await lockFolder(join(place, 'lock'));
    if (lock !== null) {
      if (copy > 1)
        logger.log(
          'warn',
          `another worker named ${name} runs on this machine: this one serves the node ${nodeId}`,
          { nodeId },
        );
      return new KeptIdentity(place, lock, nodeId, random);
    }
  }
  throw new Error(`${COPIES_MAX} workers named ${name} run on this machine already`);
}

interface Kept {
  readonly key: string;
  readonly nodeId: string;
}

class KeptIdentity implements Identity {
  readonly key: string;
  nodeId: string;
  readonly keysFile: string;
  readonly logsFolder: string;
  readonly #place: string;
  readonly #lock: FolderLock;

  constructor(place: string, lock: FolderLock, nodeId: string, random: Random) {
    this.#place = place;
    this.keysFile = join(place, KEYS);
    this.logsFolder = join(place, LOGS);
    this.#lock = lock;
    const kept = read(join(place, FILE));
    this.key = kept?.key ?? keyOf(random);
    this.nodeId = kept?.nodeId ?? nodeId;
    if (kept === null) this.#write();
  }

  rename(nodeId: string): void {
    this.nodeId = nodeId;
    this.#write();
  }

  release(): Promise<void> {
    return this.#lock.release();
  }

  /** Atomic, but not synced: after a power loss the file may be gone, and this is a new worker. */
  #write(): void {
    const path = join(this.#place, FILE);
    writeFileSync(
      `${path}.new`,
      `${JSON.stringify({ key: this.key, nodeId: this.nodeId } satisfies Kept)}\n`,
    );
    renameSync(`${path}.new`, path);
  }
}

/** Returns null if there is no valid identity. */
function read(path: string): Kept | null {
  try {
    const { key, nodeId } = JSON.parse(readFileSync(path, 'utf8')) as Partial<Kept>;
    return typeof key === 'string' && /^[0-9a-f-]{36}$/.test(key) && typeof nodeId === 'string'
      ? { key, nodeId }
      : null;
  } catch {
    return null;
  }
}

/** RFC 9562, version 4. */
function versioned(bytes: Uint8Array): Uint8Array {
  bytes[6] = ((bytes[6] as number) & 0x0f) | 0x40;
  bytes[8] = ((bytes[8] as number) & 0x3f) | 0x80;
  return bytes;
}
