/*
 * A node is a machine on which a worker runs tasks. The node's record has what the worker has
 * declared (NODE_SPEC), and what the cluster has observed, such as how often tasks fail there.
 */

import type { Epoch, NodeId, Revision, Session, TaskId } from './ids.ts';
import type { NodeCrashes } from './nodes/crashes.ts';
import type { Values } from './options/option.ts';
import type { TASK_ROWS } from './options/task.ts';
import type { ClusterTime, WallTime } from './time.ts';

type Resources = Values<typeof TASK_ROWS>['resources'];

/** A node is `lost` if the leader has not heard from its worker for the length of a lease. */
export type NodeState = 'ready' | 'draining' | 'lost';

/** What a worker can run. */
export interface Capabilities {
  /** Whether the worker runs programs directly on its machine. */
  readonly programs: boolean;
  /** Whether the worker runs containers, and its engine is responding. Absent means false. */
  readonly containers?: boolean;
  /** This is false if the engine does not isolate the networks of different applications. */
  readonly firewall?: boolean;
  /** Names of handlers, sorted. */
  readonly handlers: string[];
  /** The maximum number of concurrent attempts, for each handler that has such a limit. */
  readonly concurrency?: { readonly [handler: string]: number };
  /** Workers with the same variant probably accept the same tasks. */
  readonly variant?: string;
  /**
   * PREFETCH_FEATURE, and the release mark of our own workers (worker-features.ts). Absent means
   * none.
   */
  readonly features?: readonly string[];
  /**
   * What tasks may use on this worker. If a list is missing, everything of that kind is allowed.
   */
  readonly allows?: {
    /** Static ports below 1024. */
    readonly ports?: readonly number[];
    /** Directories, networks and users, for containers. */
    readonly mounts?: readonly string[];
    readonly networks?: readonly string[];
    readonly users?: readonly string[];
    /** The highest value of each resource limit of containers. */
    readonly ulimits?: { readonly [name: string]: number };
    /** The worker's grants (options/engine.ts). If this list is missing, nothing is granted. */
    readonly grants?: readonly string[];
  };
}

/**
 * The data of a replaced volume. Nothing mounts it, and it stays on its node until a user deletes
 * it. `id` tells it from other copies of the same volume.
 */
export interface SetAsideCopy {
  readonly name: string;
  readonly id: string;
  /** The absolute path of its directory on the node. */
  readonly path: string;
  /** The space that it takes on the disk, or null until the worker has measured that. */
  readonly bytes: number | null;
  readonly setAsideAt: WallTime;
}

/** The field is undefined unless there is a copy, so that most records leave it out. */
type WithSetAsideCopies = { setAsideCopies?: readonly SetAsideCopy[] | undefined };

/**
 * The instance of a service in which the worker runs. It is undefined if the worker has named no
 * instance, and null if the worker could not prove its claim.
 */
type WithInstance = {
  instance?: { readonly taskId: TaskId; readonly epoch: Epoch } | null | undefined;
};

/** The environment variable with which the worker in an instance proves that it runs there. */
export const INSTANCE_PROOF_VARIABLE = 'QUORATE_INSTANCE_PROOF';

/** What a worker declares about its node when it registers. */
export const NODE_SPEC = {
  /** This is null if the worker declared no capabilities. The node then gets tasks of all kinds. */
  capabilities: null as Capabilities | null,
  labels: {} as { readonly [label: string]: string },
  capacity: { cpuMillis: 0, memoryMiB: 0, slots: 0 } as Resources,
  /** The ids of its devices, by kind: `{ gpu: ['0', '1'] }`. */
  devices: {} as { readonly [kind: string]: readonly string[] },
  /** Names of its secrets, sorted. */
  secrets: [] as readonly string[],
  /** All volumes on the node's disk, even outdated copies. null if the node cannot keep volumes. */
  volumes: null as
    | readonly { readonly name: string; readonly id: string; readonly generation?: number }[]
    | null,
  ...({ setAsideCopies: undefined } as WithSetAsideCopies),
  ...({ instance: undefined } as WithInstance),
  /** Whether the node enforces the memory and CPU time of programs. */
  limits: false,
  /** The address at which others can reach the node's instances, or null if none was declared. */
  address: null as string | null,
  /** The HOST:PORT at which the worker serves its metrics, or null. */
  metrics: null as string | null,
  /** The worker is shutting down, so its tasks are not to blame if it is killed. */
  stopping: false,
  /** Only with `stopping`: the containers keep running, and the next worker process adopts them. */
  restarting: false,
  /** The worker itself has asked not to be sent new tasks. Its running tasks continue. */
  paused: false,
};
export type NodeSpec = typeof NODE_SPEC;

/**
 * How often a node has recently failed one kind of work, compared with its peers, which are the
 * other nodes that run the same work (docs/decisions/tasks.md#attempts).
 */
export interface FailureRate {
  /** The kind of work, such as `handler resize`. */
  readonly work: string;
  /** Counts of attempts, in which older ones weigh less. 0 <= failures <= starts. */
  starts: number;
  failures: number;
  /** The epoch of the first attempt in the current series of failures. */
  firstEpoch: Epoch;
  lastFailedAt: ClusterTime;
  /** How long the last failed attempt took. */
  failedAfterMs: number;
  /**
   * The probability of the successes since the last failure, if the failure rate still holds. It is
   * 1 if there has been no success.
   */
  likelihood: number;
  /** The share of attempts that fail on the other nodes that complete this work. */
  peerShare: number;
  /** The average time between two starts on a busy peer. */
  peerIntervalMs: number;
  /** The number of successes on which `peerShare` and `peerIntervalMs` are based. */
  peerSuccesses: number;
  /** The time of the last success on a peer that is not an outlier itself, or 0. */
  peerSucceededAt: ClusterTime;
  /**
   * When such a peer last completed a task that had failed on this node, or that had begun before
   * these failures, and how long that task ran.
   */
  backlogProgress?: { readonly at: ClusterTime; readonly ranMs: number };
  /** How many such tasks the peers have completed since this node last started one. */
  passedOver: number;
  /**
   * Whether the node fails clearly more often than its peers. If it does not, all fields below are
   * 0 or false.
   */
  isOutlier: boolean;
  /** When a peer first completed an attempt that began after `firstEpoch`, or 0. */
  confirmedAt: ClusterTime;
  /** Whether the node kept failing after `confirmedAt`, so that an operator should look at it. */
  isDegraded: boolean;
  /** The start time of the attempt whose failure last caused the node to be slowed down, or 0. */
  slowedAt: ClusterTime;
  /** When the slowdown will end unless the peers make progress. 0 if the node is not slowed. */
  reviewAt: ClusterTime;
  /** When a slowed node may start its next task of this kind. Reset to 0 when that time comes. */
  pausedUntil: ClusterTime;
}

export interface Node extends NodeSpec {
  readonly id: NodeId;
  /** The queues to which the node's join token was limited, if any (scope.ts). */
  queues?: readonly string[] | undefined;
  state: NodeState;
  /** Set by an operator. Stays set if the node is lost and returns. */
  draining: boolean;
  /**
   * When the tasks of a draining node will be stopped. 0 if there is no deadline or it has passed.
   */
  drainDeadline: ClusterTime;
  failureRates: readonly FailureRate[];
  /**
   * For each kind of work that used to fail on this node, the time of its last success here, latest
   * first. An entry is kept even after the failure rate of that work has been dropped.
   */
  recoveries?: readonly { readonly work: string; readonly at: ClusterTime }[] | undefined;
  /** Undefined until the node's worker has crashed, so that most records leave it out. */
  crashes?: NodeCrashes | undefined;
  /** Identifies the worker process that has registered the node (see `parseWorkerId` in ids.ts). */
  incarnation: string;
  session: Session;
  readonly registeredAt: ClusterTime;
  updatedAt: ClusterTime;
  revision: Revision;
}

export const variantOf = (node: Node): string => node.capabilities?.variant ?? '';
