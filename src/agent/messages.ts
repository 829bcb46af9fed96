/** What an agent and the thread of its manager send to each other. */

import type { MessagePort } from 'node:worker_threads';
import { StorageError } from '../../storage/storage.ts';
import type { ManagerOptions } from '../manager/options.ts';
import type { LogLevel } from '../shared/logger.ts';
import type { TrustedCas } from '../shared/trusted-cas.ts';
import type { ThreadData } from '../worker/connection/thread.ts';
import type { VolumeShare } from '../worker/volumes/volume-locks.ts';
import type { AgentAccess } from './files.ts';

export interface ManagerSetup {
  readonly flags: ManagerOptions;
  /** The admin token with which an empty directory joins a cluster. */
  readonly token: string | undefined;
  /** Serve the API on a Unix socket instead of a port. */
  readonly usesSocket: boolean;
  /** Whether records of the level `debug` are sent. */
  readonly logsDebug: boolean;
}

/** The thread's ends of the channels for an embedded agent's client and worker. */
export interface EmbeddedPorts {
  readonly calls: MessagePort;
  readonly connections: ThreadData;
}

export interface ThreadSetup extends ManagerSetup {
  /** Null for `quorate agent`, which neither joins another agent nor can be joined. */
  readonly embedded: EmbeddedPorts | null;
  /** The absolute directory for volumes, if the user has chosen one. */
  readonly volumes: string | undefined;
  /** For notifications, the store for backups, and joins through a proxy. */
  readonly cas: TrustedCas;
}

export interface ManagerInfo extends AgentAccess {
  readonly name: string;
  readonly directory: string;
  /** Whether the cluster has other managers, which may need this manager's vote. */
  readonly hasPeers: boolean;
  /** Whether the manager runs alone, and cannot get peers without a restart. */
  readonly isAlone: boolean;
}

/**
 * The error for an agent that tries to join with another name or address. If that agent later took
 * the manager over, the other agents could no longer reach the manager.
 */
export const differentAgent = ({ directory, name, address }: ManagerInfo): StorageError =>
  new StorageError(
    'storageLocked',
    `The data directory ${directory} is in use by the agent ${name} at ${address}. To join it, give the same name, listen and initialCluster. To change them, stop it first.`,
  );

/** Which process must keep which volume. The plan is announced until it has been carried out. */
export interface VolumePlan {
  /** The name of each volume, and the number of its node. */
  readonly keepers: readonly (readonly [string, number])[];
  /** The deleted volumes that no process has. */
  readonly deleted: VolumeShare['deleted'];
  /** Whether the process with the manager could open the directory. The others wait for that. */
  readonly isOpen: boolean;
}

/** What a VolumePlan asks of this process. */
export interface VolumesTurn {
  readonly share: VolumeShare;
  /** The directory for volumes, if the user has chosen one. */
  readonly volumes: string | undefined;
}

/** A message to the thread. */
export type AgentMessage = 'stop' | 'metrics';

/** A message from the thread. */
export type ManagerMessage =
  | { readonly type: 'log'; readonly record: [LogLevel, string, Record<string, unknown>] }
  /** Sent again with each new token, and after each takeover. */
  | { readonly type: 'ready'; readonly info: ManagerInfo; readonly nodeNumber: number }
  /** The thread holds the directory's lock, and starts the manager. */
  | { readonly type: 'locked' }
  | ({ readonly type: 'volumes' } & VolumesTurn)
  | { readonly type: 'metrics'; readonly text: string }
  /** Cloning an error drops its `code`. */
  | { readonly type: 'failed'; readonly error: Error; readonly code: unknown };
