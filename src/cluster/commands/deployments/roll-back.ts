/*
 * Rolls an application back. Each successful deployment has left a step with what it replaced. To
 * go from deployment 5 to deployment 3, the two steps are merged, and the result is deployed like a
 * file: the services change now, and the schedules and removals follow when that has succeeded.
 */

import type { CommandOf, Outcome, Rejection } from '../../../model/command.ts';
import { toWallTime } from '../../../model/dates.ts';
import {
  type Deployment,
  type DeploymentChange,
  type DeploymentHistory,
  type DeploymentPlan,
  type FormerSchedule,
  type FormerService,
  findInterruptedRollback,
  getLatest,
  listRollbackTargets,
  type PendingSchedule,
} from '../../../model/deployment.ts';
import { ANONYMOUS_ACTOR } from '../../../model/event.ts';
import { listSecretIds } from '../../../model/secret.ts';
import { isSingleWriter, MAX_SERVICES } from '../../../model/service.ts';
import { shell } from '../../../model/text/shell.ts';
import { listServiceVolumes } from '../../queries/deployments/applications.ts';
import { findLiveService } from '../../queries/deployments/deployments.ts';
import type { ApplyContext, ClusterState } from '../../state/state.ts';
import { checkSchedule } from '../access/permissions.ts';
import { putService } from '../services/rollouts.ts';
import { checkSecrets } from '../services/secrets.ts';
import { checkVersionCount } from '../services/services.ts';
import { addDeployment, listChanges, toServiceChange } from './history.ts';
import {
  closeGates,
  planReturn,
  type ReturnPlan,
  restoreService,
  withFormer,
} from './revert-services.ts';

type Command = CommandOf<'rollbackApplication'>;

export interface Rollback extends ReturnPlan {
  /** All services that have changed since the target, including those that are kept. */
  readonly services: readonly FormerService[];
  readonly schedules: readonly FormerSchedule[];
}

/** What a rollback to the deployment `to` would change. */
export function planRollback(
  state: ClusterState,
  history: DeploymentHistory,
  to: number,
): Rollback {
  const newestFirst = history.steps.filter(({ number }) => number >= to).reverse();
  const entries = [
    ...(history.plan?.former ?? []),
    ...newestFirst.flatMap((step) => step.services),
  ];

  const byId = new Map<string, FormerService>();
  for (const entry of entries) {
    // A database that was updated and then pruned may only return with its newer code.
    const newer = byId.get(entry.id)?.before;
    const isPrunedWriter = newer && isSingleWriter(newer) && !findLiveService(state, entry.id);
    if (entry.isNew || !isPrunedWriter) byId.set(entry.id, withoutPins(entry));
  }

  const services = [...byId.values()];
  const schedules = newestFirst.flatMap((step) => step.schedules);
  const oldestSchedules = [...new Map(schedules.map((entry) => [entry.id, entry])).values()];
  return {
    ...planReturn(state, history.application, services, entries),
    services,
    schedules: oldestSchedules,
  };
}

/** The values that a pruned service used may have been revoked since, so it gets current values. */
function withoutPins(entry: FormerService): FormerService {
  if (entry.before === null) return entry;
  const { secrets: _, ...before } = entry.before;
  return { ...entry, before };
}

const conflict = (application: string, reason: string): Rejection => ({
  code: 'deploymentConflict',
  application,
  reason,
});

export function rollbackApplication(context: ApplyContext, command: Command): Outcome {
  const { state, index } = context;
  const { application, to, latest, requestId } = command;
  const history = state.deployments.byApplication.get(application);
  const isRepeat = history?.deployments.some((deployment) => deployment.requestId === requestId);
  if (isRepeat) return { code: 'ok', revision: index };

  // The API has chosen the target, and has checked the caller's rights to the old definitions.
  if (
    !history ||
    getLatest(history).revision !== latest ||
    !listRollbackTargets(history).includes(to)
  )
    return conflict(
      application,
      'its deployments have changed meanwhile: look at them, and try again',
    );

  const rollback = planRollback(state, history, to);
  const rejection =
    checkScheduleRights(context, command, rollback) ??
    checkRollback(context, application, rollback);
  if (rejection !== null) return rejection;

  const author = command.actor ?? ANONYMOUS_ACTOR;
  addRollback(context, history, rollback, { author, rollbackTo: to, requestId });
  return { code: 'ok', revision: index };
}

/**
 * Called when a failed deployment has been taken back. If that deployment had interrupted a
 * rollback, the schedules and the added services of the bad release are still there, so the
 * rollback begins again. Its author's rights were checked the first time.
 */
export function resumeRollback(context: ApplyContext, history: DeploymentHistory): void {
  const interrupted = findInterruptedRollback(history);
  if (interrupted === undefined) return;

  // A user who has removed or rolled back a single service does not want that to be undone.
  const hasUserSteppedIn = history.deployments
    .filter(({ number }) => number > interrupted.number)
    .some(({ failure }) => failure !== null && failure.cause !== 'rolloutFailed');
  if (hasUserSteppedIn) return;

  const { author, rollbackTo } = interrupted;
  if (rollbackTo === null || !listRollbackTargets(history).includes(rollbackTo)) return;

  const rollback = planRollback(context.state, history, rollbackTo);
  if (checkRollback(context, history.application, rollback) === null)
    addRollback(context, history, rollback, { author, rollbackTo, requestId: null });
}

function addRollback(
  context: ApplyContext,
  history: DeploymentHistory,
  rollback: Rollback,
  details: Pick<Deployment, 'author' | 'rollbackTo' | 'requestId'>,
): void {
  const { state } = context;
  const plan = beginRollback(context, history, rollback);
  const kept = listKeptChanges(state, history.application, rollback);
  const changes = [...listChanges(state, plan), ...kept];
  addDeployment(context, history, plan, { ...details, changes });
}

function checkScheduleRights(context: ApplyContext, command: Command, { schedules }: Rollback) {
  for (const { id } of schedules) {
    const rejection = checkSchedule(context, command, { kind: 'schedule', id });
    if (rejection !== null) return rejection;
  }
  return null;
}

function checkRollback(
  context: ApplyContext,
  application: string,
  { restored, schedules }: Rollback,
): Outcome | null {
  const { state } = context;

  const recreated = restored.filter(({ id }) => !state.services.byId.has(id));
  if (state.services.byId.size + recreated.length > MAX_SERVICES)
    return conflict(
      application,
      `the cluster would have over ${MAX_SERVICES} services: remove some`,
    );

  for (const { id, before } of restored) {
    const names = before.settings.replicas === 0 ? [] : listServiceVolumes(before.template);
    const deleted = names.find((name) => !state.volumes.byName.has(name));
    if (deleted !== undefined)
      return conflict(
        application,
        `service ${id} used volume ${deleted}, which does not exist: to start with an empty one, run ${shell`quorate volumes create ${deleted} NODE`}`,
      );

    const rejection =
      checkSecrets(state, listSecretIds(before.template.task)) ?? checkVersionCount(context, id);
    if (rejection !== null) return rejection;
  }

  for (const { before } of schedules) {
    const rejection = checkSecrets(state, listSecretIds(before?.task.options ?? {}));
    if (rejection !== null) return rejection;
  }
  return null;
}

/** Gives the services their old versions, and returns the plan for the rest. */
function beginRollback(
  context: ApplyContext,
  { application, plan: running }: DeploymentHistory,
  rollback: Rollback,
): DeploymentPlan {
  const { state } = context;
  const { restored, removed, schedules } = rollback;
  const ids = restored.map(({ id }) => id);
  const former = withFormer(state, application, running?.former ?? [], ids);

  closeGates(context, rollback, `a rollback of application ${application}`);
  // What an unfinished deployment has added has never been part of the application, and goes now.
  for (const service of removed) {
    const isUnfinished = running?.former.some(({ id, isNew }) => isNew && id === service.id);
    if (isUnfinished) putService(context, { ...service, isRemoving: true });
  }

  const rollouts = restored.map((entry) => {
    const service = restoreService(context, entry, removed);
    putService(context, service);
    return { id: service.id, version: service.version };
  });

  return {
    rollouts,
    schedules: schedules.flatMap((entry) => toPending(state, entry) ?? []),
    prunedServices: removed.map(({ id }) => id).sort(),
    prunedSchedules: schedules.flatMap(({ id, before }) => (before === null ? id : [])),
    former,
    isFirst: false,
  };
}

function toPending(
  { clockSegments, nowMs }: ClusterState,
  { before, wasPaused }: FormerSchedule,
): PendingSchedule | null {
  if (before === null) return null;

  // The leader will compute the due times of repeating schedules when the rollback has succeeded.
  const { trigger } = before;
  const isAhead = trigger.type === 'once' && trigger.at > toWallTime(clockSegments, nowMs);
  return {
    schedule: before,
    dueAt: isAhead ? trigger.at : null,
    adopts: false,
    isPaused: wasPaused,
  };
}

function listKeptChanges(
  state: ClusterState,
  application: string,
  { services, kept }: Rollback,
): DeploymentChange[] {
  return services.flatMap(({ id, isNew, before }) => {
    const reason = kept.get(id);
    const settings = before?.settings ?? findLiveService(state, id);
    if (reason === undefined || settings?.application !== application) return [];
    return { ...toServiceChange(settings, isNew ? 'remove' : 'update'), kept: reason };
  });
}
