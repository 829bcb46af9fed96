import type { TaskId } from '../../../model/ids.ts';
import {
  getVersion,
  type Preflight,
  type Service,
  toPreflightSpec,
} from '../../../model/service.ts';
import { findPreflightChange } from '../../queries/services/rollout-gates.ts';
import type { ApplyContext } from '../../state/state.ts';
import { addTask } from '../tasks/create.ts';
import { cancel } from '../tasks/finish.ts';
import { putService } from './rollouts.ts';

/**
 * Starts the preflights that the desired version needs, and ends the others. A preflight checks
 * that a node can run the version (queries/services/preflights.ts).
 */
export function updatePreflights(
  context: ApplyContext,
  service: Service,
  createId: () => TaskId,
): void {
  const change = findPreflightChange(context.state, service, context.state.nowMs);
  if (change === null) return;

  const byNode = new Map<string, Preflight>(
    service.preflights?.map((preflight) => [preflight.nodeId, preflight]),
  );
  for (const { nodeId } of change.forget) byNode.delete(nodeId);
  for (const nodeId of change.start) {
    const previous = byNode.get(nodeId);
    const taskId = createId();
    addTask(context, toPreflightSpec(service, nodeId, taskId), null);
    byNode.set(nodeId, {
      taskId,
      nodeId,
      version: service.version,
      state: 'unfinished',
      imageDigest: getVersion(service).imageDigest,
      restarts: previous === undefined ? 0 : previous.restarts + 1,
      finishedAt: 0,
    });
  }

  // The rollout may have waited for a dependency beyond its progress deadline. That wait must not
  // count against the first preflights, so the deadline starts again.
  const isFirst = change.start.length > 0 && !service.preflights?.length;
  const progressAt = Math.max(service.rollout.progressAt, isFirst ? context.state.nowMs : 0);
  const rollout = { ...service.rollout, progressAt };
  putService(context, { ...service, rollout, preflights: [...byNode.values()] }, { isQuiet: true });

  for (const { taskId } of change.cancel)
    cancel(context, taskId, 'its service does not need it any more');
}
