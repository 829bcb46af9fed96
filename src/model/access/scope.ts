/*
 * A token can be limited to some queues, which are its *scope*. For example, a token with the scope
 * `mail*` can see and submit tasks in `mail` and `mail-bulk`, but not in `billing`.
 */

import { queueOf } from '../queue.ts';
import type { TaskLinks, WorkflowSpec } from '../task.ts';

/** The scope of a token without limits, and of the cluster's own work, such as its metrics. */
export const EVERYTHING = 'everything' as const;

/**
 * The queues of a token: names, or prefixes followed by `*`. A scope is always a required argument
 * and is never undefined, so that a query cannot show everything because somebody forgot the scope.
 * Use `scopeOf(caller)` in a route, and `scopeOf(node)` for a worker.
 */
export type Scope = readonly string[] | typeof EVERYTHING;

/** Reads the scope of a record or a command, which leave out the patterns if there is no limit. */
export const toScope = (patterns: readonly string[] | undefined): Scope => patterns ?? EVERYTHING;

/** The scope of a caller, a token or a node. The caller is null if tokens are turned off. */
export const scopeOf = (
  holder: { readonly queues?: readonly string[] | undefined } | null,
): Scope => toScope(holder?.queues);

export const SCOPE_PATTERN = '^[A-Za-z0-9][A-Za-z0-9._:-]{0,127}\\*?$';
/** The number of patterns is limited, because one record holds all tokens. */
export const MAX_SCOPE_PATTERNS = 32;

type TaskLike = Parameters<typeof queueOf>[0] & {
  readonly own?: { readonly links: TaskLinks | null };
  readonly options: {
    readonly volumes?: readonly { readonly name: string }[] | undefined;
    readonly secrets?: readonly string[];
  };
};

/**
 * The queue, run and volumes that a task uses. For a workflow, this lists those of all its members.
 */
export const partsOf = (task: TaskLike): WorkflowSpec['uses'] =>
  task.own?.links?.workflow?.uses ?? [
    {
      queue: queueOf(task),
      run: task.run,
      volumes: task.options.volumes?.map(({ name }) => name) ?? [],
    },
  ];

export const runsOnlyHandlers = (task: TaskLike): boolean =>
  partsOf(task).every(({ run }) => run.type === 'handler');

export const inScope = (scope: Scope, name: string): boolean =>
  scope === EVERYTHING ||
  scope.some((pattern) =>
    pattern.endsWith('*') ? name.startsWith(pattern.slice(0, -1)) : name === pattern,
  );

/**
 * Whether `outer` covers every queue that `inner` does. A pattern of `inner` can be tested like a
 * name: `mail-*` is within `mail*`, because it begins with `mail`.
 */
export const isWithin = (inner: Scope, outer: Scope): boolean =>
  (inner === EVERYTHING ? ['*'] : inner).every((pattern) => inScope(outer, pattern));

export const canSee = (scope: Scope, task: TaskLike): boolean =>
  scope === EVERYTHING || partsOf(task).every(({ queue }) => inScope(scope, queue));

/**
 * Returns the part of a task that lies outside the scope, such as `queue mail`. Returns null if the
 * scope allows submitting, changing and running the task.
 *
 * The handler's name must be in the scope too, because otherwise a team could run any handler
 * through its own queue. So must the names of volumes, because a volume's name decides which team
 * owns it.
 */
export function findOutOfScope(scope: Scope, task: TaskLike): string | null {
  if (scope === EVERYTHING) return null;
  for (const part of partsOf(task)) {
    if (!inScope(scope, part.queue)) return `queue ${part.queue}`;
    const { name } = part.run;
    if (name !== undefined && !inScope(scope, name)) return `handler ${name}`;
    const volume = part.volumes?.find((volumeName) => !inScope(scope, volumeName));
    if (volume !== undefined) return `volume ${volume}`;
  }
  return null;
}
