/* What a worker's main thread (client.ts) and its connection thread send to each other. */

import type { ClusterRef } from '../../protocol/cluster-timeline.ts';
import type { Problem } from '../../protocol/errors.ts';
import type { ManagerRequest, WorkerResponse } from '../../protocol/worker-messages.ts';
import type { HeartbeatConfig, LeaseTerms, ReportedItem } from './port.ts';

/** A message from the worker's main thread to its connections. */
export type ConnectionCommand =
  /**
   * `cluster` is the cluster that the worker has registered with, or null if it has not changed.
   */
  | {
      readonly type: 'addManagers';
      readonly addresses: readonly string[];
      readonly cluster: ClusterRef | null;
    }
  /** `timeoutMs` applies to the first response. With `stream`, more responses follow. */
  | {
      readonly type: 'send';
      readonly address: string;
      readonly id: number;
      readonly text: string;
      readonly timeoutMs: number;
      readonly stream: boolean;
    }
  /** The response of this call, or the rest of this stream, is not needed any more. */
  | { readonly type: 'cancel'; readonly address: string; readonly id: number }
  /** This manager could not serve the worker, so it must be asked again who leads. */
  | { readonly type: 'failed'; readonly address: string; readonly status: string }
  /** Starts or changes the heartbeats. null stops them. */
  | { readonly type: 'heartbeat'; readonly config: HeartbeatConfig | null }
  /** `memory` is the shared memory of a SharedLease. */
  | { readonly type: 'holdLease'; readonly terms: LeaseTerms; readonly memory: BigInt64Array }
  /** `memory` is the shared memory of the worker's PrefetchClaims. */
  | { readonly type: 'guardPrefetched'; readonly memory: BigInt64Array }
  /** Outcomes to report if the main thread does not do so soon. */
  | { readonly type: 'keepOutcomes'; readonly items: readonly ReportedItem[] }
  /** Responds to a request from this manager. */
  | { readonly type: 'response'; readonly address: string; readonly response: WorkerResponse }
  | { readonly type: 'close' };

/** A message from the connections to the worker's main thread. */
export type ConnectionEvent =
  /** The manager with which the worker can register now, or null. */
  | { readonly type: 'target'; readonly address: string | null }
  /** The unparsed response of a manager to the call with this id. */
  | { readonly type: 'text'; readonly id: number; readonly text: string }
  /** No more responses will come. If `sent` is false, the request never reached the manager. */
  | {
      readonly type: 'broken';
      readonly id: number;
      readonly sent: boolean;
      readonly reason: string;
    }
  | { readonly type: 'leaseAcquired'; readonly epoch: number }
  /** Managers have joined, left or moved since the registration. */
  | { readonly type: 'managers'; readonly addresses: readonly string[] }
  /** A text for the worker's log. */
  | { readonly type: 'warning'; readonly text: string }
  /** A request of a manager. */
  | { readonly type: 'request'; readonly address: string; readonly request: ManagerRequest }
  /**
   * The last status of each manager, and the error if the managers have rejected this worker for
   * good.
   */
  | { readonly type: 'summary'; readonly text: string; readonly permanentError: Problem | null };
