/* The table of all commands. apply.ts looks up each command here, checks it, and applies it. */

import { toScope } from '../../model/access/scope.ts';
import type { Command, CommandOf, Outcome, Rejection, Subject } from '../../model/command.ts';
import { ANONYMOUS_ACTOR } from '../../model/event.ts';
import { type EventAction, MANAGER_ACTIONS, OTHER_ACTIONS } from '../../model/event-types.ts';
import { epoch, session } from '../../model/ids.ts';
import { toSecretId } from '../../model/secret.ts';
import { WORKER_OF_NODE } from '../codec/event-writer.ts';
import { checkApplication } from '../queries/deployments/applications.ts';
import type { Reader } from '../queries/workflows/workflows.ts';
import type { ApplyContext } from '../state/state.ts';
import {
  addCa,
  addLogin,
  pruneCa,
  putToken,
  removeLogin,
  removeToken,
  setRecoveryKey,
} from './access/credentials.ts';
import {
  checkCertificate,
  checkCluster,
  checkQueue,
  checkQueueChange,
  checkSchedule,
  checkSecret,
  checkService,
  checkServiceUpsert,
  checkTask,
  checkVolume,
} from './access/permissions.ts';
import { deleteBackup, recordBackup, setBackupStore } from './backups/store.ts';
import {
  advanceRestore,
  backUpVolume,
  recordVolumeBackup,
  restoreVolume,
} from './backups/volumes.ts';
import { muteChannels, putChannel, recordChannel, removeChannel } from './channels.ts';
import { setClock } from './clock.ts';
import { planVersion, setVersion } from './cluster-version.ts';
import { advanceDeployment } from './deployments/advance.ts';
import { applyManifest } from './deployments/apply-manifest.ts';
import { changeServiceByHand } from './deployments/manual-changes.ts';
import { rollbackApplication } from './deployments/roll-back.ts';
import { issueCertificate } from './nodes/owners.ts';
import { loseNode, registerNode, removeNode, setDraining } from './nodes/registry.ts';
import { resumeAfter } from './queues/ordered-groups.ts';
import { pause, pauseGroup, resume, resumeGroup } from './queues/pause.ts';
import { resetQueue, upsertQueue } from './queues/settings.ts';
import { isJoined } from './repeated-calls.ts';
import { catchUpSchedule, runSchedule, triggerSchedule } from './schedules/runs.ts';
import { removeSchedule, setSchedulePaused, upsertSchedule } from './schedules/schedules.ts';
import { reconcileService } from './services/reconcile.ts';
import { removeSecret, revertSecret, setSecrets } from './services/secrets.ts';
import { upsertService } from './services/services.ts';
import { signal, wake } from './steps/signals.ts';
import { assign } from './tasks/assign.ts';
import { timeoutAttempt } from './tasks/attempts.ts';
import { cancel, cancelUnlessStarted, expireLease } from './tasks/finish.ts';
import { preempt } from './tasks/preemption.ts';
import { deleteTask, purgeTasks } from './tasks/purge.ts';
import { report } from './tasks/reports.ts';
import { retryTask, undoFinished } from './tasks/retry.ts';
import { checkRetryRights } from './tasks/retry-rights.ts';
import { submit } from './tasks/submit.ts';
import { updateTask } from './tasks/update.ts';
import { createVolume, deleteVolume, distrustVolumes, moveVolume } from './volumes/volumes.ts';

/** All that the managers need to know about one type of command. */
export interface CommandRule<C extends Command = Command> {
  apply(context: ApplyContext, command: C): Outcome;
  /**
   * What the command is about. Errors name this subject, and so does the event that is recorded if
   * a caller's command has changed nothing else.
   */
  subject(command: C): Subject;
  /**
   * Checks a command with a `scope` or `handlersOnly` (permissions.ts). Default: the command
   * concerns the whole cluster, so every scope is too narrow.
   */
  permit?(reader: Reader, command: C, subject: Subject): Rejection | null;
  /** The actor of its events, if the command names none. Default: null, for the managers. */
  actor?(command: C): string;
  /** The command needs more disk space, so it is rejected while most disks are nearly full. */
  readonly grows?: true;
  /** The command's type never appears as the action of an event. */
  readonly silent?: true;
}

// These functions build the subjects of the rows below.
const task = ({ taskId }: { readonly taskId: string }): Subject => ({ kind: 'task', id: taskId });
const node = ({ nodeId }: { readonly nodeId: string }): Subject => ({ kind: 'node', id: nodeId });
const queue = ({ queue: id }: { readonly queue: string | null }): Subject =>
  id === null ? { kind: 'cluster', id: '' } : { kind: 'queue', id };
const queueByName = ({ name }: { readonly name: string }): Subject => ({ kind: 'queue', id: name });
const byId =
  (kind: string) =>
  ({ id }: { readonly id: string }): Subject => ({ kind, id });
const only = (kind: string) => (): Subject => ({ kind, id: '' });
const deployment = ({ application }: { readonly application: string }): Subject => ({
  kind: 'deployment',
  id: application,
});
const schedule = byId('schedule');
const service = byId('service');
const token = byId('token');
const cluster = only('cluster');

const ok = ({ index }: ApplyContext): Outcome => ({ code: 'ok', revision: index });

/** One row for each type of command. A build rejects a log entry with a type that has no row. */
const COMMANDS: {
  readonly [Type in Command['type']]: CommandRule<CommandOf<Type>> &
    (Type extends EventAction ? { readonly silent?: never } : { readonly silent: true });
} = {
  submit: {
    apply: (context, command) => submit(context, command.task, command.callerId),
    subject: (command) => task({ taskId: command.task.id }),
    actor: (command) => command.task.options.submittedBy || ANONYMOUS_ACTOR,
    grows: true,
  },
  cancel: {
    apply(context, command) {
      const { taskId, reason, force, unlessStarted, unlessJoined } = command;
      if (unlessJoined && isJoined(context.state, taskId))
        return { code: 'stale', reason: `another caller has joined task ${taskId}` };
      if (unlessStarted) return cancelUnlessStarted(context, taskId, reason);
      const undone = force ? null : undoFinished(context, command);
      return undone ?? cancel(context, taskId, reason, { force });
    },
    subject: task,
    permit: checkTask,
  },
  retry: { apply: retryTask, subject: task, permit: checkRetryRights, grows: true },
  signal: { apply: signal, subject: task, permit: checkTask, grows: true },
  wake: { apply: wake, subject: task, permit: checkTask },
  updateTask: { apply: updateTask, subject: task, permit: checkTask },
  deleteTask: {
    apply: (context, { taskId, retryWindowMs }) =>
      deleteTask(context, taskId, { retryWindowMs, byUser: true }),
    subject: task,
    permit: checkTask,
  },
  // The API has selected the slots within the caller's scope, and a slot never passes to another
  // task.
  purge: { apply: purgeTasks, subject: cluster, permit: () => null },
  assign: { apply: (context, { pairs }) => assign(context, pairs), subject: cluster },
  preempt: { apply: preempt, subject: task },
  timeoutAttempt: { apply: timeoutAttempt, subject: task },
  expireLease: { apply: expireLease, subject: task },
  expireOldLeases: { apply: expireOldLeases, subject: cluster, silent: true },

  pause: { apply: pause, subject: queue, permit: checkQueue },
  resume: {
    apply: (context, command) =>
      command.after === undefined
        ? resume(context, command.queue)
        : resumeAfter(context, command.queue, command.after),
    subject: queue,
    permit: checkQueue,
  },
  pauseGroup: { apply: pauseGroup, subject: queue, permit: checkQueue },
  resumeGroup: { apply: resumeGroup, subject: queue, permit: checkQueue },
  upsertQueue: { apply: upsertQueue, subject: queueByName, permit: checkQueueChange },
  resetQueue: {
    apply: (context, { name }) => resetQueue(context, name),
    subject: queueByName,
    permit: checkQueueChange,
  },

  registerNode: { apply: registerNode, subject: node, actor: () => WORKER_OF_NODE },
  report: { apply: report, subject: node, actor: () => WORKER_OF_NODE },
  setDraining: { apply: setDraining, subject: node },
  loseNode: { apply: loseNode, subject: node },
  removeNode: { apply: removeNode, subject: node },

  upsertSchedule: {
    apply: upsertSchedule,
    subject: (command) => schedule(command.schedule),
    permit: checkSchedule,
  },
  removeSchedule: { apply: removeSchedule, subject: schedule, permit: checkSchedule },
  pauseSchedule: { apply: setSchedulePaused, subject: schedule, permit: checkSchedule },
  resumeSchedule: { apply: setSchedulePaused, subject: schedule, permit: checkSchedule },
  triggerSchedule: {
    apply: triggerSchedule,
    subject: schedule,
    permit: checkSchedule,
    grows: true,
  },
  catchUpSchedule: { apply: catchUpSchedule, subject: schedule },
  runSchedule: { apply: runSchedule, subject: schedule },

  // This command is silent, because each of its events has the type of a part as its action.
  applyManifest: {
    apply: (context, command) => applyManifest(context, command, checkPermission),
    subject: ({ application }) => ({ kind: 'application', id: application }),
    permit: ({ state }, { scope, application }) =>
      application === '' ? null : checkApplication(state, toScope(scope), application),
    silent: true,
  },
  upsertService: {
    apply: upsertService,
    subject: ({ settings }) => service(settings),
    permit: checkServiceUpsert,
  },
  scaleService: { apply: changeServiceByHand, subject: service, permit: checkService },
  restartService: { apply: changeServiceByHand, subject: service, permit: checkService },
  rollbackService: { apply: changeServiceByHand, subject: service, permit: checkService },
  removeService: { apply: changeServiceByHand, subject: service, permit: checkService },
  reconcileService: { apply: reconcileService, subject: service },
  advanceDeployment: { apply: advanceDeployment, subject: deployment },
  rollbackApplication: {
    apply: rollbackApplication,
    subject: deployment,
    permit: ({ state }, { scope, application }) =>
      checkApplication(state, toScope(scope), application),
  },

  createVolume: { apply: createVolume, subject: byId('volume'), permit: checkVolume },
  moveVolume: { apply: moveVolume, subject: byId('volume'), permit: checkVolume },
  deleteVolume: { apply: deleteVolume, subject: byId('volume'), permit: checkVolume },
  backUpVolume: { apply: backUpVolume, subject: byId('volume'), permit: checkVolume },
  recordVolumeBackup: { apply: recordVolumeBackup, subject: byId('volume') },
  restoreVolume: { apply: restoreVolume, subject: byId('volume'), permit: checkVolume },
  advanceRestore: { apply: advanceRestore, subject: byId('volume') },

  setSecrets: {
    apply: setSecrets,
    subject: ({ application }) => ({ kind: 'secret', id: toSecretId(application, '*') }),
    permit: checkSecret,
  },
  revertSecret: { apply: revertSecret, subject: byId('secret'), permit: checkSecret },
  removeSecret: { apply: removeSecret, subject: byId('secret'), permit: checkSecret },

  putChannel: {
    apply: putChannel,
    subject: ({ settings }) => ({ kind: 'channel', id: settings.name }),
  },
  removeChannel: { apply: removeChannel, subject: byId('channel') },
  recordChannel: { apply: recordChannel, subject: byId('channel'), silent: true },
  muteChannels: { apply: muteChannels, subject: () => ({ kind: 'channel', id: '*' }) },

  putToken: {
    apply: (context, command) => putToken(context, command.token),
    subject: (command) => token({ id: command.token.name }),
    grows: true,
  },
  removeToken: { apply: (context, { id }) => removeToken(context, id), subject: token },
  login: {
    apply: (context, { tokenId, login }) => addLogin(context, tokenId, login),
    subject: ({ tokenId }) => token({ id: tokenId }),
  },
  logout: {
    apply: (context, { tokenId, hash }) => removeLogin(context, tokenId, hash),
    subject: ({ tokenId }) => token({ id: tokenId }),
  },
  issueCertificate: {
    apply: issueCertificate,
    subject: byId('certificate'),
    permit: checkCertificate,
  },
  addCa: { apply: addCa, subject: only('ca') },
  pruneCa: { apply: pruneCa, subject: only('ca') },
  setRecoveryKey: {
    apply: (context, { publicKey }) => setRecoveryKey(context, publicKey),
    subject: only('recoveryKey'),
  },
  setBackupStore: { apply: setBackupStore, subject: only('backupStore') },
  recordBackup: { apply: recordBackup, subject: only('backup'), silent: true },
  deleteBackup: { apply: deleteBackup, subject: byId('backup') },

  beginTimeline: { apply: beginTimeline, subject: only('timeline') },
  setClock: { apply: setClock, subject: cluster, silent: true },
  planVersion: { apply: planVersion, subject: only('version'), silent: true },
  setVersion: { apply: setVersion, subject: only('version') },
  updateSettings: { apply: updateSettings, subject: only('settings') },
  note: { apply: note, subject: ({ kind, id }) => ({ kind, id }), silent: true },
  // These two change nothing themselves. `verify` marks the revision at which the managers compare
  // their states, and `tick` only advances the time, so that due work is done.
  verify: { apply: ok, subject: cluster },
  tick: { apply: ok, subject: cluster, silent: true },
};

export const COMMAND_TYPES = Object.keys(COMMANDS) as readonly Command['type'][];

export const getRule = ({ type }: Command): CommandRule => COMMANDS[type];

export const isCommandType = (type: unknown): type is Command['type'] =>
  typeof type === 'string' && Object.hasOwn(COMMANDS, type);

/** Every action that an event can have. */
export const EVENT_ACTIONS: readonly string[] = [
  ...Object.entries(COMMANDS).flatMap(([type, { silent }]) => (silent ? [] : [type])),
  ...MANAGER_ACTIONS,
  ...OTHER_ACTIONS,
];

/**
 * Rejects a command whose target is beyond its `scope` or `handlersOnly`, else returns null. The
 * API cannot decide this, because an earlier command in the log may still create or replace the
 * target.
 */
export function checkPermission(reader: Reader, command: Command): Rejection | null {
  if (command.scope === undefined && command.handlersOnly === undefined) return null;
  const { permit = checkCluster, subject } = getRule(command);
  return permit(reader, command, subject(command));
}

function expireOldLeases(context: ApplyContext): Outcome {
  context.state.hasOldLeases = false;
  return ok(context);
}

function updateSettings(context: ApplyContext, { settings }: CommandOf<'updateSettings'>): Outcome {
  context.state.settings = { ...context.state.settings, ...settings };
  return ok(context);
}

/** Only records an event. For an `exec`, the command line takes the place of the former state. */
function note(context: ApplyContext, { kind, id, exec }: CommandOf<'note'>): Outcome {
  const { recorder } = context.state;
  if (exec === undefined) recorder.record(kind, id, null, null);
  else recorder.record(kind, id, exec.command, 'exec', exec.queue, exec.nodeId);
  return ok(context);
}

/**
 * A new timeline skips this many epochs and sessions, because the old timeline may have used them
 * after its state was saved. The counters of later timelines are skipped by
 * manager/bootstrap/timeline-counters.ts.
 */
export const TIMELINE_GAP = 2 ** 40;

/** A *timeline* begins when a cluster goes on from a saved state, as after a restore. */
function beginTimeline(
  context: ApplyContext,
  { restoredFrom }: CommandOf<'beginTimeline'>,
): Outcome {
  const { state, index } = context;
  state.originId ??= restoredFrom ?? null;
  if (restoredFrom !== undefined) {
    state.access.copyOf = restoredFrom;
    state.dirty.access = true;
  }

  distrustVolumes(context);
  state.epoch = epoch(state.epoch + TIMELINE_GAP);
  state.session = session(state.session + TIMELINE_GAP);
  // Exclusive attempts that this state does not know may still run, until `expireOldLeases`.
  state.hasOldLeases = true;
  state.recorder.timelineStart = index;
  return { code: 'ok', revision: index };
}
