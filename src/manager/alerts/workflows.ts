import { type RecordLookup, readPack } from '../../cluster/state/tasks/finished.ts';
import {
  getSlot,
  type PackSummary,
  type SlotGroup,
} from '../../cluster/state/tasks/pack-header.ts';
import { canSee, EVERYTHING, inScope } from '../../model/access/scope.ts';
import { type Alert, createAlert, type DetailedAlert } from '../../model/alert.ts';
import { formatDuration } from '../../model/text/durations.ts';
import type { ClusterTime } from '../../model/time.ts';
import type { AlertQuery } from './sources.ts';

const MAX_NAMED_WORKFLOWS = 3;
const HOUR_MS = 3_600_000;
/** The most workflows and packs (records with several finished tasks) that one search decodes. */
const MAX_READS = 250;

interface FailedWorkflow {
  readonly id: string;
  readonly queue: string;
  readonly failedAt: ClusterTime;
}

/**
 * The workflows and arrays that failed in the last hour, newest first. A workflow that is retried
 * or deleted is no longer stored as failed, so its alert ends at once.
 */
export function computeWorkflowAlerts(lookup: RecordLookup, query: AlertQuery): Alert[] {
  const alerts: Alert[] = [];
  for (const workflow of findFailed(lookup, query)) {
    if (alerts.length === MAX_NAMED_WORKFLOWS) {
      const text = 'More workflows failed in the last hour.';
      return [...alerts, createAlert('workflowFailed', null, text, 'workflows?state=failed')];
    }
    alerts.push(describeFailure(workflow, query.nowMs));
  }
  return alerts;
}

/**
 * The newest failed workflow of each queue, for notifications and metrics. A queue in which
 * workflows fail all day must not hide the one failure in another queue.
 */
export function computeWorkflowAlertsByQueue(
  lookup: RecordLookup,
  query: AlertQuery,
): DetailedAlert[] {
  const alerts = new Map<string, DetailedAlert>();
  const hasAlert = (queue: string): boolean => alerts.has(queue);

  for (const workflow of findFailed(lookup, query, hasAlert)) {
    const { queue } = workflow;
    alerts.set(queue, { ...describeFailure(workflow, query.nowMs), facts: { queue } });
  }
  return [...alerts.values()];
}

function describeFailure({ id, failedAt }: FailedWorkflow, nowMs: ClusterTime): Alert {
  const text = `Workflow ${id} failed ${formatDuration(nowMs - failedAt)} ago.`;
  return createAlert('workflowFailed', id, text, `workflows/${encodeURIComponent(id)}`);
}

/**
 * Yields the workflows that have failed in the last hour, newest first. It leaves out members of a
 * workflow and children of a handler, because the parent may tolerate failures.
 *
 * Finished tasks are stored in packs. `finished.heads` has a summary of each pack in memory, whose
 * `groups` tell which kinds, states and queues occur in the pack, so most packs need not be read.
 * The header of a pack has a slot with the main facts of each task.
 */
function* findFailed(
  lookup: RecordLookup,
  { state: { finished }, scope, nowMs }: AlertQuery,
  skipsQueue: (queue: string) => boolean = () => false,
): Generator<FailedWorkflow> {
  const sinceMs = nowMs - HOUR_MS;
  const isFailedWorkflow = ({ kind, state, queue }: SlotGroup): boolean =>
    kind === 'workflow' && state === 'failed' && inScope(scope, queue) && !skipsQueue(queue);

  let reads = 0;
  for (let index = finished.heads.length - 1; index >= 0 && reads < MAX_READS; index--) {
    const { first, untilMs, groups } = finished.heads[index] as PackSummary;
    if (untilMs < sinceMs) return;
    if (!groups.some(isFailedWorkflow)) continue;

    reads++;
    const pack = readPack(finished, first, lookup);
    const { header } = pack;
    for (let offset = header.ids.length - 1; offset >= 0; offset--) {
      const slot = getSlot(header, offset);
      if (!isFailedWorkflow(slot) || slot.finishedAt < sinceMs) continue;
      if (header.members.includes(offset)) continue;

      if (scope !== EVERYTHING) {
        // The header does not say whether the scope may see the workflow, so it must be decoded.
        reads++;
        if (!canSee(scope, pack.getTask(offset))) continue;
      }
      yield { id: header.ids[offset] as string, queue: slot.queue, failedAt: slot.finishedAt };
    }
  }
}
