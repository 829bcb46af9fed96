/*
 * Lets a repeated call of the API take effect only once. Suppose that a client retries a task, and
 * the response is lost. The task runs and fails again, and only then does the client repeat its
 * request. Nothing about the task shows that this request is not a new retry.
 *
 * All tries of a call have the same id (protocol/late-write-headers.ts). The leader puts that id
 * into the command, and `apply` records each such command that it accepts. If the id comes again,
 * even under another leader, the command succeeds without changing anything.
 */

import type { Revision, TaskId } from './ids.ts';
import type { ClusterTime } from './time.ts';

/** What a file has done to one of its parts. The fields that differ are too large to be kept. */
export interface AppliedChange {
  readonly kind: 'service' | 'queue' | 'schedule' | 'volume' | 'registry';
  readonly id: string;
  readonly action: 'create' | 'update' | 'none' | 'remove' | 'keep';
  /** For a service that the file defines, the version that the file has left it with. */
  readonly version?: number;
}

/** Names the call behind a command, and has the facts that a repeat could no longer find out. */
export interface Call {
  /** Consists of the caller, the subject and the call's id, so that callers cannot collide. */
  readonly key: string;
  /** For a retry: the task whose failure had ended the retried task, or else that task itself. */
  readonly cause?: TaskId;
  /** For a file: what the file changes. */
  readonly changes?: readonly AppliedChange[];
}

/** A call that has taken effect. */
export interface RecordedCall extends Call {
  /** Numbers the recorded calls in the order in which they took effect. */
  readonly seq: number;
  readonly at: ClusterTime;
  readonly revision: Revision;
  /** How many tasks had finished when the call took effect. */
  readonly finishedSeq: number;
  /** For a file: the number of the deployment that carries out its changes. */
  readonly deployment?: number;
}
