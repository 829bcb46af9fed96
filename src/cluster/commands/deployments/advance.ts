/*
 * Takes the next step of a deployment (model/deployment.ts). The leader calls `findNextStep` to see
 * whether a command is needed, and `apply` calls it again, because the state may have moved on.
 */

import type { CommandOf, Outcome } from '../../../model/command.ts';
import {
  type DeploymentFailure,
  type DeploymentHistory,
  type DeploymentPlan,
  type FormerSchedule,
  type FormerService,
  findInterruptedRollback,
  getLatest,
  type KeptReason,
  type PendingSchedule,
} from '../../../model/deployment.ts';
import type { ScheduleId } from '../../../model/ids.ts';
import { toTriggerTime } from '../../../model/schedule.ts';
import { listSecretIds } from '../../../model/secret.ts';
import { isSingleWriter, type Service } from '../../../model/service.ts';
import { withOptions } from '../../../model/tasks/spec.ts';
import { unreachable } from '../../../model/util/invariant.ts';
import {
  findFailure,
  findLiveService,
  hasReturned,
  hasSucceeded,
} from '../../queries/deployments/deployments.ts';
import { listWaitingServices } from '../../queries/deployments/migration-order.ts';
import { listPrunedInTheWay } from '../../queries/deployments/pruned-services.ts';
import { isSame } from '../../queries/services/services.ts';
import type { ApplyContext, ClusterState } from '../../state/state.ts';
import { removeSchedule, setSchedulePaused, storeSchedule } from '../schedules/schedules.ts';
import { putService } from '../services/rollouts.ts';
import { checkSecrets } from '../services/secrets.ts';
import { putHistory, withKept, withState } from './history.ts';
import {
  closeGates,
  mayHaveChangedData,
  planReturn,
  restoreService,
  toFormer,
  toSharedFailure,
} from './revert-services.ts';
import { resumeRollback } from './roll-back.ts';

type Step =
  | { readonly type: 'complete'; readonly plan: DeploymentPlan }
  | { readonly type: 'fail'; readonly plan: DeploymentPlan; readonly failure: DeploymentFailure }
  | { readonly type: 'makeWay'; readonly plan: DeploymentPlan; readonly ids: readonly string[] }
  | { readonly type: 'endReturn' };

/** Returns null while the deployment has to wait. PERF: O(its services), unless it prunes any. */
export function findNextStep(
  state: ClusterState,
  history: DeploymentHistory,
  nowMs: number,
): Step | null {
  const { plan } = history;
  const deployment = getLatest(history);
  if (deployment.state === 'rollingBack')
    return hasReturned(state, deployment, nowMs) ? { type: 'endReturn' } : null;

  if (plan === null) return null;
  if (hasSucceeded(state, plan)) return { type: 'complete', plan };
  if (deployment.state === 'failed') return null;

  const failure = findFailure(state, plan);
  if (failure !== null) return { type: 'fail', plan, failure };

  for (const service of listMembers(state, plan)) {
    const ids = listPrunedInTheWay(state, service, nowMs);
    if (ids.length > 0) return { type: 'makeWay', plan, ids };
  }
  return null;
}

const listMembers = (state: ClusterState, { rollouts }: DeploymentPlan): Service[] =>
  rollouts.flatMap(({ id }) => findLiveService(state, id) ?? []);

export function advanceDeployment(
  context: ApplyContext,
  { application, number, step: planned, dueTimes }: CommandOf<'advanceDeployment'>,
): Outcome {
  const { state, index } = context;
  const history = state.deployments.open.get(application);
  const step = history && findNextStep(state, history, state.nowMs);
  if (!history || getLatest(history).number !== number || step?.type !== planned)
    return { code: 'stale', reason: `the deployment of ${application} has changed` };

  switch (step.type) {
    case 'complete':
      completeDeployment(context, history, step.plan, new Map(dueTimes));
      break;
    case 'fail':
      failDeployment(context, history, step.plan, withWaitingServices(state, step.failure));
      break;
    case 'makeWay':
      makeWay(context, history, step.plan, step.ids);
      break;
    case 'endReturn': {
      const ended = withState(state, history, { state: 'failed' });
      putHistory(context, ended);
      resumeRollback(context, ended);
      break;
    }
    default:
      unreachable(step);
  }
  return { code: 'ok', revision: index };
}

/** Removes pruned services early. The rollouts that have waited get their whole deadlines again. */
function makeWay(
  context: ApplyContext,
  history: DeploymentHistory,
  plan: DeploymentPlan,
  ids: readonly string[],
): void {
  const { state } = context;
  const former = removeServices(context, history, plan, ids);
  putHistory(context, { ...history, plan: { ...plan, former } });

  for (const service of listMembers(state, plan)) {
    const progressAt = Math.max(service.rollout.progressAt, state.nowMs);
    const rollout = { ...service.rollout, progressAt };
    putService(context, { ...service, rollout }, { isQuiet: true });
  }
}

/** Begins to remove pruned services, and returns the plan's `former` with these services. */
function removeServices(
  context: ApplyContext,
  history: DeploymentHistory,
  plan: DeploymentPlan,
  ids: readonly string[],
): FormerService[] {
  const { state } = context;
  const former = new Map(plan.former.map((entry) => [entry.id, entry]));
  for (const id of ids) {
    const service = findLiveService(state, id);
    if (service?.application !== history.application) continue;

    // A database that a superseded deployment has updated may only return with its newer code.
    let entry = former.get(id);
    if (entry === undefined || (entry.before && mayHaveChangedData(state, service, entry.before)))
      entry = toFormer(state, history.application, id);
    const isWriter = entry.before !== null && isSingleWriter(entry.before);
    former.set(id, isWriter ? { ...entry, isPrunedWriter: true } : entry);

    state.recorder.beginCommand({ type: 'removeService', id, actor: getLatest(history).author });
    putService(context, { ...service, isRemoving: true });
  }
  return [...former.values()];
}

/**
 * Lets a deployment succeed in the same command as its last rollout, so that a client which has
 * waited for the services finds the schedules too. If a schedule needs a new due time, the leader
 * has to compute that first.
 */
export function completeIfReady(context: ApplyContext, application = ''): void {
  const { state } = context;
  const history = state.deployments.open.get(application);
  if (!history?.plan || !hasSucceeded(state, history.plan)) return;

  const hasDueTimes = history.plan.schedules.every(({ schedule: { id, trigger }, dueAt }) => {
    if (isSame(state.schedules.get(id)?.trigger, trigger)) return true;
    return dueAt !== null && dueAt > toTriggerTime(trigger, state.clockSegments, state.nowMs);
  });
  if (hasDueTimes) completeDeployment(context, history, history.plan);
}

/** Stores the schedules, carries out the removals, and remembers how to take all of it back. */
export function completeDeployment(
  context: ApplyContext,
  before: DeploymentHistory,
  plan: DeploymentPlan,
  dueTimes: ReadonlyMap<ScheduleId, number> = new Map(),
): void {
  const { state } = context;
  const { application, current } = before;
  const { number, rollbackTo, changes, failure } = getLatest(before);

  const kept = new Map<string, KeptReason>();
  const pending: PendingSchedule[] = [];
  for (const entry of plan.schedules) {
    const dueAt = dueTimes.get(entry.schedule.id) ?? entry.dueAt;
    const obstacle = findScheduleObstacle(state, { ...entry, dueAt });
    if (obstacle === null) pending.push({ ...entry, dueAt });
    else kept.set(entry.schedule.id, obstacle);
  }

  // A first deployment that succeeds after all has left none of its services behind.
  const settled = failure === null ? changes : changes.map((change) => ({ ...change, kept: null }));
  const update = { changes: withKept(settled, 'schedule', kept), failure: null };
  const history = { ...withState(state, before, { ...update, state: 'succeeded' }), plan: null };
  const pruned = plan.prunedSchedules.filter(
    (id) => state.schedules.get(id)?.task.options.application === application,
  );
  const schedules = replaceSchedules(context, history, pending, pruned);
  const services = removeServices(context, history, plan, plan.prunedServices);

  if (rollbackTo !== null) {
    const steps = history.steps.filter((step) => step.number < rollbackTo);
    putHistory(context, { ...history, steps, current: rollbackTo });
  } else {
    const added = current === null ? [] : [{ number: current, services, schedules }];
    putHistory(context, { ...history, steps: [...history.steps, ...added], current: number });
  }
}

function findScheduleObstacle(
  { schedules }: ClusterState,
  { schedule, dueAt, adopts }: PendingSchedule,
): KeptReason | null {
  const existing = schedules.get(schedule.id);
  const owner = existing?.task.options.application;
  const isOwn = owner === schedule.task.options.application || (owner === '' && adopts);
  if (existing !== undefined && !isOwn) return 'changedByUser';
  return dueAt === null && !isSame(existing?.trigger, schedule.trigger) ? 'timePassed' : null;
}

/** Returns what the schedules were before. Their events name the author of the deployment. */
function replaceSchedules(
  context: ApplyContext,
  history: DeploymentHistory,
  pending: readonly PendingSchedule[],
  pruned: readonly ScheduleId[],
): FormerSchedule[] {
  const { state } = context;
  const actor = getLatest(history).author;
  const ids = [...pending.map(({ schedule }) => schedule.id), ...pruned];
  const former = ids.map((id) => toFormerSchedule(state, history.application, id));

  for (const { schedule, dueAt, isPaused } of pending) {
    const command = { type: 'upsertSchedule', schedule, dueAt, actor } as const;
    const isNew = state.schedules.get(schedule.id) === undefined;
    state.recorder.beginCommand(command);
    storeSchedule(context, command);
    if (isNew && isPaused) setSchedulePaused(context, { type: 'pauseSchedule', id: schedule.id });
  }
  for (const id of pruned) {
    const command = { type: 'removeSchedule', id, actor } as const;
    state.recorder.beginCommand(command);
    removeSchedule(context, command);
  }
  return former;
}

function toFormerSchedule(
  { schedules }: ClusterState,
  application: string,
  id: ScheduleId,
): FormerSchedule {
  const schedule = schedules.get(id);
  if (schedule === undefined) return { id, before: null, wasPaused: false };

  const { trigger, overlap, catchUp, startWithin = 0, paused } = schedule;
  // An adopted schedule stays in its application, even if it returns to its old definition.
  const task = withOptions(schedule.task, { application });
  return { id, before: { id, trigger, overlap, catchUp, startWithin, task }, wasPaused: paused };
}

/** A migration may have failed for lack of a new database, which the failure will remove again. */
function withWaitingServices(state: ClusterState, failure: DeploymentFailure): DeploymentFailure {
  const service = findLiveService(state, failure.serviceId);
  const isMigration = service?.beforeRolloutTaskId === failure.instanceId;
  if (!isMigration) return failure;
  return { ...failure, waitingIds: listWaitingServices(state, service).map(({ id }) => id) };
}

/** Drops the schedules and removals of the plan, and sends the services back. */
function failDeployment(
  context: ApplyContext,
  history: DeploymentHistory,
  plan: DeploymentPlan,
  failure: DeploymentFailure,
): void {
  const { state } = context;
  const isByUser = failure.cause !== 'rolloutFailed';
  const kept = plan.isFirst
    ? new Map<string, KeptReason>(plan.former.map(({ id }) => [id, 'noEarlierVersion']))
    : returnServices(context, history, plan, failure);
  if (isByUser) kept.set(failure.serviceId, 'changedByUser');

  const changes = withKept(getLatest(history).changes, 'service', kept);
  const next = plan.isFirst ? 'failed' : 'rollingBack';
  const maySucceedLater = plan.isFirst && !isByUser;
  putHistory(context, {
    ...withState(state, history, { state: next, failure, changes }),
    plan: maySucceedLater ? plan : null,
  });
}

/**
 * Suppose that a user rolls back from v2 to v1, and applies a fix before that rollback has ended.
 * `former` then has v2. But the user wanted to leave v2, so a failed fix must return to v1.
 */
function findReturnTargets(
  state: ClusterState,
  history: DeploymentHistory,
  former: readonly FormerService[],
): readonly FormerService[] {
  const rollback = findInterruptedRollback(history);
  if (rollback === undefined || rollback.rollbackTo === null) return former;

  const { rollbackTo, changes } = rollback;
  const restoredIds = new Set(changes.flatMap(({ id, version }) => (version === null ? [] : id)));
  const oldestFirst = history.steps
    .filter(({ number }) => number >= rollbackTo)
    .flatMap(({ services }) => services);

  return former.map((entry) => {
    const target = oldestFirst.find(({ id }) => id === entry.id);
    if (!target?.before || !restoredIds.has(entry.id)) return entry;
    const hasSecrets = checkSecrets(state, listSecretIds(target.before.template.task)) === null;
    return hasSecrets ? target : entry;
  });
}

/** Returns the services that cannot go back. */
function returnServices(
  context: ApplyContext,
  history: DeploymentHistory,
  { former }: DeploymentPlan,
  { serviceId }: DeploymentFailure,
): Map<string, KeptReason> {
  const { state } = context;
  const reason = `no successful rollout of ${serviceId}, so all of deployment ${getLatest(history).number} was taken back`;
  const planned = planReturn(state, history.application, findReturnTargets(state, history, former));

  for (const service of planned.removed) putService(context, { ...service, isRemoving: true });
  closeGates(context, planned, reason);

  for (const entry of planned.restored) {
    const before = state.services.byId.get(entry.id);
    const service = restoreService(context, entry, planned.removed);
    const hasRollback = before && before.version !== service.version && service.replicas !== 0;
    if (hasRollback) {
      // As a rollback, this cannot fail, which would lead to the deployment's version again.
      const failure = before.rollout.failure ?? toSharedFailure(state, before, reason);
      const rollout = { ...service.rollout, state: 'rollingBack', failure } as const;
      putService(context, { ...service, rollout });
    } else putService(context, service, { isQuiet: !before?.isRemoving });
  }
  return new Map(planned.kept);
}
