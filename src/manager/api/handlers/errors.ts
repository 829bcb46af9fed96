import type { Outcome } from '../../../model/command.js';
import type { TaskId } from '../../../model/ids.js';
import type { NodeEntry } from '../../../cluster/state/state.js';
import { QuorateError } from '../../../protocol/errors.js';
import type { GatedOption } from '../../../cluster/commands/versions.js';
import { MAX_QUEUES } from '../../../model/queue.js';
import type { ClusterVersion } from '../../../model/versions.js';
import type { StateFull } from '../../../cluster/state/usage.js';
import { formatMiB } from '../../shared/heap-capacity.js';

export const taskNotFound = (id: string | TaskId): QuorateError =>
  new QuorateError(
    'taskNotFound',
    `there is no task ${id}: it was never submitted, or was deleted after its retention`,
  );
export const scheduleNotFound = (id: string): QuorateError =>
  new QuorateError('scheduleNotFound', `there is no schedule ${id}; quorate schedules lists them`);
export const deadlineExceeded = ({
  taskId,
  deadline,
}: Extract<Outcome, { code: 'deadlineExceeded' }>): QuorateError =>
  new QuorateError(
    'deadlineExceeded',
    `task ${taskId} cannot ${deadline === 'startDeadline' ? 'start' : 'end'} before its deadline (${deadline}): submit it with a later one`,
  );
export const uniqueConflict = ({
  taskId,
  key,
  holder,
}: Extract<Outcome, { code: 'uniqueConflict' }>): QuorateError =>
  new QuorateError(
    'uniqueConflict',
    `task ${taskId} was not accepted: task ${holder} has the unique key ${JSON.stringify(key)}`,
  );
export const dependencyNotFound = ({
  taskId,
  dependency,
}: Extract<Outcome, { code: 'dependencyNotFound' }>): QuorateError =>
  new QuorateError(
    'dependencyNotFound',
    `task ${taskId} depends on ${dependency}, and there is no such task: it was never submitted, or was deleted. Submit it first, or both in one workflow`,
  );
export const nodeNotFound = (id: string): QuorateError =>
  new QuorateError('nodeNotFound', `there is no node ${id}: it never registered, or was removed`);

export const QUEUE_FULL_RETRY_MS = 1000;

/** `subject` names the rejected thing, such as `task a`. */
export const queueError = (
  subject: string,
  outcome: Extract<Outcome, { code: 'queueFull' | 'tooManyQueues' }>,
): QuorateError =>
  outcome.code === 'queueFull'
    ? new QuorateError(
        'queueFull',
        `${subject} was rejected: queue ${outcome.queue} has reached its maxPending of ${outcome.maxPending}. Try again later, or raise it with quorate queues set`,
        QUEUE_FULL_RETRY_MS,
      )
    : new QuorateError(
        'tooManyQueues',
        `${subject} would create queue ${outcome.queue}, but ${MAX_QUEUES} queues have settings or unfinished tasks. Use groups for tenants, or quorate queues reset for unused queues`,
      );

export const STATE_FULL_RETRY_MS = 5000;

/** `subject` names the rejected thing, such as `task a`. */
export function formatStateFull(
  subject: string,
  { of, usedBytes, neededBytes, limitBytes }: StateFull,
): string {
  const users = {
    nodes: 'nodes',
    tasks: 'unfinished tasks, schedules and unique keys',
    payloads: 'the large inputs of unfinished tasks',
  }[of];
  const advice =
    of === 'nodes' ? 'Remove lost nodes' : 'Try again when tasks have finished, cancel some';
  const flag = of === 'payloads' ? ' --max-payload-storage' : '';
  return `${subject} was rejected: it needs ${neededBytes} bytes, and ${users} take ${formatMiB(usedBytes)} of the ${formatMiB(limitBytes)} allowed. ${advice}, or raise the limit: see quorate settings${flag}`;
}

export const stateFullError = (subject: string, outcome: StateFull): QuorateError =>
  new QuorateError('stateFull', formatStateFull(subject, outcome), STATE_FULL_RETRY_MS);

export function superseded(id: string, session: number, node: NodeEntry | undefined): QuorateError {
  if (node?.session === session)
    return new QuorateError(
      'sessionSuperseded',
      `node ${id} was lost during session ${session}, and its tasks run elsewhere: register again`,
    );
  return new QuorateError(
    'sessionSuperseded',
    `session ${session} of node ${id} was replaced by session ${node?.session ?? 0}: register again, or stop if another worker serves this node`,
  );
}

/** Managers of the previous release could not read the option. */
export const formatTooEarly = (
  { option, version }: GatedOption,
  { number }: ClusterVersion,
): string =>
  `${option} needs cluster version ${version}, and version ${number} is in effect until the upgrade is finished. quorate status shows when, quorate upgrade finish finishes it now`;

export const orderConflict = (outcome: Extract<Outcome, { code: 'orderConflict' }>): QuorateError =>
  new QuorateError(
    outcome.code,
    `queue ${outcome.queue} cannot become ordered now: ${outcome.waiting} of its tasks with a group wait for other tasks, and could block their groups for ever. Nothing was changed: wait until they have started, or cancel them`,
  );
