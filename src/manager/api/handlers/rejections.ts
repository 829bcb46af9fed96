/** Turns the state machine's rejection of a command into the error that a user sees. */

import { getRule } from '../../../cluster/commands/table.ts';
import { MAX_CHANNELS } from '../../../model/channel.ts';
import type { Command, CommandOf, Rejection } from '../../../model/command.ts';
import { MAX_GROUP_LIMITS } from '../../../model/options/queue.ts';
import { MAX_PAUSED_GROUPS, MAX_QUEUES } from '../../../model/queue.ts';
import { isScheduleKey } from '../../../model/schedule.ts';
import { describeUnset } from '../../../model/secret.ts';
import {
  HISTORY_LIMITS,
  MAX_UNUSED_SIGNAL_BYTES,
  MAX_UNUSED_SIGNALS,
} from '../../../model/steps/history.ts';
import { findCarriedArchive } from '../../../model/tasks/archive.ts';
import { shell } from '../../../model/text/shell.ts';
import { type ErrorCode, fieldError, QuorateError } from '../../../protocol/errors.ts';
import type { Replica } from '../../replica/replica.ts';
import {
  channelNotFound,
  nodeNotFound,
  scheduleNotFound,
  secretNotFound,
  serviceNotFound,
  superseded,
  taskNotFound,
  volumeNotFound,
} from '../../shared/errors.ts';
import { formatMiB } from '../../shared/heap-capacity.ts';
import { type Caller, outOfScope } from '../../shared/roles.ts';
import { ownershipError } from '../access/node-owners.ts';

/** A command, together with the caller who proposed it and the replica that received it. */
export interface Proposal {
  readonly replica: Replica;
  readonly command: Command;
  readonly caller: Caller | null;
}

/** What a caller is told. PERF: not an Error, because a request can have 10,000 rejected tasks. */
interface Reason {
  readonly code: ErrorCode;
  readonly message: string;
  readonly retryAfterMs?: number | null;
  /** The field that is at fault, and what is wrong with that field. */
  readonly path?: QuorateError['path'];
  readonly reason?: string;
}

export const STATE_FULL_RETRY_MS = 5000;
const QUEUE_FULL_RETRY_MS = 1000;

const SIGNAL_REASONS = {
  noHandler: 'the task does not run a handler, and only handlers wait for signals',
  tooLarge: HISTORY_LIMITS,
  tooMany: `a task keeps at most ${MAX_UNUSED_SIGNALS} unused signals, with ${MAX_UNUSED_SIGNAL_BYTES} bytes together. Send the signal again when the handler has received some of the earlier signals`,
  stateFull: 'the state of the cluster is full. Try again when tasks have finished',
};

const sendsFiles = (command: Command): boolean =>
  command.type === 'submit' && findCarriedArchive(command.task) !== null;

/** One row for each way in which `apply` can reject a command. */
const REJECTIONS: {
  readonly [Code in Rejection['code']]: (
    rejection: Extract<Rejection, { readonly code: Code }>,
    proposal: Proposal,
  ) => Reason;
} = {
  taskNotFound: ({ taskId }) => taskNotFound(taskId),
  taskConflict: ({ code, taskId, isDeleted }, { command }) => ({
    code,
    message: isDeleted
      ? `task ${taskId} was just deleted, and its id is remembered for the retry window, or while other tasks need it: use another id, or try again later`
      : `task ${taskId} exists already with a different specification${sendsFiles(command) ? ', or the sent files or their times differ' : ''}: submit the new task under another id`,
  }),
  taskFinished: ({ code, taskId, state }, { command }) => ({
    code,
    message:
      command.type === 'retry'
        ? `task ${taskId} has succeeded: to run it again, use ${shell`quorate rerun ${taskId}`}, or submit it under another id`
        : `task ${taskId} is ${state} already: there is nothing to ${command.type}`,
  }),
  taskNotFinished: ({ code, taskId, state }, { command }) => ({
    code,
    message:
      command.type === 'retry'
        ? `task ${taskId} is still being cancelled: wait until the task has stopped, then retry it`
        : `task ${taskId} is ${state}, and only a finished task can be deleted: cancel it first`,
  }),
  taskNotPending: ({ code, taskId, state }) => ({
    code,
    message: `task ${taskId} is ${state}, and only a pending task can be changed`,
  }),
  retryDenied: ({ taskId, effect }, { caller }) => ({
    code: 'permissionDenied',
    message: `a retry of task ${taskId} would ${effect}, and token ${caller?.name} does not have the role or the queues for that: ask the submitter or an admin to retry the task`,
  }),
  retryRejected: ({ code, taskId, reason }) => ({
    code,
    message: `task ${taskId} cannot be retried: ${reason}`,
  }),
  signalRejected: ({ taskId, reason }) => ({
    code: reason === 'stateFull' ? reason : 'invalidRequest',
    message: `task ${taskId} cannot get the signal: ${SIGNAL_REASONS[reason]}`,
  }),
  notSleeping: ({ code, taskId, name }) => ({
    code,
    message: `task ${taskId} is not in a sleep named ${JSON.stringify(name)}: see what it waits for with ${shell`quorate explain ${taskId}`}`,
  }),
  uniqueConflict({ code, taskId, key, holder }, { replica }) {
    const scheduleId = replica.state.tasks.get(holder)?.options.scheduleId;
    const reason = isScheduleKey(key, scheduleId)
      ? `the runs of schedule ${scheduleId} must not overlap, and its run ${holder} has not finished. Wait for that run, or cancel it`
      : `task ${holder} has the unique key ${JSON.stringify(key)}`;
    return { code, message: `task ${taskId} was not accepted: ${reason}` };
  },
  deadlineExceeded({ code, taskId, deadline }) {
    const verb = deadline === 'startDeadline' ? 'start' : 'end';
    const message = `task ${taskId} cannot ${verb} before its deadline (${deadline}): submit the task with a later deadline`;
    return { code, message };
  },
  dependencyNotFound: ({ code, taskId, dependency }, { command }) => ({
    code,
    message:
      command.type === 'retry'
        ? `task ${taskId} cannot be retried: it needs the outcome or the value of its dependency ${dependency}, which is no longer kept. Submit it as a new task`
        : `task ${taskId} depends on ${dependency}, and there is no such task: it was never submitted, or was deleted. Submit the dependency first, or submit both tasks in one workflow`,
  }),

  queueFull: ({ code, queue, maxPending }, { command }) => ({
    code,
    message: `${nameSubject(command)} was rejected: queue ${queue} has reached its maxPending of ${maxPending}. Try again later, or raise maxPending with quorate queues set`,
    retryAfterMs: QUEUE_FULL_RETRY_MS,
  }),
  tooManyQueues({ code, queue }, { command }) {
    const subject = command.type === 'upsertQueue' ? 'the settings' : nameSubject(command);
    const message = `${subject} would create queue ${queue}, but ${MAX_QUEUES} queues have settings or unfinished tasks. If you have a queue for each tenant, use groups instead. You can also remove the settings of unused queues with quorate queues reset`;
    return { code, message };
  },
  tooManyPauses: ({ code }, { command }) => ({
    code,
    message: `${nameSubject(command)}: too many queues are paused already; resume some queues, or pause the whole cluster instead`,
  }),
  tooManyPausedGroups: ({ queue }) => ({
    code: 'tooManyPauses',
    message: `queue ${queue} has ${MAX_PAUSED_GROUPS} paused groups already. Nothing was changed: resume some groups, or pause the whole queue instead`,
  }),
  tooManyGroupLimits: ({ queue }) => ({
    code: 'invalidRequest',
    message: `groupLimits: queue ${queue} would have more than ${MAX_GROUP_LIMITS} entries. Nothing was changed: remove some entries by setting them to null, or use several queues`,
  }),
  haltNeedsOrder: ({ queue }) => ({
    code: 'invalidRequest',
    message: `haltOnFailure: only ordered groups can halt, and queue ${queue} would not be ordered. Nothing was changed: set both ordered and haltOnFailure, or neither`,
  }),
  invalidLimiter: ({ queue, limitedBy, problem }) => {
    const reasons = {
      self: `queue ${queue} cannot name itself. Nothing was changed: name another queue, or leave limitedBy out`,
      unknown: `queue ${limitedBy} has no settings, so it has no limit to share. Nothing was changed: correct the name, or first give ${limitedBy} a concurrency or a rateLimit`,
      limiterIsSharer: `queue ${limitedBy} has a limitedBy itself, and limits cannot form a chain or a circle. Nothing was changed: name the queue that has the limit`,
      hasSharers: `other queues are limited by ${queue}, and limits cannot form a chain or a circle. Nothing was changed: first change the limitedBy of those queues`,
    };
    return fieldError(['limitedBy'], reasons[problem]);
  },
  orderConflict: ({ code, queue, waiting }) => ({
    code,
    message: `queue ${queue} cannot become ordered now: ${waiting} of its tasks wait for other tasks, and could block their groups for ever. Nothing was changed: wait until the waiting tasks have started, or cancel them`,
  }),
  stateFull({ code, of, usedBytes, neededBytes, limitBytes, queue }, { command }) {
    if (queue !== undefined)
      return {
        code,
        message: `${nameSubject(command)} was rejected: queue ${queue} would hold over half of the cluster's state, and the space beyond ${formatMiB(limitBytes)} is kept for other queues. Add workers for this queue, cancel some of its tasks, or raise the limit: see quorate settings`,
        retryAfterMs: STATE_FULL_RETRY_MS,
      };

    const users = {
      nodes: 'nodes',
      tasks: 'unfinished tasks, schedules and unique keys',
      payloads: 'the large inputs and other stored data of unfinished tasks',
    }[of];
    const advice =
      of === 'nodes'
        ? 'Remove lost nodes'
        : 'Try again when tasks have finished, cancel some tasks';
    const flag = of === 'payloads' ? ' --max-payload-storage' : '';
    return {
      code,
      message: `${nameSubject(command)} was rejected: it needs ${neededBytes} bytes, and ${users} take ${formatMiB(usedBytes)} of the ${formatMiB(limitBytes)} allowed. ${advice}, or raise the limit: see quorate settings${flag}`,
      retryAfterMs: STATE_FULL_RETRY_MS,
    };
  },

  nodeNotFound: ({ nodeId }) => nodeNotFound(nodeId),
  nodeOwned: (rejection, { replica }) => ownershipError(replica, rejection),
  credentialRevoked: (rejection, { replica }) => ownershipError(replica, rejection),
  sessionSuperseded({ nodeId }, { replica, command }) {
    const session = 'session' in command ? command.session : undefined;
    return superseded(nodeId, session ?? 0, replica.state.nodes.get(nodeId));
  },

  scheduleNotFound: ({ id }) => scheduleNotFound(id),
  serviceNotFound: ({ id }) => serviceNotFound(id),
  serviceConflict: ({ code, id, reason }) => ({ code, message: `service ${id}: ${reason}` }),
  deploymentConflict: ({ code, application, reason }) => ({
    code,
    message: `application ${application}: ${reason}`,
  }),
  volumeNotFound: ({ id }) => volumeNotFound(id),
  volumeConflict: ({ code, id, reason }) => ({ code, message: `volume ${id}: ${reason}` }),
  channelNotFound: ({ id }) => channelNotFound(id),
  tooManyChannels: () => ({
    code: 'invalidRequest',
    message: `a cluster can have at most ${MAX_CHANNELS} channels: remove one with quorate channels delete`,
  }),
  secretNotFound: ({ id }) => secretNotFound(id),
  secretUnset: ({ code, id }) => ({ code, message: describeUnset(id) }),
  secretConflict: ({ code, id, reason }) => ({ code, message: `secret ${id}: ${reason}` }),
  ownerConflict: ({ code, kind, id, reason }) => ({ code, message: `${kind} ${id}: ${reason}` }),
  manifestRejected({ position, rejection }, proposal) {
    const { parts } = proposal.command as CommandOf<'applyManifest'>;
    return describeRejection(rejection, { ...proposal, command: parts[position] as Command });
  },

  outOfScope: ({ subject }, { caller }) => outOfScope(caller as Caller, subject),
  permissionDenied({ code, kind, id, usesSecret }, { caller }) {
    const reason = usesSecret
      ? 'uses a secret of its application'
      : 'runs a program or a container';
    const message = `${kind} ${id} ${reason}, and token ${caller?.name} has the role submit: use a token with the role execute`;
    return { code, message };
  },
  tokenNotFound: ({ code, id }) => ({
    code,
    message: `there is no token ${id}; quorate tokens lists them`,
  }),
  lastAdmin: ({ code, name }) => ({
    code,
    message: `${name} is the last admin token that is valid for another day, and without it nobody could create tokens. Create another admin token first: quorate tokens create NAME --role admin`,
  }),
  tokenNameConflict: ({ name }) => ({
    code: 'nameConflict',
    message: `there is already a token ${name}: revoke it, or choose another name`,
  }),
  tooManyTokens: () => ({
    code: 'overloaded',
    message: 'the cluster has too many tokens: revoke the tokens that you no longer need',
  }),

  stale: ({ reason }, { command }) =>
    command.type === 'addCa'
      ? {
          code: 'membershipChangeInProgress',
          message:
            'another caller has just rotated the CA: check the current CA, and try again if you still need a rotation',
        }
      : { code: 'internal', message: `${command.type} came too late (${reason}): try again` },
};

export const describeRejection = (rejection: Rejection, proposal: Proposal): Reason =>
  REJECTIONS[rejection.code](rejection as never, proposal);

/** Turns a rejection into an error. The rejection is the `cause`, so a handler can add details. */
export function toError(rejection: Rejection, proposal: Proposal): QuorateError {
  const { code, message, retryAfterMs, path, reason } = describeRejection(rejection, proposal);
  const field = path != null && { path, reason };
  return new QuorateError(code, message, retryAfterMs, { cause: rejection, ...field });
}

/** Names what a command acts on, such as `task a`. */
function nameSubject(command: Command): string {
  const { kind, id } = getRule(command).subject(command);
  return `${kind} ${id}`;
}
