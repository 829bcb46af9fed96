import { changeService, reconcileService, upsertService } from './services.js';
import {
  addCa,
  addLogin,
  pruneCa,
  putToken,
  removeLogin,
  removeToken,
  setRecoveryKey,
} from './access.js';
import { failOverdueTasks } from './deadlines.js';
import type { CommandBatch, Command, Outcome } from '../../model/command.js';
import { epoch, type Revision, session } from '../../model/ids.js';
import { invariant, unreachable } from '../../model/invariant.js';
import { setClock } from './clock.js';
import { issueCertificate } from './node-owners.js';
import { advanceNodes, loseNode, registerNode, removeNode, setDraining } from './nodes.js';
import { anyPlaceable, releaseDue } from '../state/queue.js';
import { report } from './reports.js';
import { resetQueue, upsertQueue } from './queues.js';
import { settleQueues } from '../state/queues/queue-table.js';
import {
  catchUpSchedule,
  setSchedulePaused,
  triggerSchedule,
  upsertSchedule,
  removeSchedule,
  runSchedule,
} from './schedules.js';
import { retryTask } from './retry.js';
import { pause } from './pause.js';
import { checkPermission } from './permissions.js';
import type { ApplyResult, ClusterState, RecordLookup, ApplyContext } from '../state/state.js';
import { submit } from './submit.js';
import { assign, cancel, expireLease, timeoutAttempt } from './tasks.js';
import { planVersion, setVersion } from './versions.js';
import { deleteTask, purgeTasks } from './purge.js';
import { updateTask } from './update-task.js';
import { advanceGraph } from './workflows.js';

export type { ApplyResult, ClusterEvent, RecordLookup } from '../state/state.js';

/**
 * Applies the commands of one log entry. It is pure and deterministic, and gives every command an
 * outcome. It throws only if the state itself is broken. `index` is the log index of the batch and
 * becomes the revision. After a throw, `progress.position` is the command that was being applied,
 * counted from 1: it is 0 before the first, and one more than their number after the last.
 */
export function applyBatch(
  state: ClusterState,
  batch: CommandBatch,
  index: Revision,
  lookup: RecordLookup,
  progress = { position: 0 },
): ApplyResult {
  invariant(index > state.revision, 'a batch is applied once, and in order', index, state.revision);
  state.tasks.compact();
  state.revision = index;
  if (batch.at > state.nowMs) state.nowMs = batch.at;
  const context: ApplyContext = { state, index, lookup, events: [], placeable: false };
  const { recorder } = state;
  recorder.begin(index, state.nowMs, state.queuedSeq, lookup);
  failOverdueTasks(context);
  advanceNodes(context);
  state.uniqueKeys.purgeExpired(state.nowMs, MAX_EXPIRED_KEYS_PER_BATCH);
  if (releaseDue(state.queues, state.nowMs)) context.placeable = true;
  const outcomes: Outcome[] = [];
  for (const command of batch.commands) {
    progress.position += 1;
    recorder.beginCommand(command);
    const outcome = applyCommand(context, command);
    if ('revision' in outcome) recorder.endCommand(command);
    outcomes.push(outcome);
  }
  progress.position += 1;
  advanceGraph(context);
  if (settleQueues(state.queues, state.nowMs)) context.placeable = true;
  if (context.placeable && anyPlaceable(state.queues)) context.events.push({ type: 'placeable' });
  return { outcomes, events: context.events };
}

/** How many expired unique keys one batch deletes, which limits the size of the next write. */
const MAX_EXPIRED_KEYS_PER_BATCH = 2000;

function applyCommand(context: ApplyContext, command: Command): Outcome {
  const { state, index } = context;
  const rejection =
    command.handlersOnly === true || command.scope !== undefined
      ? checkPermission(context, command)
      : null;
  if (rejection !== null) return rejection;
  switch (command.type) {
    case 'submit':
      return submit(context, command.task);
    case 'cancel':
      return cancel(context, command.taskId, command.reason, command.force);
    case 'retry':
      return retryTask(context, command.taskId);
    case 'pause':
    case 'resume':
      return pause(context, command.queue, command.type === 'pause');
    case 'upsertQueue':
      return upsertQueue(context, command);
    case 'resetQueue':
      return resetQueue(context, command.name);
    case 'registerNode':
      return registerNode(context, command);
    case 'report':
      return report(context, command.nodeId, command.session, command.items);
    case 'assign':
      return assign(context, command.pairs);
    case 'setDraining':
      return setDraining(context, command.nodeId, command.draining, command.deadlineMs);
    case 'loseNode':
      return loseNode(context, command.nodeId, command.session, command.reason);
    case 'removeNode':
      return removeNode(context, command.nodeId, command.session ?? null);
    case 'timeoutAttempt':
      return timeoutAttempt(context, command.taskId, command.epoch);
    case 'expireLease':
      return expireLease(context, command.taskId, command.epoch);
    case 'expireOldLeases':
      state.hasOldLeases = false;
      return { code: 'ok', revision: index };
    case 'purge':
      return purgeTasks(context, command);
    case 'deleteTask':
      return deleteTask(context, command.taskId, command.retryWindowMs);
    case 'updateTask':
      return updateTask(context, command);
    case 'upsertSchedule':
      return upsertSchedule(context, command);
    case 'removeSchedule':
      return removeSchedule(context, command);
    case 'pauseSchedule':
    case 'resumeSchedule':
      return setSchedulePaused(context, command.id, command.type === 'pauseSchedule');
    case 'triggerSchedule':
      return triggerSchedule(context, command);
    case 'catchUpSchedule':
      return catchUpSchedule(context, command);
    case 'runSchedule':
      return runSchedule(context, command);
    case 'upsertService':
      return upsertService(context, command);
    case 'scaleService':
    case 'restartService':
    case 'rollbackService':
    case 'removeService':
      return changeService(context, command);
    case 'reconcileService':
      return reconcileService(context, command);
    case 'login':
      return addLogin(context, command.tokenId, command.login);
    case 'logout':
      return removeLogin(context, command.tokenId, command.hash);
    case 'putToken':
      return putToken(context, command.token);
    case 'removeToken':
      return removeToken(context, command.id);
    case 'issueCertificate':
      return issueCertificate(context, command);
    case 'addCa':
      return addCa(context, command.ca, command.after);
    case 'pruneCa':
      return pruneCa(context);
    case 'setRecoveryKey':
      return setRecoveryKey(context, command.publicKey);
    case 'beginTimeline':
      return beginTimeline(context);
    case 'setClock':
      return setClock(context, command.downtimeMs, command.aheadMs);
    case 'planVersion':
      return planVersion(context, command.next);
    case 'setVersion':
      return setVersion(context, command.number, command.release);
    case 'updateSettings':
      state.settings = { ...state.settings, ...command.settings };
      return { code: 'ok', revision: index };
    case 'note':
      state.recorder.record(command.kind, command.id, null, null);
      return { code: 'ok', revision: index };
    case 'verify':
    case 'tick':
      return { code: 'ok', revision: index };
    default:
      return unreachable(command);
  }
}

/** Skips all epochs and sessions that may have been used after the state was saved. */
const TIMELINE_STEP = 2 ** 40;

function beginTimeline({ state, index }: ApplyContext): Outcome {
  state.epoch = epoch(state.epoch + TIMELINE_STEP);
  state.session = session(state.session + TIMELINE_STEP);
  state.hasOldLeases = true;
  state.recorder.timelineStart = index;
  return { code: 'ok', revision: index };
}
