import { pruneCas, addCa, putToken, removeToken, setRecoveryKey } from './access.js';
import { endOverdue } from './deadlines.js';
import type { CommandBatch, Command, Outcome } from '../../model/command.js';
import { epoch, type Revision, session } from '../../model/ids.js';
import { invariant, unreachable } from '../../model/invariant.js';
import { setClock } from './clock.js';
import { issueCertificate } from './node-owners.js';
import { loseNode, registerNode, removeNode, setDraining } from './nodes.js';
import { anyPlaceable, releaseDue } from '../state/queue.js';
import { report } from './reports.js';
import {
  pauseSchedule,
  putSchedule,
  removeSchedule,
  resumeSchedule,
  runSchedule,
} from './schedules.js';
import { retryTask } from './retry.js';
import { pause } from './pause.js';
import { addLogin, removeLogin } from './logins.js';
import { rejectUnlessHandler } from './permissions.js';
import type { Applied, ClusterState, FinishedLookup, Turn } from '../state/state.js';
import { submit } from './submit.js';
import { assign, cancel, forgetTasks, timeoutAttempt } from './tasks.js';
import { planVersion, setVersion } from './versions.js';

export type { Applied, ClusterEvent, FinishedLookup } from '../state/state.js';

/**
 * Applies the commands of one log entry. It is pure and deterministic, and gives every command an
 * outcome. It throws only if the state itself is broken. `index` is the log index of the block and
 * becomes the revision.
 */
export function applyBlock(
  state: ClusterState,
  block: CommandBatch,
  index: Revision,
  lookup: FinishedLookup,
): Applied {
  invariant(index > state.revision, 'a block is applied once, and in order', index, state.revision);
  state.tasks.compact();
  state.revision = index;
  if (block.at > state.nowMs) state.nowMs = block.at;
  const turn: Turn = { state, index, lookup, events: [], placeable: false };
  const { history } = state;
  history.begin(index, state.nowMs, state.queuedSeq, lookup);
  endOverdue(turn);
  state.uniques.forgetOver(state.nowMs, KEYS_PER_BLOCK_MAX);
  if (releaseDue(state.queues, state.nowMs)) turn.placeable = true;
  const outcomes: Outcome[] = [];
  for (const command of block.commands) {
    history.by(command);
    const outcome = applyCommand(turn, command);
    if ('revision' in outcome) history.done(command);
    outcomes.push(outcome);
  }
  if (turn.placeable && anyPlaceable(state.queues)) turn.events.push({ type: 'placeable' });
  return { outcomes, events: turn.events };
}

/** How many expired unique keys one block deletes, which limits the size of the next write. */
const KEYS_PER_BLOCK_MAX = 2000;

function applyCommand(turn: Turn, command: Command): Outcome {
  const { state, index } = turn;
  const rejection = command.handlersOnly === true ? rejectUnlessHandler(turn, command) : null;
  if (rejection !== null) return rejection;
  switch (command.type) {
    case 'submit':
      return submit(turn, command.task);
    case 'cancel':
      return cancel(turn, command.taskId, command.reason);
    case 'retry':
      return retryTask(turn, command.taskId);
    case 'pause':
    case 'resume':
      return pause(turn, command.handler, command.type === 'pause');
    case 'registerNode':
      return registerNode(turn, command);
    case 'report':
      return report(turn, command.nodeId, command.session, command.items);
    case 'assign':
      return assign(turn, command.pairs);
    case 'setDraining':
      return setDraining(turn, command.nodeId, command.draining);
    case 'loseNode':
      return loseNode(turn, command.nodeId, command.session, command.reason);
    case 'removeNode':
      return removeNode(turn, command.nodeId, command.session ?? null);
    case 'timeoutAttempt':
      return timeoutAttempt(turn, command.taskId, command.epoch);
    case 'purge':
      return forgetTasks(turn, command.upTo);
    case 'putSchedule':
      return putSchedule(turn, command);
    case 'removeSchedule':
      return removeSchedule(turn, command);
    case 'pauseSchedule':
      return pauseSchedule(turn, command);
    case 'resumeSchedule':
      return resumeSchedule(turn, command);
    case 'runSchedule':
      return runSchedule(turn, command);
    case 'login':
      return addLogin(turn, command.tokenId, command.login);
    case 'logout':
      return removeLogin(turn, command.tokenId, command.hash);
    case 'putToken':
      return putToken(turn, command.token);
    case 'removeToken':
      return removeToken(turn, command.id);
    case 'issueCertificate':
      return issueCertificate(turn, command);
    case 'addCa':
      return addCa(turn, command.ca, command.after);
    case 'pruneCas':
      return pruneCas(turn);
    case 'setRecoveryKey':
      return setRecoveryKey(turn, command.publicKey);
    case 'beginTimeline':
      return beginTimeline(turn);
    case 'setClock':
      return setClock(turn, command.downtimeMs, command.aheadMs);
    case 'planVersion':
      return planVersion(turn, command.next);
    case 'setVersion':
      return setVersion(turn, command.number, command.release);
    case 'updateSettings':
      state.settings = { ...state.settings, ...command.settings };
      return { code: 'ok', revision: index };
    case 'note':
      state.history.other(command.kind, command.id, null, null);
      return { code: 'ok', revision: index };
    case 'tick':
      return { code: 'ok', revision: index };
    default:
      return unreachable(command);
  }
}

/** Skips all epochs and sessions that may have been used after the state was saved. */
const ERA_STEP = 2 ** 40;

function beginTimeline({ state, index }: Turn): Outcome {
  state.epoch = epoch(state.epoch + ERA_STEP);
  state.session = session(state.session + ERA_STEP);
  state.history.eraBegan = index;
  return { code: 'ok', revision: index };
}
