import type { Epoch, NodeId, Revision, Session, TaskId } from './ids.js';
import type { TaskKind } from './kind.js';
import { defaultsOf, having, type Values } from './options/option.js';
import { CONTAINER_ROWS, PROGRAM_ROWS } from './options/run.js';
import { TASK_ROWS, WORKER_ROWS } from './options/task.js';
import type { SerializedValue, StoredValue } from './payload.js';
import type { Preemption } from './preemption.js';
import type { PrefetchState } from './prefetch.js';
import type { HistoryHeader, Suspension } from './stored-history.js';
import type { ClusterTime } from './time.js';

export type Json =
  | null
  | boolean
  | number
  | string
  | readonly Json[]
  | { readonly [key: string]: Json };

/** The deepest nesting of a task's input or result. */
export const MAX_JSON_DEPTH = 64;

/** What a task runs: a program (without a shell), a container, or a worker's named function. */
export type Run =
  | ExecRun
  | ContainerRun
  | {
      readonly type: 'handler';
      readonly name: string;
      /** null if there is a `payload`. */
      readonly input: Json;
      readonly payload?: SerializedValue;
    };
/** A Run as the cluster stores it: without a handler's input, so that tasks can share it. */
export type JobRun = ExecRun | ContainerRun | { readonly type: 'handler'; readonly name: string };
/** A workflow runs nothing itself. */
export const WORKFLOW_RUN = { type: 'workflow' } as const;
export type WorkflowRun = typeof WORKFLOW_RUN;
export type StoredRun = JobRun | WorkflowRun;
/** The input of a program or container, and of a handler that was given none. */
export const NO_INPUT = 'null';
/** The name of the handler, or null for any other run. */
export const handlerOf = (run: { readonly type: string; readonly name?: string }): string | null =>
  run.name ?? null;

const { env: _env, cwd: _cwd, ...OPTIONAL_PROGRAM_ROWS } = PROGRAM_ROWS;
/** What the managers add to the run of a service, so that it is placed only where it can work. */
export interface ServiceRunMarks {
  /** One of its files has a mode or an owner, which older workers would ignore. */
  readonly hasFilePermissions?: true;
}

/** Defaults for programs, which stored runs omit. */
export const PROGRAM_OPTIONS = defaultsOf(OPTIONAL_PROGRAM_ROWS);
export type ProgramOptions = typeof PROGRAM_OPTIONS;
export type ExecRun = Partial<ProgramOptions> &
  ServiceRunMarks & {
    readonly type: 'exec';
    readonly argv: readonly string[];
    readonly env: { readonly [name: string]: string };
    readonly cwd: string | null;
  };

/** Defaults for containers, which stored runs omit. */
export const CONTAINER_OPTIONS = defaultsOf(CONTAINER_ROWS);
export type ContainerOptions = typeof CONTAINER_OPTIONS;
export type Mount = ContainerOptions['mounts'][number];
export type ContainerRun = Partial<ContainerOptions> &
  ServiceRunMarks & {
    readonly type: 'container';
    readonly image: string;
  };

/*
 * The fields of a task, an attempt and a node, with their defaults. Types, equality, the log,
 * records on disk and views follow from these tables; src/cluster/README.md says how to add a
 * field. Records omit values that equal the default, so a released default must never change.
 * PERF: new objects are copies of a table with other values. Adding a field to a copy, as in
 * `{ ...NEW_ATTEMPT, other }`, takes V8 three microseconds.
 */

/** The defaults of a task's options. Their rows are in options/task.ts. */
export const TASK_OPTIONS: Values<typeof TASK_ROWS> = defaultsOf(TASK_ROWS);
export type TaskSpecOptions = typeof TASK_OPTIONS;

/** cpu in millicores (1000 = one core), memory in MiB, slots in whole tasks. */
export type Resources = TaskSpecOptions['resources'];
export type Constraint = TaskSpecOptions['constraints'][number];
export type Unique = NonNullable<TaskSpecOptions['unique']>;
/** How many devices of each kind: `{ gpu: 2 }`. */
export type DeviceCounts = TaskSpecOptions['devices'];
export type TaskHeaders = TaskSpecOptions['headers'];
/** Shared by all tasks that have none, so that they can be compared by identity. */
export const { devices: NO_DEVICES, secrets: NO_SECRETS, headers: NO_HEADERS } = TASK_OPTIONS;
export const NO_VOLUMES = TASK_OPTIONS.volumes;

/** Options that the worker needs too, so they are part of each assignment. */
export const RUN_OPTIONS = defaultsOf(WORKER_ROWS);
export type RunOptions = typeof RUN_OPTIONS;

/** Options that decide which nodes can run a task. They are part of its scheduling class. */
export const PLACEMENT_OPTIONS = defaultsOf(having(TASK_ROWS, 'placement'));
export type PlacementOptions = typeof PLACEMENT_OPTIONS;

/** Options that are points in time; 0 means none. The API takes and shows them as dates. */
export const TIME_OPTIONS = defaultsOf(having(TASK_ROWS, 'time'));
export type TimeOption = keyof typeof TIME_OPTIONS;
export const TIME_OPTION_NAMES = Object.keys(TIME_OPTIONS) as readonly TimeOption[];
export const omitTimeOptions = <Options extends object>(options: Options) =>
  Object.fromEntries(Object.entries(options).filter(([name]) => !(name in TIME_OPTIONS))) as Omit<
    Options,
    TimeOption
  >;

/** How a dependency must end (docs/guides/workflows.md#dependencies). */
export const CONDITIONS = [
  'succeeded',
  'succeededOrSkipped',
  'failed',
  'ranAndFailed',
  'finished',
  'always',
] as const;
export type Condition = (typeof CONDITIONS)[number];
/** An id alone depends on success. With `results: false` the task does not get the result. */
export type Dependency =
  | string
  | { readonly id: string; readonly on: Condition; readonly results?: false };

/** The indexes from <= n <= to. At most `maxParallel` elements run at once, unless it is null. */
export interface ArrayRange {
  readonly from: number;
  readonly to: number;
  readonly maxParallel: number | null;
}

export type ParameterValues = { readonly [name: string]: string };
/** The values of each name. An array has one element for each combination. */
export type Matrix = { readonly [name: string]: readonly string[] };

/** A spec without its default options. An id that begins with `:` is relative to the workflow. */
export interface TaskTemplate extends Partial<TaskSpecOptions> {
  readonly id: TaskId;
  readonly kind?: TaskKind;
  readonly run: StoredRun;
  readonly input?: StoredValue;
  readonly links?: TaskLinks | null;
  /** Keeps a TaskSpec from being passed as a template, which would lose all its options. */
  readonly own?: never;
}

/** What a workflow consists of (workflow.ts): `array` and `template`, or else a graph. */
export interface WorkflowSpec {
  /** A hash of the request, by which a repeated submit is recognized. */
  readonly digest: string;
  /** Each queue and kind of run among its members, for permissions. */
  readonly uses: readonly {
    readonly queue: string;
    readonly run: { readonly type: string; readonly name?: string };
    readonly volumes?: readonly string[];
  }[];
  readonly array?: ArrayRange;
  readonly template?: TaskTemplate;
  /** One for each element: the input of a handler, or the text of a program's variable. */
  readonly inputs?: readonly StoredValue[];
  /** Like `parameters`, it is stored only here, and added to the assignments of the members. */
  readonly matrix?: Matrix;
  readonly parameters?: ParameterValues;
  /** The members in topological order. The submit replaces them by `names`. */
  readonly members?: readonly TaskTemplate[];
  readonly names?: readonly string[];
  /** The first failure of a member cancels the others. */
  readonly failFast?: true;
  /** A member can succeed after another has failed, so a retry may need its input again. */
  readonly rerunsSuccesses?: true;
}

/** The links that change while a task is unfinished. A retry resets them. */
export interface LinkState {
  /** The cluster's finishedSeq when the task was last retried on its own. */
  readonly retriedSeq?: number | undefined;
  /** It was retried after an allowed failure, so what has succeeded behind it does not run again. */
  readonly keepsFollowers?: true | undefined;
  /** It has the option `unique`, but neither holds the key nor waits to get it. */
  readonly lacksKey?: true | undefined;
  /** The holder of its unique key, whose end it will share. */
  readonly joined?: TaskId | undefined;
  /** It is an element that is not due, and takes no place of `maxParallel`. */
  readonly isDelayed?: true | undefined;
  /** The root cause, if it has ended because of another task. */
  readonly causedBy?: TaskId | undefined;
  /** Set if it has ended as its members or the holder of its key did: whether one of them ran. */
  readonly hasRunElsewhere?: boolean | undefined;
}

/** How a task is related to others. */
export interface TaskLinks extends LinkState {
  readonly dependsOn: readonly Dependency[];
  /** The workflow or array of which it is a member. */
  readonly parent?: TaskId;
  readonly isElement?: true;
  /** For the workflow of a handler's children: the task of that handler. */
  readonly owner?: TaskId;
  /** With `owner`: what the step keys of its members begin with. */
  readonly stepKey?: string;
  /** With `owner`: it was admitted although the state was full. */
  readonly isOverdraft?: true;
  /** Only a task of the kind `workflow` has it. */
  readonly workflow?: WorkflowSpec;
  /** Only in a submit or schedule: the queues in which its dependencies must be. */
  readonly scope?: readonly string[];
  /** The task was deleted with its input, and cannot run again. */
  readonly isDigest?: true;
}

/** The stored options of a task. The masks have a bit for each of DEFAULTABLE_OPTIONS (queue.ts). */
export const STORED_OPTIONS = {
  ...TASK_OPTIONS,
  kind: 'job' as TaskKind,
  /** The service of an instance or of a `beforeRollout` job; else null. */
  serviceId: null as string | null,
  /** The only node on which an instance may run; null for any node, and for other kinds. */
  pinnedNodeId: null as NodeId | null,
  /** Options that the caller set to their built-in default, which a queue must not replace; and EXPLICIT_LOST_ATTEMPTS. */
  explicitMask: 0,
  /** Options that the task got from its queue. */
  inheritedMask: 0,
  /** The schedule that has submitted it, or empty. Unlike its label, no caller can set this. */
  scheduleId: '',
  /** The application of its service or schedule, or empty. No submit can set this. */
  application: '',
  /** The queues of its submitter's token at that time, which limit its children; null for all. */
  submitterScope: null as readonly string[] | null,
  /** The `correctedMs` of the clock (dates.ts) when its dates were last converted to cluster times. */
  correctedMs: 0,
  /** null for a task that is in no workflow and has no dependencies. */
  links: null as TaskLinks | null,
};
export type StoredOptions = Readonly<typeof STORED_OPTIONS>;

const { group, runAt, startDeadline, deadline, delay, unique, labels, headers, links, ...shared } =
  STORED_OPTIONS;
/** The options that tend to differ from task to task. A task that sets none has this very object. */
export const OWN_OPTIONS = {
  group,
  runAt,
  startDeadline,
  deadline,
  delay,
  unique,
  labels,
  headers,
  links,
};
/** What a task has in place of a text that is only on disk: the size of that text in bytes. */
export type DroppedText = number;
export type OwnOptions = Readonly<Omit<typeof OWN_OPTIONS, 'labels' | 'headers'>> & {
  readonly labels: TaskSpecOptions['labels'] | DroppedText;
  readonly headers: TaskHeaders | DroppedText;
};
export function hasDates(own: OwnOptions): boolean {
  if (own !== OWN_OPTIONS) for (const name of TIME_OPTION_NAMES) if (own[name] !== 0) return true;
  return false;
}
/** All other options. Unfinished tasks in which they are equal share one object for them. */
export const SHARED_OPTIONS = { ...shared } as SharedOptions;
export type SharedOptions = Readonly<typeof shared> & KindOptions;

/** What each kind of task (kind.ts) has. A test of `kind` narrows the other fields. */
type KindOptions =
  | { readonly kind: 'job'; readonly serviceId: string | null; readonly pinnedNodeId: null }
  | { readonly kind: 'workflow'; readonly serviceId: null; readonly pinnedNodeId: null }
  | { readonly kind: 'instance' | 'rollout'; readonly serviceId: string };

/** A submit with all defaults filled in. Use `withOptions` (spec.ts) to get one with other options. */
export interface TaskSpec {
  readonly id: TaskId;
  readonly run: StoredRun;
  /** A handler's input. It is opaque to `apply`. */
  readonly input: StoredValue | DroppedText;
  readonly options: SharedOptions;
  readonly own: OwnOptions;
}

/** A spec that has its input, labels and headers, as one from a request or a record does. */
export interface FullSpec extends TaskSpec {
  readonly input: StoredValue;
  readonly own: Readonly<typeof OWN_OPTIONS>;
}

export const FINISHED_STATES = ['succeeded', 'failed', 'cancelled'] as const;
export const TASK_STATES = ['pending', 'assigned', 'running', ...FINISHED_STATES] as const;
export type TaskState = (typeof TASK_STATES)[number];
export type FinishedState = (typeof FINISHED_STATES)[number];
export const FINISHED: ReadonlySet<TaskState> = new Set(FINISHED_STATES);

export const ATTEMPT_OUTCOMES = [
  'succeeded',
  'failed',
  'timedOut',
  'cancelled',
  'released',
  'postponed',
  'suspended',
  'skipped',
  'rejected',
  'lost',
] as const;
/**
 * lost: its node was lost, removed or came back without it. released: its worker gave it up.
 * postponed: its handler asked for a later run. rejected: this node could not run it; another may.
 * skipped: its code found that there is nothing to do. suspended: its handler waits for something.
 */
export type AttemptOutcome = (typeof ATTEMPT_OUTCOMES)[number];

/** One call in the stack of an error. */
export interface StackFrame {
  /** Empty for an anonymous function. */
  readonly functionName: string;
  /** A path or URL. For built-in code, what the runtime calls it, such as `<anonymous>`. */
  readonly file: string;
  readonly line: number | null;
  readonly column: number | null;
  /** False for the runtime, for libraries and for Quorate. */
  readonly isUser: boolean;
}

/** An error as programs see it. */
export interface SerializedError {
  /** Its class, such as `TypeError`. Empty if something other than an error was thrown. */
  readonly name: string;
  readonly message: string;
  readonly code: string | number | null;
  /** The status of the HTTP or SMTP response that it stands for. */
  readonly status?: number;
  /** Its stack, innermost call first. */
  readonly frames?: readonly StackFrame[];
  /** For the error of a child: its class and fields as JSON, which its parent's worker reads. */
  readonly details?: string;
  /** The first errors of an AggregateError. */
  readonly members?: readonly Omit<SerializedError, 'members'>[];
}
const NO_ERRORS: readonly SerializedError[] = [];

/** The fields of a result, with the values that a report omits. */
export const NO_RESULT = {
  exitCode: null as number | null,
  signal: null as string | null,
  /** The last 64 KiB of stdout and stderr together, as UTF-8 with replacement. */
  output: '',
  outputTruncated: false,
  /** How many bytes were written before those of `output`, and were dropped. */
  outputOffset: 0,
  /** Byte lengths of the alternating stdout and stderr segments. Empty if all is stdout. */
  outputSegments: [] as readonly number[],
  /** The exact bytes of the output in base64, if they are not UTF-8. */
  outputBase64: null as string | null,
  /** What a handler returned, once `payload` is decoded; or the tally of a workflow. */
  value: null as Json,
  /** A readable message, without a stack. Always set if the task failed or was cancelled. */
  error: null as string | null,
  /** The error that a handler threw, followed by its chain of causes. */
  errors: NO_ERRORS,
  /** The task must not be retried, because it would fail again. */
  nonRetryable: false,
};
/**
 * What an attempt has left: its exit code or signal, the last 64 KiB of its output, and its value
 * or error.
 */
export type AttemptResult<Form = StoredValue> = Readonly<typeof NO_RESULT> & {
  /** The `value` as its worker serialized it. Missing if that is null. */
  readonly payload?: Form;
  /**
   * When the lines of `output` arrived, as pairs of numbers: the bytes and the milliseconds since
   * the pair before. Missing if there is no output, or if no times were recorded.
   */
  readonly outputTimes?: readonly number[];
};

/** The fields of an attempt that are points in time. */
export const ATTEMPT_TIMES = {
  assignedAt: 0 as ClusterTime,
  startedAt: null as ClusterTime | null,
  finishedAt: null as ClusterTime | null,
};

/** One attempt of a task. After a released, postponed or rejected one, the number repeats. */
export const NEW_ATTEMPT = {
  attempt: 1,
  epoch: 0 as Epoch,
  nodeId: '' as NodeId,
  ...ATTEMPT_TIMES,
  outcome: null as AttemptOutcome | null,
  reason: null as string | null,
  /** The `errors` of its result, if the reason is that result's `error`. */
  errors: NO_ERRORS,
};

export type Attempt = Readonly<typeof NEW_ATTEMPT>;

/** The output of an attempt that has ended while its task was in progress, and went on. */
export interface AttemptLog extends Pick<Attempt, 'attempt' | 'epoch' | 'nodeId'> {
  /** Counts the logs of the task, from 0. */
  readonly index: number;
  /** The end of the output, or null if only the node has any of it. */
  readonly tail: OutputTail | null;
}
export type OutputTail = Pick<
  AttemptResult,
  'output' | 'outputOffset' | 'outputSegments' | 'outputBase64' | 'outputTimes'
>;

export interface Progress {
  readonly fraction: number | null;
  readonly message: string | null;
  /** The JSON value that a handler has reported in place of a fraction. */
  readonly data?: unknown;
}
/** The longest `data` of a progress, as JSON. Each change of it is a write to the log. */
export const MAX_PROGRESS_BYTES = 16 << 10;

/** How an exclusive attempt will end once its lease has run out. */
export interface Revocation {
  readonly outcome: AttemptOutcome;
  readonly reason: string | null;
  readonly nonRetryable: boolean;
}

/** The changing fields of a task that are points in time. */
export const TASK_TIMES = {
  /** When the backoff of a pending task ends; 0 if it is in none. */
  backoffUntil: 0 as ClusterTime,
  /** It may have killed its worker, and runs alone until then (commands/quarantine.ts); or 0. */
  quarantinedUntil: 0 as ClusterTime,
  /** Since when its attempt has been running beyond its stop timeout, or 0. */
  stuckAt: 0 as ClusterTime,
  /** When the finished task was last retried on request, or 0. Attempts count from then. */
  retriedAt: 0 as ClusterTime,
  finishedAt: null as ClusterTime | null,
};

/** The fields of a task that change. Until the first change, every task has this very object. */
export const NEW_STATUS = {
  state: 'pending' as TaskState,
  /** The revision of the last change, or 0. Read it with `revisionOf`. */
  revision: 0 as Revision,
  /** The number of attempts so far, with the current one. Free ones (`isFree`) do not count. */
  attempt: 0,
  /** How many of those were lost, and did not count towards `maxAttempts`. */
  lostAttempts: 0,
  /** null unless its first attempt was prefetched, and still waits on its node or was lost there. */
  prefetch: null as PrefetchState | null,
  /** The epoch of the current or last attempt. */
  epoch: 0 as Epoch,
  nodeId: null as NodeId | null,
  cancelRequested: false,
  /** Why its handler runs on to undo its work, after a cancel or its deadline; or null. */
  undoReason: null as string | null,
  /** Its deadline passed during an attempt. It fails when that attempt has stopped. */
  deadlineMissed: false,
  /** Its attempt is being stopped: the drain deadline of its node has passed, or it is preempted. */
  evicted: false,
  preemption: null as Preemption | null,
  /** Set while its exclusive attempt has left its node, but may still run. */
  revocation: null as Revocation | null,
  /** The nodes that rejected it, with their variants if those may be the cause. */
  rejections: [] as readonly { readonly nodeId: string; readonly variant: string | null }[],
  /** The task with the same unique key that cancelled it. */
  replacedBy: null as TaskId | null,
  /** It has the queuedSeq of the task that it replaced. */
  inheritsSeq: false,
  /** Its place among the waiting tasks since it was postponed, or 0. Read it with `placeOf`. */
  postponedSeq: 0,
  /** Its place in its group from before a retry, or 0. Read it with `groupSeqOf`. */
  groupSeq: 0,
  /** Its place as begun work or as a child (scheduler/order/begun-work.ts), or 0. Read it with `placeOf`. */
  begunPlace: 0,
  /**
   * An attempt since its last manual retry has used steps, waits or children. For its workflow and
   * its unique key, the task then counts as running also between its attempts.
   */
  inProgress: false,
  /** How it finishes once its children have stopped, or null. It runs no more. */
  closing: null as { readonly state: FinishedState; readonly nodeId: NodeId | null } | null,
  /** With `unique.maxWait`: when the first of the tasks that it has replaced was submitted, or 0. */
  debouncedSince: 0 as ClusterTime,
  /** The submitted values of the options that an update, `unique.maxWait` or a restore has changed. */
  original: null as
    | (Pick<TaskSpecOptions, 'priority' | 'runAt' | 'delay'> & { readonly group?: string })
    | null,
  ...TASK_TIMES,
  /** Its index among finished tasks; 0 while it is unfinished. */
  finishedSeq: 0,
  /** The last 10 attempts. */
  attempts: [] as readonly Attempt[],
  progress: null as Progress | null,
  /** Only a finished task has them here. Until then they are records of their own. */
  logs: [] as readonly AttemptLog[],
  /** Its steps, waits, checkpoints and signals, or null if it has none. */
  history: null as HistoryHeader | null,
  /** How often it has started afresh after it had begun. Part of the keys of its steps. */
  generation: 0,
  /** Set from an attempt that suspends the task until the next one. */
  suspension: null as Suspension | null,
  /** The result of the attempt that finished or is closing the task, or the output of a stuck attempt. */
  result: null as AttemptResult | null,
};
export type TaskStatus = Readonly<typeof NEW_STATUS>;

/** When a task was submitted. The tasks of one command batch share the object. */
export interface Submission {
  readonly at: ClusterTime;
  readonly revision: Revision;
}

/** A task in the state. Only cluster/state/change-task.ts changes an unfinished one. */
export interface Task extends TaskSpec {
  readonly status: TaskStatus;
  readonly submitted: Submission;
  /** Its position in submission order, which breaks ties of priority, also on later attempts. */
  readonly queuedSeq: number;
}

/** A task that has its input, labels and headers. `readTexts` (cluster/state/texts.ts) returns one. */
export interface FullTask extends FullSpec, Omit<Task, keyof TaskSpec> {}

/** The revision of the last change of a task, which may be its submit. */
export const revisionOf = ({ status, submitted }: Task): Revision =>
  status.revision || submitted.revision;

/** A task's place among the waiting tasks of its priority. The lowest starts first. */
export const placeOf = ({ status, queuedSeq }: Pick<Task, 'status' | 'queuedSeq'>): number =>
  status.begunPlace || status.postponedSeq || queuedSeq;

/** The order of the tasks in an ordered group. */
export const groupSeqOf = ({ status, queuedSeq }: Pick<Task, 'status' | 'queuedSeq'>): number =>
  status.groupSeq || queuedSeq;

/** The place at which begun work starts out: before every task that has not begun. */
export const FIRST_PLACE = 0.5;

/** A unique key that stays taken after its task has finished. */
export interface RetainedKey {
  /** The key as `scopedKey` returns it, with the prefix of its queue and key space. */
  readonly key: string;
  readonly kind: TaskKind;
  readonly handler: string | null;
  readonly expiresAt: ClusterTime;
  readonly taskId: TaskId;
  readonly queuedSeq: number;
  readonly state: TaskState;
  readonly submittedRevision: Revision;
}

/** lost: the leader did not hear from the worker for a lease. */
export type NodeState = 'ready' | 'draining' | 'lost';

/** PERF: 16 tasks take about 5 KiB, which a single change has to write. */
export const TASKS_PER_UNFINISHED_PACK = 16;

/** What a worker can run. */
export interface Capabilities {
  /** Programs of the machine. */
  readonly programs: boolean;
  /** Containers, if its engine responds. Absent means false. */
  readonly containers?: boolean;
  /** false if its engine does not keep the networks of applications apart. */
  readonly firewall?: boolean;
  /** Names of handlers, sorted. */
  readonly handlers: string[];
  /** The most attempts at once, for the handlers that have a limit. */
  readonly concurrency?: { readonly [handler: string]: number };
  /** Workers with the same variant probably accept the same tasks. */
  readonly variant?: string;
  /** The names of its features (features.ts). Absent means none. */
  readonly features?: readonly string[];
  /** What tasks may use there. A missing list allows anything. */
  readonly allows?: {
    /** Static ports below 1024. */
    readonly ports?: readonly number[];
    /** Directories, networks and users, for containers. */
    readonly mounts?: readonly string[];
    readonly networks?: readonly string[];
    readonly users?: readonly string[];
    /** The highest value of each resource limit of containers. */
    readonly ulimits?: { readonly [name: string]: number };
    /** Its grants (options/engine.ts). Unlike the other lists, a missing one allows nothing. */
    readonly grants?: readonly string[];
  };
}

/** What a worker declares about its node when it registers. */
export const NODE_SPEC = {
  /** null if the worker did not declare it; then it gets tasks of all kinds. */
  capabilities: null as Capabilities | null,
  labels: {} as { readonly [label: string]: string },
  capacity: { cpuMillis: 0, memoryMiB: 0, slots: 0 } as Resources,
  /** The ids of its devices, by kind: `{ gpu: ['0', '1'] }`. */
  devices: {} as { readonly [kind: string]: readonly string[] },
  /** Names of its secrets, sorted. */
  secrets: [] as readonly string[],
  /** The volumes on its disk, whichever of them count; null if it cannot keep any. */
  volumes: null as
    | readonly { readonly name: string; readonly id: string; readonly generation?: number }[]
    | null,
  /** Whether the node enforces the memory and CPU time of programs. */
  limits: false,
  /** Where others reach its instances, or null if it has not said so. */
  address: null as string | null,
  /** HOST:PORT of its metrics, or null. */
  metrics: null as string | null,
  /** The worker is shutting down, so its tasks are not to blame if it is killed. */
  stopping: false,
  /** With `stopping`: its containers keep running, for the next worker process to adopt. */
  restarting: false,
  /** The worker's own process has asked for no new tasks. Those that run stay. */
  paused: false,
};
export type NodeSpec = typeof NODE_SPEC;

/** How often a node has lately failed one kind of work, and its peers (docs/decisions/attempts.md). */
export interface FailureRate {
  readonly work: string;
  /** Counts of attempts, in which older ones weigh less. 0 <= failures <= starts. */
  starts: number;
  failures: number;
  /** The first attempt of the current failures. */
  firstEpoch: Epoch;
  lastFailedAt: ClusterTime;
  /** How long the last failed attempt took. */
  failedAfterMs: number;
  /** How likely the successes since the last failure were at this rate; 1 if there are none. */
  likelihood: number;
  /** The share of attempts that fail on the other nodes that complete this work. */
  peerShare: number;
  /** The time between two starts on such a node while it is busy. */
  peerIntervalMs: number;
  /** The number of successes from which those two averages are taken. */
  peerSuccesses: number;
  /** The last success on a peer that is no outlier, or 0. */
  peerSucceededAt: ClusterTime;
  /**
   * The last such success with a task that had failed here, or had begun before these failures, and
   * how long it took. From cluster version 2 on.
   */
  backlogProgress?: { readonly at: ClusterTime; readonly ranMs: number };
  /** The successes of peers since this node last started such work. */
  passedOver: number;
  /** Whether it fails clearly more often than its peers. If not, the fields below are 0 or false. */
  isOutlier: boolean;
  /** When a peer first completed an attempt that began after `firstEpoch`, or 0. */
  confirmedAt: ClusterTime;
  /** Whether it went on failing after that, so that an operator should look at it. */
  isDegraded: boolean;
  /** The start of the attempt whose failure last slowed it, or 0. */
  slowedAt: ClusterTime;
  /** When the slowing ends unless the peers make progress. 0 while it is not slowed. */
  reviewAt: ClusterTime;
  /** When a slowed node may start its next such task. 0 once that time has come. */
  pausedUntil: ClusterTime;
}

export interface Node extends NodeSpec {
  readonly id: NodeId;
  /** The scope of its join token, if that has one (scope.ts). */
  queues?: readonly string[] | undefined;
  state: NodeState;
  /** Set by an operator. Stays set if the node is lost and returns. */
  draining: boolean;
  /** When the tasks of a draining node are stopped; 0 for never, and once that has happened. */
  drainDeadline: ClusterTime;
  failureRates: readonly FailureRate[];
  /** When work that had failed here last succeeded, latest first. It outlasts the work's rate. */
  recoveries?: readonly { readonly work: string; readonly at: ClusterTime }[] | undefined;
  incarnation: string;
  session: Session;
  readonly registeredAt: ClusterTime;
  updatedAt: ClusterTime;
  revision: Revision;
}

/** The error of a task that has lost a record to disk damage (cluster/salvage). */
export const RECORD_LOST = { name: 'SalvageError', code: 'recordLost' } as const;
