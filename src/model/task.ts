/*
 * What a task is. This file describes, in this order:
 *
 * 1. The *run*, which is what the task executes: a program, a container or a handler.
 * 2. The *spec*, which is everything that was submitted: the run, the input, the options, and the
 *    links to other tasks.
 * 3. The *attempts*, which are the times that the task was given to a node, and their results.
 * 4. The *status*, which is everything that changes. A `Task` is a spec with a status.
 *
 * Many fields are listed in *tables*, such as NEW_STATUS. A table is an object that has the default
 * of each field. The types, the comparisons, the encoding in the log and on disk, and the API's
 * views are all derived from the tables. Records leave out values that equal the default, so a
 * default must never change once it has been released. CONTRIBUTING.md explains how to add a field.
 *
 * PERF: create a new object by copying a table and replacing values. Avoid adding a field that the
 * table lacks, as in `{ ...NEW_ATTEMPT, other }`, because that takes V8 three microseconds.
 */

import type { Epoch, NodeId, Revision, TaskId } from './ids.ts';
import { defaultsOf, having, type Values } from './options/option.ts';
import { CONTAINER_ROWS, PROGRAM_ROWS } from './options/run.ts';
import { TASK_ROWS, WORKER_ROWS } from './options/task.ts';
import type { HistoryHeader, Suspension } from './steps/stored-history.ts';
import type { TaskKind } from './tasks/kind.ts';
import type { SerializedValue, StoredValue } from './tasks/payload.ts';
import type { Preemption } from './tasks/preemption.ts';
import type { PrefetchState } from './tasks/prefetch.ts';
import type { ClusterTime } from './time.ts';

export type Json =
  null | boolean | number | string | readonly Json[] | { readonly [key: string]: Json };

/** The deepest nesting of a task's input or result. */
export const MAX_JSON_DEPTH = 64;

/** What a task runs: a program (without a shell), a container, or a worker's named function. */
export type Run =
  | ExecRun
  | ContainerRun
  | {
      readonly type: 'handler';
      readonly name: string;
      /** This is null if the input is in `payload`. */
      readonly input: Json;
      readonly payload?: SerializedValue;
    };
/** A Run as the cluster stores it. A handler's input is left out, so tasks can share the object. */
export type JobRun = ExecRun | ContainerRun | { readonly type: 'handler'; readonly name: string };
/** A workflow runs nothing itself. */
export const WORKFLOW_RUN = { type: 'workflow' } as const;
export type WorkflowRun = typeof WORKFLOW_RUN;
export type StoredRun = JobRun | WorkflowRun;
/** The stored input of programs, of containers, and of handlers that were given no input. */
export const NO_INPUT = 'null';
/** The name of the handler, or null for any other run. */
export const handlerOf = (run: { readonly type: string; readonly name?: string }): string | null =>
  run.name ?? null;

// A stored run of a program always has `env` and `cwd`, so those two are not optional.
const { env: _env, cwd: _cwd, ...OPTIONAL_PROGRAM_ROWS } = PROGRAM_ROWS;
/** The default options of programs. A stored run leaves out the options that have these values. */
export const PROGRAM_OPTIONS = defaultsOf(OPTIONAL_PROGRAM_ROWS);
export type ProgramOptions = typeof PROGRAM_OPTIONS;
export type ExecRun = Partial<ProgramOptions> & {
  readonly type: 'exec';
  readonly argv: readonly string[];
  readonly env: { readonly [name: string]: string };
  readonly cwd: string | null;
};

/**
 * The default options of containers. A stored run leaves out the options that have these values.
 */
export const CONTAINER_OPTIONS = defaultsOf(CONTAINER_ROWS);
export type ContainerOptions = typeof CONTAINER_OPTIONS;
export type Mount = ContainerOptions['mounts'][number];
export type ContainerRun = Partial<ContainerOptions> & {
  readonly type: 'container';
  readonly image: string;
};

/** The defaults of a task's options. Their rows are in options/task.ts. */
export const TASK_OPTIONS: Values<typeof TASK_ROWS> = defaultsOf(TASK_ROWS);
export type TaskSpecOptions = typeof TASK_OPTIONS;

/** CPU is in millicores (1000 is one core), memory is in MiB, and slots are whole numbers. */
export type Resources = TaskSpecOptions['resources'];
export type Constraint = TaskSpecOptions['constraints'][number];
export type Unique = NonNullable<TaskSpecOptions['unique']>;
/** The number of devices of each kind, such as `{ gpu: 2 }`. */
export type DeviceCounts = TaskSpecOptions['devices'];
export type TaskHeaders = TaskSpecOptions['headers'];
/**
 * All tasks without such values share these empty objects, so a comparison by identity is enough.
 */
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

export function omitTimeOptions<Options extends object>(options: Options) {
  const kept = Object.entries(options).filter(([name]) => !(name in TIME_OPTIONS));
  return Object.fromEntries(kept) as Omit<Options, TimeOption>;
}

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
/**
 * A plain id means that the task with this id must succeed. With `results: false`, the dependent
 * task is not given the result.
 */
export type Dependency =
  string | { readonly id: string; readonly on: Condition; readonly results?: false };

/**
 * An array has one element for each index from `from` to `to`, inclusive. At most `maxParallel`
 * elements run at once, and null means that there is no limit.
 */
export interface ArrayRange {
  readonly from: number;
  readonly to: number;
  readonly maxParallel: number | null;
}

export type ParameterValues = { readonly [name: string]: string };
/** The possible values of each parameter. An array gets one element for each combination. */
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

/**
 * The contents of a workflow (workflow.ts). An array has `array` and `template`, and a graph of
 * tasks has `members` or `names`.
 */
export interface WorkflowSpec {
  /** A hash of the request, by which a repeated submit is recognized. */
  readonly digest: string;
  /**
   * The queues and kinds of run that the members use. Permissions are checked against this list.
   */
  readonly uses: readonly {
    readonly queue: string;
    readonly run: { readonly type: string; readonly name?: string };
    readonly volumes?: readonly string[];
  }[];
  readonly array?: ArrayRange;
  readonly template?: TaskTemplate;
  /** One value for each element: a handler's input, or the text of a program's variable. */
  readonly inputs?: readonly StoredValue[];
  /** The matrix and the parameters are stored only here. A member gets them when it is assigned. */
  readonly matrix?: Matrix;
  readonly parameters?: ParameterValues;
  /** The members in topological order. The submit turns them into tasks, and keeps only `names`. */
  readonly members?: readonly TaskTemplate[];
  readonly names?: readonly string[];
  /** Set if a member needs an archive (tasks/archive.ts). */
  readonly archiveSha256?: string;
  /** The first failure of a member cancels the others. */
  readonly failFast?: true;
  /**
   * Set if a member can succeed after another member has failed. A retry may then run the
   * successful member again, and will need its input.
   */
  readonly rerunsSuccesses?: true;
}

/** The links that change while a task is unfinished. A retry resets them. */
export interface LinkState {
  /** The cluster's `finishedSeq` when the task was last retried by itself, without its workflow. */
  readonly retriedSeq?: number | undefined;
  /** The task was retried after an allowed failure. Dependents that succeeded do not run again. */
  readonly keepsFollowers?: true | undefined;
  /** The task has the option `unique`, but it neither holds the key nor waits for the key. */
  readonly lacksKey?: true | undefined;
  /**
   * The task that holds this task's unique key. This task will end in the same way as that task.
   */
  readonly joined?: TaskId | undefined;
  /** The task is an array element that is not due yet, and does not count towards `maxParallel`. */
  readonly isDelayed?: true | undefined;
  /** If this task has ended because of another task, this is the task that was the root cause. */
  readonly causedBy?: TaskId | undefined;
  /**
   * Set if the task took its outcome from its members, or from the holder of its unique key. It is
   * true if any of those tasks has run.
   */
  readonly hasRunElsewhere?: boolean | undefined;
  /** The task was reopened after retention had removed one of its dependencies. */
  readonly skipsDependencies?: true | undefined;
  /** The program has run, and no dependency had a value for it (commands/tasks/lost-dependencies.ts). */
  readonly hadNoVariables?: true | undefined;
}

/** How a task is related to others. */
export interface TaskLinks extends LinkState {
  readonly dependsOn: readonly Dependency[];
  /** The workflow or array that this task belongs to. */
  readonly parent?: TaskId;
  readonly isElement?: true;
  /** If this workflow holds the children of a handler, this is the task that runs the handler. */
  readonly owner?: TaskId;
  /**
   * Only for a child: the tasks whose `runChildren` has led to it, ending with its parent. A delete
   * needs this list to reach the child after retention has removed the tasks and workflows between.
   */
  readonly ancestors?: readonly TaskId[];
  /** Only with `owner`: the prefix of the step keys of the members. */
  readonly stepKey?: string;
  /** Only with `owner`: the workflow was accepted although the cluster state was full. */
  readonly isOverdraft?: true;
  /** Set only for tasks of the kind `workflow`. */
  readonly workflow?: WorkflowSpec;
  /** The queues that the task's dependencies must be in. Set only in a submit or a schedule. */
  readonly scope?: readonly string[];
  /** The task has been deleted, and only a hash of its input remains, so it cannot run again. */
  readonly isDigest?: true;
}

/**
 * The stored options of a task. The masks have one bit for each of the DEFAULTABLE_OPTIONS in
 * queue.ts.
 */
export const STORED_OPTIONS = {
  ...TASK_OPTIONS,
  kind: 'job' as TaskKind,
  /** The service that an instance or a `beforeRollout` task belongs to. null for other tasks. */
  serviceId: null as string | null,
  /** The only node on which an instance may run; null for any node, and for other kinds. */
  pinnedNodeId: null as NodeId | null,
  /**
   * The options that the caller explicitly set to their built-in default, so that the queue's
   * defaults must not replace them. The mask also holds the bit EXPLICIT_LOST_ATTEMPTS.
   */
  explicitMask: 0,
  /** Options that the task got from its queue. */
  inheritedMask: 0,
  /** The schedule that submitted the task, or empty. Unlike a label, this cannot be forged. */
  scheduleId: '',
  /** The token that has started this run of a schedule by hand, or empty. It lends the run no rights. */
  startedBy: '',
  /** The application of the task's service or schedule, or empty. A submit cannot set this. */
  application: '',
  /**
   * The queues that the submitter's token could use at the time of the submit, or null for all
   * queues. The task's children are limited to the same queues.
   */
  submitterScope: null as readonly string[] | null,
  /** The clock's `correctedMs` (dates.ts) when the task's dates last became cluster times. */
  correctedMs: 0,
  /** null for a task that is in no workflow and has no dependencies. */
  links: null as TaskLinks | null,
};
export type StoredOptions = Readonly<typeof STORED_OPTIONS>;

// A task keeps its stored options in two objects: OWN_OPTIONS and SHARED_OPTIONS.
const { group, runAt, startDeadline, deadline, delay, unique, labels, headers, links, ...shared } =
  STORED_OPTIONS;
/**
 * The options that tend to differ from task to task. All tasks that set none of these options share
 * this object.
 */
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
/** When a text is dropped from memory and kept only on disk, the task holds its size in bytes. */
export type DroppedText = number;
export type OwnOptions = Readonly<Omit<typeof OWN_OPTIONS, 'labels' | 'headers'>> & {
  readonly labels: TaskSpecOptions['labels'] | DroppedText;
  readonly headers: TaskHeaders | DroppedText;
};

/** Whether the task has any option that is a point in time, such as `runAt`. */
export function hasDates(own: OwnOptions): boolean {
  if (own === OWN_OPTIONS) return false;
  for (const name of TIME_OPTION_NAMES) {
    if (own[name] !== 0) return true;
  }
  return false;
}

/** All other options. Unfinished tasks with equal values share one object, to save memory. */
export const SHARED_OPTIONS = { ...shared } as SharedOptions;
export type SharedOptions = Readonly<typeof shared> & KindOptions;

/** The fields that depend on the kind of task (kind.ts). Testing `kind` narrows their types. */
type KindOptions =
  | { readonly kind: 'job'; readonly serviceId: string | null; readonly pinnedNodeId: null }
  | { readonly kind: 'workflow'; readonly serviceId: null; readonly pinnedNodeId: null }
  | { readonly kind: 'backup'; readonly serviceId: null }
  | { readonly kind: 'instance' | 'rollout'; readonly serviceId: string };

/** A submitted task with all defaults filled in. To change options, use `withOptions` (spec.ts). */
export interface TaskSpec {
  readonly id: TaskId;
  readonly run: StoredRun;
  /** A handler's input. `apply` never looks inside it. */
  readonly input: StoredValue | DroppedText;
  readonly options: SharedOptions;
  readonly own: OwnOptions;
}

/**
 * A spec whose input, labels and headers are in memory, such as a spec from a request or record.
 */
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
 * How an attempt has ended. These outcomes need an explanation:
 *
 * - lost: The node was lost or removed, or it came back without the attempt.
 * - released: The worker gave the attempt back.
 * - postponed: The handler asked to be run later.
 * - rejected: This node could not run the task, but another node may be able to.
 * - skipped: The task's code found that there was nothing to do.
 * - suspended: The handler is waiting for something, such as a signal.
 */
export type AttemptOutcome = (typeof ATTEMPT_OUTCOMES)[number];

/** One call in the stack of an error. */
export interface StackFrame {
  /** Empty for an anonymous function. */
  readonly functionName: string;
  /** A path or URL. For built-in code, this is the runtime's name for it, such as `<anonymous>`. */
  readonly file: string;
  readonly line: number | null;
  readonly column: number | null;
  /** False for the runtime, for libraries and for Quorate. */
  readonly isUser: boolean;
}

/** An error in a structured form, which programs can inspect. */
export interface SerializedError {
  /** The error's class, such as `TypeError`. Empty if the thrown value was not an error. */
  readonly name: string;
  readonly message: string;
  readonly code: string | number | null;
  /** The status code, if the error represents an HTTP or SMTP response. */
  readonly status?: number;
  /** The stack trace, with the innermost call first. */
  readonly frames?: readonly StackFrame[];
  /** The class and fields of a child task's error as JSON, for the worker that runs the parent. */
  readonly details?: string;
  /** The first errors of an AggregateError. */
  readonly members?: readonly Omit<SerializedError, 'members'>[];
}
const NO_ERRORS: readonly SerializedError[] = [];

/**
 * The fields of a result and their defaults. A report leaves out the fields with default values.
 */
export const NO_RESULT = {
  exitCode: null as number | null,
  signal: null as string | null,
  /** The last 64 KiB of stdout and stderr together. Bytes that are not valid UTF-8 are replaced. */
  output: '',
  outputTruncated: false,
  /** How many earlier bytes were dropped from the beginning of `output`. */
  outputOffset: 0,
  /** Byte lengths of the alternating stdout and stderr segments. Empty if all is stdout. */
  outputSegments: [] as readonly number[],
  /** The exact bytes of the output in base64, if they are not UTF-8. */
  outputBase64: null as string | null,
  /** A secret was masked in stdout, so the output differs from what the program wrote. */
  stdoutMasked: false,
  /** The worker may have missed or repeated a part of the output. The log says where. */
  outputHasGap: false,
  /** The handler's return value once `payload` has been decoded, or the tally of a workflow. */
  value: null as Json,
  /** A readable message, without a stack. Always set if the task failed or was cancelled. */
  error: null as string | null,
  /** The error that a handler threw, followed by its chain of causes. */
  errors: NO_ERRORS,
  /** The task must not be retried, because it would fail again. */
  nonRetryable: false,
};
/**
 * The result of an attempt: its exit code or signal, the last 64 KiB of its output, and its return
 * value or error.
 */
export type AttemptResult<Form = StoredValue> = Readonly<typeof NO_RESULT> & {
  /** The return value as the worker serialized it. Missing if the value is null. */
  readonly payload?: Form;
  /** Which strings of the value were dates (worker/executors/result-dates.ts). Missing if none. */
  readonly dateRuns?: string;
  /**
   * When the lines of `output` arrived. The list consists of pairs of numbers, which give the bytes
   * and the milliseconds since the previous pair. It is missing if there is no output, or if no
   * times were recorded.
   */
  readonly outputTimes?: readonly number[];
  /** The files that the task has collected. After a failure, they may be incomplete. */
  readonly files?: CollectedFiles;
};

/** The tar archive of a task's files, which stays on the node of the task's last attempt. */
export interface CollectedFiles {
  /** The number of files. */
  readonly count: number;
  /** The size of the archive. */
  readonly bytes: number;
  /** The checksum of the archive, in hexadecimal. */
  readonly sha256: string;
}

/** The fields of an attempt that are points in time. */
export const ATTEMPT_TIMES = {
  assignedAt: 0 as ClusterTime,
  startedAt: null as ClusterTime | null,
  finishedAt: null as ClusterTime | null,
};

/**
 * The fields of an attempt. An attempt that was released, postponed or rejected does not count, so
 * the next attempt has the same number.
 */
export const NEW_ATTEMPT = {
  attempt: 1,
  epoch: 0 as Epoch,
  nodeId: '' as NodeId,
  ...ATTEMPT_TIMES,
  outcome: null as AttemptOutcome | null,
  reason: null as string | null,
  /** The `errors` of the attempt's result, if `reason` was taken from that result's `error`. */
  errors: NO_ERRORS,
};

export type Attempt = Readonly<typeof NEW_ATTEMPT>;

/** The output of an earlier attempt of a task that uses steps, waits or children. */
export interface AttemptLog extends Pick<Attempt, 'attempt' | 'epoch' | 'nodeId'> {
  /** The position of this log among the logs of the task, starting at 0. */
  readonly index: number;
  /** The end of the output, or null if the output is only available on the node. */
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
/** The maximum size of a progress's `data` as JSON. Every change is written to the Raft log. */
export const MAX_PROGRESS_BYTES = 16 << 10;

/** How an exclusive attempt will end once its lease has run out. */
export interface Revocation {
  readonly outcome: AttemptOutcome;
  readonly reason: string | null;
  readonly nonRetryable: boolean;
}

/** The changing fields of a task that are points in time. */
export const TASK_TIMES = {
  /** When the backoff of a pending task ends, or 0 if the task is not backing off. */
  backoffUntil: 0 as ClusterTime,
  /**
   * A task that may have killed its worker runs alone until this time
   * (commands/tasks/quarantine.ts). It is 0 for other tasks.
   */
  quarantinedUntil: 0 as ClusterTime,
  /** When the attempt was found to be still running after its stop timeout, or 0. */
  stuckAt: 0 as ClusterTime,
  /** When the finished task was last retried on request, or 0. Earlier attempts no longer count. */
  retriedAt: 0 as ClusterTime,
  finishedAt: null as ClusterTime | null,
};

/** The fields of a task that can change. All tasks share this object until their first change. */
export const NEW_STATUS = {
  state: 'pending' as TaskState,
  /** The revision of the last change, or 0. Read it with `revisionOf`. */
  revision: 0 as Revision,
  /**
   * The number of attempts so far, including the current one. Free attempts (`isFree`) do not
   * count.
   */
  attempt: 0,
  /** How many of those attempts were lost. Lost attempts do not count towards `maxAttempts`. */
  lostAttempts: 0,
  /**
   * Set if the first attempt was prefetched, and is waiting for a slot or was lost while waiting.
   */
  prefetch: null as PrefetchState | null,
  /**
   * The reason of a cancel that has found the task prefetched, or null. The task will be cancelled
   * if it is handed back or lost. The field is cleared as soon as the task is known to have
   * started.
   */
  prefetchCancel: null as string | null,
  /** The epoch of the current or last attempt. */
  epoch: 0 as Epoch,
  nodeId: null as NodeId | null,
  cancelRequested: false,
  /**
   * Set while the handler runs on after a cancel or a missed deadline, or while the task is being
   * undone. It says why.
   */
  undoReason: null as string | null,
  /** The deadline passed during an attempt. The task will fail when that attempt has stopped. */
  deadlineMissed: false,
  /**
   * The attempt is being stopped, because of its node's drain deadline or because of preemption.
   */
  evicted: false,
  preemption: null as Preemption | null,
  /** Set while an exclusive attempt has been taken off its node, but may still be running there. */
  revocation: null as Revocation | null,
  /**
   * The nodes that rejected the task. `variant` is set if the worker's variant may be the cause.
   */
  rejections: [] as readonly { readonly nodeId: string; readonly variant: string | null }[],
  /** The newer task with the same unique key that has replaced and cancelled this task. */
  replacedBy: null as TaskId | null,
  /**
   * The `callerId` of an unfinished task's submit, and whether another caller has joined the task.
   */
  creator: null as { readonly callerId: string; readonly isJoined: boolean } | null,
  /** This task has taken over the `queuedSeq` of the task that it replaced. */
  inheritsSeq: false,
  /** The task's place in its queue after it was postponed, or 0. Read it with `placeOf`. */
  postponedSeq: 0,
  /** The place that the task had in its group before a retry, or 0. Read it with `groupSeqOf`. */
  groupSeq: 0,
  /**
   * Tasks that have begun their steps, and their children, go before new tasks
   * (scheduler/order/resumed-tasks.ts). This is the place of such a task, or 0. Read it with
   * `placeOf`.
   */
  begunPlace: 0,
  /**
   * Whether the task has used steps, waits or children since it was last retried by hand. If so,
   * its workflow and its unique key treat the task as running, even between two attempts.
   */
  inProgress: false,
  /** Set while the task only waits for its children to stop. It says how the task will finish. */
  closing: null as { readonly state: FinishedState; readonly nodeId: NodeId | null } | null,
  /**
   * For `unique.maxWait`: when the first task in this chain of replacements was submitted, or 0.
   */
  debouncedSince: 0 as ClusterTime,
  /**
   * The options as they were submitted, if an update, `unique.maxWait` or a restore changed them.
   */
  original: null as
    | (Pick<TaskSpecOptions, 'priority' | 'runAt' | 'delay'> & { readonly group?: string })
    | null,
  ...TASK_TIMES,
  /** The task's position in the order in which tasks have finished, or 0 while it is unfinished. */
  finishedSeq: 0,
  /** The last 10 attempts. */
  attempts: [] as readonly Attempt[],
  progress: null as Progress | null,
  /** The logs of earlier attempts. Until the task finishes, they are stored in separate records. */
  logs: [] as readonly AttemptLog[],
  /** The header of the task's steps, waits, checkpoints and signals, or null if there are none. */
  history: null as HistoryHeader | null,
  /** How often the task has been started afresh. This number is part of the keys of its steps. */
  generation: 0,
  /** A user has deleted the task, and what other tasks still need must be erased later. */
  isErased: false,
  /** A finished rollback outside the task's workflow that has run after the failure, or null. */
  rolledBackBy: null as TaskId | null,
  /** A delete has begun to remove the task's descendants (commands/tasks/delete-mark.ts). */
  isBeingDeleted: false,
  /** Set when an attempt suspends the task, and cleared when the next attempt is assigned. */
  suspension: null as Suspension | null,
  /**
   * The result of the last attempt, once the task is finished or closing. While an attempt is
   * stuck, this holds the output so far.
   */
  result: null as AttemptResult | null,
};
export type TaskStatus = Readonly<typeof NEW_STATUS>;

/** When a task was submitted. The tasks of one command batch share the object. */
export interface Submission {
  readonly at: ClusterTime;
  readonly revision: Revision;
}

/** A task in the state. An unfinished task may only be changed by cluster/state/tasks/change.ts. */
export interface Task extends TaskSpec {
  readonly status: TaskStatus;
  readonly submitted: Submission;
  /**
   * The task's position in the order of submission. Among tasks of equal priority the lowest number
   * starts first, and the task keeps its number for later attempts.
   */
  readonly queuedSeq: number;
}

/**
 * A task with its input, labels and headers loaded. See `readTexts` in
 * cluster/state/tasks/inputs-on-disk.ts.
 */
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

/** The initial place of a task that has begun its steps: ahead of place 1, as 0 means unset. */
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

/** PERF: a change of one task rewrites its whole pack, and 16 tasks take about 5 KiB. */
export const TASKS_PER_UNFINISHED_PACK = 16;

/** The error of a task that has lost a record to disk damage (cluster/salvage). */
export const RECORD_LOST = { name: 'SalvageError', code: 'recordLost' } as const;
