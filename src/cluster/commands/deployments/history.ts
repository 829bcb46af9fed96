/* Stores the deployments of an application, and keeps their history within its bounds. */

import { partsOf } from '../../../model/access/scope.ts';
import {
  BEFORE_HISTORY,
  type Deployment,
  type DeploymentChange,
  type DeploymentHistory,
  type DeploymentPlan,
  getLatest,
  type KeptReason,
  listPlannedSchedules,
  type RollbackStep,
} from '../../../model/deployment.ts';
import type { ScheduleSpec } from '../../../model/schedule.ts';
import { getVersion, type ServiceSettings } from '../../../model/service.ts';
import {
  findLiveService,
  findPlan,
  listHeldSchedules,
} from '../../queries/deployments/deployments.ts';
import { isSame } from '../../queries/services/services.ts';
import { historyBytes } from '../../state/deployments.ts';
import type { ApplyContext, ClusterState } from '../../state/state.ts';

const MAX_DEPLOYMENTS = 20;
const MAX_ROLLBACK_STEPS = 10;
const MAX_HISTORY_BYTES = 1 << 20;

/** Stores a history, and holds back the runs of exactly those schedules that must wait for it. */
export function putHistory({ state, index }: ApplyContext, history: DeploymentHistory): void {
  const mayHaveBeenHeld = listPlannedSchedules(findPlan(state, history.application));
  const held = new Set(listHeldSchedules(state, history));
  for (const id of [...mayHaveBeenHeld, ...held]) {
    const schedule = state.schedules.get(id);
    if (schedule?.task.options.application !== history.application) continue;
    const isPruned = held.has(id);
    // The new revision makes a run stale that the leader has already proposed.
    if (isPruned !== (schedule.isPruned ?? false))
      state.schedules.update(id, { isPruned, revision: index });
  }

  state.deployments.put(trim(state, history));
}

/** The last two deployments always stay, because a client may be waiting for either of them. */
function trim(state: ClusterState, history: DeploymentHistory): DeploymentHistory {
  const deployments = history.deployments.slice(-MAX_DEPLOYMENTS);
  const steps = [...history.steps];
  const isTooLarge = (): boolean =>
    historyBytes({ ...history, deployments, steps, plan: null }) > MAX_HISTORY_BYTES;

  while (steps.length > MAX_ROLLBACK_STEPS || (steps.length > 1 && isTooLarge()))
    dropOneStep(state, steps);
  while (deployments.length > 2 && isTooLarge()) deployments.shift();
  return { ...history, deployments, steps };
}

/**
 * Usually drops the oldest step. But after many files that changed only a schedule, that step may
 * be the last way back to other code. It then takes over the step that follows it, so that only the
 * deployment between the two becomes unreachable.
 */
function dropOneStep(state: ClusterState, steps: RollbackStep[]): void {
  const [oldest, next] = steps;
  const isPreviousRelease = steps.findLastIndex((step) => returnsToOtherCode(state, step)) === 0;

  // The newest step always stays as it is, because a plain rollback takes that step.
  if (oldest && next && isPreviousRelease && steps.length > 2) {
    const services = mergeById(oldest.services, next.services);
    const schedules = mergeById(oldest.schedules, next.schedules);
    steps.splice(0, 2, { number: oldest.number, services, schedules });
  } else steps.shift();
}

/** Whether the step would add, remove or replace instances, and not only change their settings. */
const returnsToOtherCode = (state: ClusterState, { services }: RollbackStep): boolean =>
  services.some(({ id, before }) => {
    const service = findLiveService(state, id);
    return !service || !before || !isSame(before.template, getVersion(service).template);
  });

/** If both lists have an entry for an id, a rollback needs the older entry. */
function mergeById<Entry extends { readonly id: string }>(
  older: readonly Entry[],
  newer: readonly Entry[],
): Entry[] {
  const ids = new Set(older.map(({ id }) => id));
  return [...older, ...newer.filter(({ id }) => !ids.has(id))];
}

/** `hasRun` says whether the application is already running, and so has a state to return to. */
export function createHistory(
  state: ClusterState,
  application: string,
  hasRun: boolean,
): DeploymentHistory {
  forgetEmptyApplications(state);
  const current = hasRun ? BEFORE_HISTORY : null;
  return { application, deployments: [], plan: null, current, steps: [] };
}

/**
 * An application whose parts were removed one by one leaves its history behind. Dropping those
 * whenever a history is created bounds their number. PERF: O(services + schedules).
 */
function forgetEmptyApplications({ deployments, services, schedules }: ClusterState): void {
  const empty = new Set(deployments.byApplication.keys());
  for (const { application = '' } of services.byId.values()) empty.delete(application);
  for (const { task } of schedules.values()) empty.delete(task.options.application);
  for (const application of empty) {
    if (!deployments.open.has(application)) deployments.remove(application);
  }
}

/** Stores a new deployment, which ends the previous deployment if that is unfinished. */
export function addDeployment(
  context: ApplyContext,
  before: DeploymentHistory,
  plan: DeploymentPlan,
  details: Pick<Deployment, 'author' | 'changes' | 'rollbackTo' | 'requestId'>,
): DeploymentHistory {
  const { state, index } = context;
  const previous = before.deployments.at(-1);
  let ended = before;
  if (previous?.state === 'progressing') ended = withState(state, before, { state: 'superseded' });
  if (previous?.state === 'rollingBack') ended = withState(state, before, { state: 'failed' });

  const deployment: Deployment = {
    ...details,
    number: (previous?.number ?? 0) + 1,
    state: 'progressing',
    revision: index,
    startedAt: state.nowMs,
    finishedAt: null,
    failure: null,
  };
  const history = { ...ended, plan, deployments: [...ended.deployments, deployment] };
  recordEvent(state, history, null);
  putHistory(context, history);
  return history;
}

/** Changes the state of the latest deployment, and records the event. The caller stores it. */
export function withState(
  state: ClusterState,
  before: DeploymentHistory,
  update: Pick<Deployment, 'state'> & Partial<Pick<Deployment, 'failure' | 'changes'>>,
): DeploymentHistory {
  const latest = getLatest(before);
  const finishedAt = update.state === 'rollingBack' ? null : state.nowMs;
  const deployments = before.deployments.with(-1, { ...latest, ...update, finishedAt });
  const history = { ...before, deployments };
  recordEvent(state, history, latest.state);
  return history;
}

function recordEvent(
  { recorder }: ClusterState,
  history: DeploymentHistory,
  before: string | null,
) {
  const { application } = history;
  const { number, state } = getLatest(history);
  recorder.record('deployment', `${application}:${number}`, before, state, `${application}.*`);
}

type Action = DeploymentChange['action'];
const NO_DETAILS = { fields: [], version: null, kept: null } as const;

export const toServiceChange = (
  { id, queue }: ServiceSettings,
  action: Action,
): DeploymentChange => ({ kind: 'service', id, queues: [queue], action, ...NO_DETAILS });

export function toScheduleChange({ id, task }: ScheduleSpec, action: Action): DeploymentChange {
  const queues = [...new Set(partsOf(task).map(({ queue }) => queue))];
  return { kind: 'schedule', id, queues, action, ...NO_DETAILS };
}

/** The changes that a plan makes, as the history shows them. */
export function listChanges(state: ClusterState, plan: DeploymentPlan): DeploymentChange[] {
  const { services, schedules } = state;
  const created = new Set(plan.former.flatMap(({ id, isNew }) => (isNew ? id : [])));
  const changes: DeploymentChange[] = [];

  for (const { id, version } of plan.rollouts) {
    const service = services.byId.get(id);
    const action = created.has(id) ? 'create' : 'update';
    if (service) changes.push({ ...toServiceChange(service, action), version });
  }
  for (const { schedule } of plan.schedules)
    changes.push(toScheduleChange(schedule, schedules.get(schedule.id) ? 'update' : 'create'));

  for (const service of plan.prunedServices.flatMap((id) => services.byId.get(id) ?? []))
    changes.push(toServiceChange(service, 'remove'));
  for (const schedule of plan.prunedSchedules.flatMap((id) => schedules.get(id) ?? []))
    changes.push(toScheduleChange(schedule, 'remove'));
  return changes;
}

/** Notes which services or which schedules were left as they are. */
export const withKept = (
  changes: readonly DeploymentChange[],
  kind: DeploymentChange['kind'],
  reasons: ReadonlyMap<string, KeptReason>,
): DeploymentChange[] =>
  changes.map((change) =>
    change.kind === kind ? { ...change, kept: reasons.get(change.id) ?? change.kept } : change,
  );
