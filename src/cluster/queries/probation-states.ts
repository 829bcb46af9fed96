/** What users see of a probation (model/probation.ts), during its rollout and afterwards. */

import type { TaskId } from '../../model/ids.js';
import {
  getHandler,
  type HANDLER_STATES,
  isConclusive,
  listOpenComparisons,
} from '../../model/probation.js';
import { queueOf } from '../../model/queue.js';
import { isWithin, type Scope } from '../../model/scope.js';
import { isJudged, type Service } from '../../model/service.js';
import type { ClusterTime } from '../../model/time.js';
import { listOfferedHandlers, listServiceWorkers } from './instance-workers.js';
import { isComparing } from './probation.js';
import { findTaskOrRemains, type Reader } from './workflows.js';

export interface HandlerState {
  readonly handler: string;
  readonly state: (typeof HANDLER_STATES)[number];
  /** The latest error on the new version, unless that code has worked since. */
  readonly error: string | null;
  /** A few tasks that have failed on the new version, and then succeeded on the old version. */
  readonly taskIds: readonly TaskId[];
}

export interface ProbationState {
  readonly version: number;
  readonly hadOldWorker: boolean;
  /** Sorted by name. */
  readonly handlers: readonly HandlerState[];
}

/**
 * The queues of a probation that has stored none, because it ran before cluster version 8. If its
 * tasks are gone, the handler's name stands in: a team can submit only handlers within its scope.
 */
export function guessQueues(reader: Reader, handler: string, taskIds: readonly TaskId[]): string[] {
  const tasks = taskIds.flatMap((id) => findTaskOrRemains(reader, id) ?? []);
  return tasks.length === 0 ? [handler] : tasks.map(queueOf);
}

/** Returns null if the latest rollout is not judged, or if none of its workers has registered. */
export function describeProbation(
  reader: Reader,
  service: Service,
  nowMs: ClusterTime,
  scope: Scope,
): ProbationState | null {
  const { state } = reader;
  const { probation, rollout } = service;
  if (probation === undefined) return null;
  const { version, hadOldWorker, startedAt } = probation;
  const failure = rollout.failure?.version === version ? rollout.failure : null;
  if (failure === null && startedAt < rollout.startedAt) return null;

  const describe = (handler: string): HandlerState => {
    const record = getHandler(probation, handler);
    const open = listOpenComparisons(record);
    const conclusive = open.find(
      (comparison) => failure && isConclusive(record, comparison, failure.at),
    );
    const [strongest] = open.toSorted((a, b) => b.taskIds.length - a.taskIds.length);

    const namedIds = [
      ...open.flatMap(({ taskIds }) => taskIds),
      ...record.trials.map(({ taskId }) => taskId),
    ];
    const queues = record.queues ?? guessQueues(reader, handler, namedIds);
    const shown = isWithin(queues, scope) ? (conclusive ?? strongest) : undefined;
    const { error = null, taskIds = [] } = shown ?? {};
    const details = { handler, error, taskIds };

    if (conclusive !== undefined) return { ...details, state: 'failed' };
    if (record.hasPassed && open.length === 0) return { ...details, state: 'passed' };
    if (!hadOldWorker) return { ...details, state: 'notCompared' };
    if (open.length === 0) return { ...details, state: 'untried' };
    const isWaiting = isJudged(service) && isComparing(state, service, record, nowMs);
    return { ...details, state: isWaiting ? 'comparing' : 'inconclusive' };
  };

  const offered = listServiceWorkers(state, service.id).flatMap(({ node, instance }) =>
    instance.version === version ? listOfferedHandlers(node) : [],
  );
  const names = new Set([...offered, ...probation.handlers.map(({ handler }) => handler)]);
  return { version, hadOldWorker, handlers: [...names].sort().map(describe) };
}
