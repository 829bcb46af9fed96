import type { Command, CommandBatch, Outcome } from '../../model/command.ts';
import type { Revision } from '../../model/ids.ts';
import type { Call } from '../../model/repeated-call.ts';
import { invariant } from '../../model/util/invariant.ts';
import { hasRule } from '../../model/versions.ts';
import { beginSharingGroups } from '../state/queues/shared-groups.ts';
import { settleQueues } from '../state/queues/table.ts';
import { anyPlaceable, releaseDue } from '../state/queues/waiting-tasks.ts';
import type { ApplyContext, ApplyResult, ClusterState, RecordLookup } from '../state/state.ts';
import { deleteDroppedHistories } from '../state/steps/records.ts';
import { releaseStatuses } from '../state/tasks/change.ts';
import { correctTasks } from './clock.ts';
import { describeApplied } from './deployments/apply-manifest.ts';
import { advanceNodes } from './nodes/registry.ts';
import { endDueWaits } from './steps/waits.ts';
import { checkPermission, getRule } from './table.ts';
import { failOverdueTasks } from './tasks/deadlines.ts';
import { advanceGraph } from './workflows/advance.ts';

/**
 * Applies the commands of one log entry. This function is pure and deterministic, and gives every
 * command an outcome. It throws only if the state itself is broken. `index` is the log index of the
 * batch, and becomes the revision.
 *
 * After a throw, `progress.position` tells which command was being applied, counted from 1. In a
 * batch of three commands, 0 means before the first command, and 4 means after the last.
 */
export function applyBatch(
  state: ClusterState,
  batch: CommandBatch,
  index: Revision,
  lookup: RecordLookup,
  progress = { position: 0 },
): ApplyResult {
  invariant(index > state.revision, 'a batch is applied once, and in order', index, state.revision);
  state.revision = index;
  if (batch.at > state.nowMs) state.nowMs = batch.at;

  const submitted = { at: state.nowMs, revision: index };
  const context: ApplyContext = {
    state,
    index,
    submitted,
    lookup,
    events: [],
    placeable: false,
    removed: [],
    packBudget: null,
  };
  const { recorder } = state;
  recorder.begin(index, state.nowMs, state.queuedSeq, lookup);

  // Time has advanced, so do what has become due before any command sees the state.
  failOverdueTasks(context);
  endDueWaits(context);
  advanceNodes(context);
  state.uniqueKeys.purgeExpired(state.nowMs, MAX_EXPIRED_KEYS_PER_BATCH);
  if (releaseDue(state.queues, state.nowMs)) context.placeable = true;

  const outcomes: Outcome[] = [];
  for (const command of batch.commands) {
    progress.position += 1;
    outcomes.push(applyCommand(context, command));
  }
  progress.position += 1;

  // Continue the work that is spread over several batches: correcting the dates of tasks, advancing
  // workflows, and deleting histories.
  correctTasks(context);
  advanceGraph(context);
  deleteDroppedHistories(context);
  if (hasRule(state, 'sharedGroups')) beginSharingGroups(state.queues);
  if (settleQueues(state.queues, state.nowMs)) context.placeable = true;
  // Any step sets `placeable` if it may have allowed a task to start. The event wakes the
  // scheduler.
  if (context.placeable && anyPlaceable(state.queues)) context.events.push({ type: 'placeable' });
  // This frees the statuses of the tasks that have finished, so it must come last.
  releaseStatuses(context);

  return { outcomes, events: context.events };
}

/** How many expired unique keys one batch deletes, which limits the size of the next write. */
const MAX_EXPIRED_KEYS_PER_BATCH = 2000;

function applyCommand(context: ApplyContext, command: Command): Outcome {
  const { recorder, calls } = context.state;
  const earlierTry = command.call && calls.byKey.get(command.call.key);
  if (earlierTry !== undefined) return { code: 'ok', revision: earlierTry.revision };

  const rule = getRule(command);
  recorder.beginCommand(command, rule.actor?.(command));
  const outcome = checkPermission(context, command) ?? rule.apply(context, command);
  // A refusal has no revision. A caller's accepted command gets an event even if it changed
  // nothing.
  if ('revision' in outcome && command.actor !== undefined)
    recorder.endCommand(rule.subject(command));
  if ('revision' in outcome && command.call !== undefined)
    recordCall(context, command, command.call);
  return outcome;
}

function recordCall({ state, index }: ApplyContext, command: Command, call: Call): void {
  const result = command.type === 'applyManifest' && describeApplied(state, command, call);
  const { nowMs, finishedSeq } = state;
  state.calls.add({ ...call, ...result, at: nowMs, revision: index, finishedSeq });
}
