/** What an agent and the thread of its manager send to each other. */
import type { LogLevel } from '../shared/logger.js';
import type { ManagerOptions } from '../manager/options.js';
import type { AgentAccess } from './files.js';

export interface ManagerSetup {
  readonly flags: ManagerOptions;
  /** The admin token with which an empty directory joins a cluster. */
  readonly token: string | undefined;
  /** Serve the API on a Unix socket instead of a port. */
  readonly usesSocket: boolean;
  /** Whether records of the level `debug` are sent. */
  readonly logsDebug: boolean;
}

export interface ManagerInfo extends AgentAccess {
  readonly name: string;
  readonly directory: string;
  /** Whether the cluster has other managers, which may need this one's vote. */
  readonly hasPeers: boolean;
}

/** The only message in the other direction tells the thread to stop. */
export type ManagerMessage =
  | { readonly type: 'log'; readonly record: [LogLevel, string, Record<string, unknown>] }
  /** Sent again with each new token. */
  | { readonly type: 'ready'; readonly info: ManagerInfo }
  /** Cloning an error drops its `code`. */
  | { readonly type: 'failed'; readonly error: Error; readonly code: unknown };
