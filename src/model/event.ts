/* The entries of the event log, which clients can follow and `quorate audit` shows. */

import type { Revision } from './ids.ts';
import type { TaskState } from './task.ts';
import type { ClusterTime } from './time.ts';

/** Who did what to which entity. Never holds inputs, outputs or values of `env`. */
export interface Event {
  readonly revision: Revision;
  /** The event's index among the events of the same revision, starting at 0. */
  readonly index: number;
  /** The cluster's time. */
  readonly at: ClusterTime;
  /** A token name, `worker NODE`, `manager NAME` or `anybody`; null if the managers decided it. */
  readonly actor: string | null;
  /** The type of the command that caused the event, or another cause such as `deadline`. */
  readonly action: string;
  /** task (a job), workflow, instance, node, token, manager, ... */
  readonly kind: string;
  readonly id: string;
  /** The node where the task runs or last ran; null if there is none. */
  readonly node: string | null;
  /** The handler that the task runs; null for a program, and for other entities. */
  readonly handler: string | null;
  /** The queue that the event is about, or the queue of its task or schedule. Otherwise null. */
  readonly queue: string | null;
  /**
   * The other queues of a workflow that uses several queues. A reader that is limited to queues
   * needs access to all of them to see the event.
   */
  readonly otherQueues?: readonly string[];
  /**
   * The entity's state before and after the event, or null where the entity does not exist. Both
   * fields are null if the entity has no state, or if nothing changed.
   */
  readonly before: string | null;
  readonly after: string | null;
  /** Never stored. Only `mergePostponements` sets it. */
  readonly reason?: string;
}

export const isUndrain = (event: Event | undefined): boolean =>
  event?.action === 'setDraining' && event.before === 'draining' && event.after === 'ready';

const isPostponement = (undrain: Event | undefined, drain: Event | undefined): boolean =>
  isUndrain(undrain) &&
  drain?.after === 'draining' &&
  (['revision', 'id', 'actor'] as const).every((field) => undrain?.[field] === drain[field]);

/** A deadline is postponed by an undrain and a drain in one revision, which readers get as one event. */
export function mergePostponements(events: readonly Event[]): readonly Event[] {
  if (!events.some(isUndrain)) return events;
  return events.flatMap((event, index) => {
    if (isPostponement(event, events[index + 1])) return [];
    if (!isPostponement(events[index - 1], event)) return event;
    return { ...event, before: 'draining', reason: 'its deadline was postponed' };
  });
}

/** A position in the event log, either at an event or between two events. */
export interface EventPosition {
  readonly revision: number;
  readonly index: number;
}

export const isBefore = (a: EventPosition, b: EventPosition): boolean =>
  a.revision < b.revision || (a.revision === b.revision && a.index < b.index);

/** The name of all callers in a cluster without tokens. */
export const ANONYMOUS_ACTOR = 'anybody';
export const formatWorkerActor = (node: string): string => `worker ${node}`;

/** Names of tokens have no spaces; names of workers and managers do. */
export const isUserActor = (actor: string): boolean => !actor.includes(' ');

/** Codes of task states in a packed event. 0 means none. */
export const TASK_STATE_CODES: Readonly<Record<TaskState, number>> = {
  pending: 1,
  assigned: 2,
  running: 3,
  succeeded: 4,
  failed: 5,
  cancelled: 6,
};

/** Such as `task.succeeded` or `token.removed`; `task.changed` if the state stayed the same. */
export function getEventType(event: Pick<Event, 'kind' | 'before' | 'after' | 'reason'>): string {
  const { kind, before, after, reason } = event;
  // A postponement is a `node.draining`, so that whoever follows the drains learns of it.
  if (before === after && reason === undefined) return `${kind}.changed`;
  return `${kind}.${after ?? 'removed'}`;
}
