import {
  type Configuration,
  DEFAULT_OPTIONS,
  decodeConfiguration,
  type Entry,
  type HardState,
  type Message,
  Raft,
  type RaftInit,
  type RaftOptions,
  type RoleName,
  type SnapshotMeta,
  type WriteRequest,
} from '../../../raft/index.ts';
import { CheckedRaft, type Core } from './core.ts';

/**
 * One server of a model: the production core, its disk and its state machine, as an immutable value
 * that many worlds share.
 */

/**
 * The election timeout is much longer than a model's few heartbeats (see canonical.ts on ages), so
 * a random timer rarely equals it exactly.
 */
export const OPTIONS: RaftOptions = { ...DEFAULT_OPTIONS, electionTicks: 512, heartbeatTicks: 64 };

/**
 * Encodes an entry's term and content as one number. Content 0 is a noop, 1 to 62 a command, 63 a
 * command without data, 64 and up a configuration.
 */
export const getKey = (entry: Entry): number => entry.term * 256 + getContentCode(entry);

function getContentCode({ kind, data }: Entry): number {
  if (kind === 'command') return data[0] as number;
  return kind === 'configuration' ? 64 + configurationNumber(data) : 0;
}

export const getTerm = (key: number): number => Math.floor(key / 256);
export const showKey = (key: number): string => {
  const what = key % 256;
  if (what >= 64)
    return `${getTerm(key)}.${showConfiguration(CONFIGURATIONS[what - 64] as Configuration)}`;
  return `${getTerm(key)}.${what === 0 ? 'noop' : String.fromCharCode(96 + what)}`;
};

/** Every configuration seen in an entry, so that a key can refer to it. */
const CONFIGURATIONS: Configuration[] = [];
const configurationNumbers = new Map<string, number>();
function configurationNumber(data: Uint8Array): number {
  const name = data.join(' ');
  const known = configurationNumbers.get(name);
  if (known !== undefined) return known;
  const number = CONFIGURATIONS.length;
  if (number >= 192) throw new Error('model: too many configurations to name them in a key');
  CONFIGURATIONS.push(decodeConfiguration(data));
  configurationNumbers.set(name, number);
  return number;
}

/** Returns null if the key is not a configuration entry. */
export const getConfiguration = (key: number): Configuration | null =>
  key % 256 < 64 ? null : (CONFIGURATIONS[(key % 256) - 64] as Configuration);

/** The newest configuration in a log; `bootstrap` where it holds none. */
export function newestConfiguration(
  keys: readonly number[],
  bootstrap: Configuration,
): Configuration {
  for (let at = keys.length - 1; at >= 0; at -= 1) {
    const found = getConfiguration(keys[at] as number);
    if (found !== null) return found;
  }
  return bootstrap;
}

export const showConfiguration = ({ voters, outgoing, learners }: Configuration): string => {
  const others = learners.length === 0 ? '' : ` learns ${learners.join('')}`;
  return `{${outgoing === null ? '' : `${outgoing.join('')}>`}${voters.join('')}${others}}`;
};

/**
 * Creates the core and writes to the disk. The correct shell is below, and bugs.ts has faulty ones.
 */
export interface Shell {
  readonly name: string;
  make(init: RaftInit, options: RaftOptions): Core;
  write(disk: Disk, order: PendingWrite, server: number): Disk;
}

export interface Disk {
  readonly hardState: HardState;
  readonly base: SnapshotMeta;
  /**
   * The keys of entries 1 .. last. Those up to base.index are in the snapshot, the rest in the log.
   */
  readonly keys: readonly number[];
  /** The log: base.index + 1 .. last. */
  readonly entries: readonly Entry[];
}

/** `state` is the state machine of the snapshot that this order installs. */
export interface PendingWrite {
  readonly order: WriteRequest;
  readonly state: readonly number[] | null;
}

export interface Server {
  readonly number: number;
  readonly id: number;
  readonly core: Core;
  readonly disk: Disk;
  /** Write orders issued by the core but not yet durable, oldest first. */
  readonly orders: readonly PendingWrite[];
  /** The log as the core sees it, which the disk will hold once all orders complete. */
  readonly log: readonly number[];
  /** The keys of the applied entries. */
  readonly machine: readonly number[];
  readonly restarts: number;
  /** An election timeout has passed since it last received a message. */
  readonly lapsed: boolean;
  readonly term: number;
  readonly vote: number;
  readonly role: RoleName;
  readonly leads: boolean;
  readonly follows: number;
  readonly commit: number;
}

/**
 * An item in transit. Kind `state` is a snapshot stream, and kind `sent` reports the stream's
 * outcome to its sender.
 */
export interface Packet {
  readonly number: number;
  readonly kind: 'message' | 'state' | 'sent';
  readonly message: Message;
  readonly state: readonly number[] | null;
  readonly ok: boolean;
}

export interface Grant {
  readonly context: number;
  readonly granted: boolean;
  readonly index: number;
}

export const correctShell: Shell = {
  name: 'honest',
  make: (init, options) => new CheckedRaft(new Raft(init, options)),
  write: applyWrite,
};

/** Applies one order atomically: hard state, snapshot, truncation, entries. */
export function applyWrite(disk: Disk, { order, state }: PendingWrite): Disk {
  const hardState = order.hardState ?? disk.hardState;
  let { base, keys, entries } = disk;
  if (order.snapshot !== null) {
    const { index } = order.snapshot;
    if (state === null || state.length !== index)
      throw new Error('model: a snapshot was installed without being staged');
    const agrees =
      keys.length >= index && getTerm(keys[index - 1] as number) === order.snapshot.term;
    entries = agrees ? entries.filter((entry) => entry.index > index) : [];
    keys = agrees ? keys : state;
    base = order.snapshot;
  }

  if (order.truncateFrom !== null) {
    keys = keys.slice(0, order.truncateFrom - 1);
    entries = entries.slice(0, Math.max(0, order.truncateFrom - 1 - base.index));
  }

  if (order.entries.length > 0) {
    if ((order.entries[0] as Entry).index !== keys.length + 1)
      throw new Error(
        `model: entry ${(order.entries[0] as Entry).index} was written after entry ${keys.length}`,
      );
    keys = keys.concat(order.entries.map(getKey));
    entries = entries.concat(order.entries);
  }
  return { hardState, base, keys, entries };
}
