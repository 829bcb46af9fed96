/**
 * The kinds of tasks:
 *
 * - A job is work that somebody has submitted.
 * - A workflow, or an array, stands for its members and runs nothing itself.
 * - An instance is one replica of a service.
 * - A rollout task prepares a version of a service. It is a preflight or a `beforeRollout` task.
 * - A backup task backs up or restores a volume. The worker does that itself, so the task's `run`
 *   only describes the work.
 *
 * Only jobs count towards queues, the numbers of tasks and the failure rates of nodes, and a filter
 * selects only jobs unless it names a kind. The `queue` of the other kinds only decides which
 * tokens may see, change and run them (docs/decisions/tasks.md#workflows).
 */
export const TASK_KINDS = ['job', 'workflow', 'instance', 'rollout', 'backup'] as const;
export type TaskKind = (typeof TASK_KINDS)[number];

export const isJob = ({ kind }: { readonly kind: TaskKind }): boolean => kind === 'job';

/**
 * Whether the task is the `beforeRollout` task of a service. In a restored state, such a task may
 * have the kind `job`.
 */
export const isBeforeRollout = (options: Origin): boolean =>
  options.serviceId !== null && options.kind !== 'instance' && !isPreflight(options);

/** Whether the task checks that a version of a service could run on a node, without running it. */
export const isPreflight = ({ kind, pinnedNodeId }: Origin): boolean =>
  kind === 'rollout' && pinnedNodeId !== null;

/** Recognizes a preflight by its task id alone, such as the id in the failure of a rollout. */
export const isPreflightId = (id: string | null): boolean => id?.split(':')[1] === 'preflight';

interface Origin {
  readonly kind: TaskKind;
  readonly serviceId: string | null;
  readonly pinnedNodeId: string | null;
}

/** The values of `kind` in a filter. */
export const KIND_FILTERS = [...TASK_KINDS, 'all'] as const;
export type KindFilter = (typeof KIND_FILTERS)[number];

/** The kind that a filter selects. By default, a filter that names a service selects instances. */
export const getSelectedKind = (filter: {
  readonly kind?: KindFilter | undefined;
  readonly serviceId?: string | undefined;
}): KindFilter => filter.kind ?? (filter.serviceId === undefined ? 'job' : 'instance');

export const matchesKind = (filter: KindFilter, kind: TaskKind): boolean =>
  filter === kind || filter === 'all';

/** The `kind` of the events of each kind of task. */
export const EVENT_KINDS = {
  job: 'task',
  workflow: 'workflow',
  instance: 'instance',
  rollout: 'rollout',
  backup: 'backupTask',
} as const satisfies Record<TaskKind, string>;

const TASK_EVENT_KINDS: ReadonlySet<string> = new Set(Object.values(EVENT_KINDS));

/** Whether an event is about a task of any kind. */
export const isTaskEvent = ({ kind }: { readonly kind: string }): boolean =>
  TASK_EVENT_KINDS.has(kind);
