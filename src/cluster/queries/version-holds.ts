/* What a new version of a service waits for: its `dependsOn`, and then its `beforeRollout`. */
import { getVersion, type Service } from '../../model/service.js';
import type { ClusterState, TaskEntry } from '../state/state.js';
import { observe } from './services.js';

/** The service's `beforeRollout` task if it is unfinished. It may be that of an earlier version. */
export function findBeforeRollout({ tasks }: ClusterState, service: Service): TaskEntry | null {
  const task = service.beforeRolloutTaskId && tasks.get(service.beforeRolloutTaskId);
  // After a purge, another task may have taken the id.
  return task && task.options.serviceId === service.id ? task : null;
}

/** Whether the rollout of the desired version has failed before that had an instance. */
export const hasFailedWhileHeld = (service: Service): boolean =>
  service.rollout.state === 'failed' && getVersion(service).hold !== undefined;

type DependencyProblem = 'does not exist' | 'is being rolled out' | 'has no healthy instance';

function checkDependency(state: ClusterState, id: string): DependencyProblem | null {
  const service = state.services.byId.get(id);
  if (service === undefined || service.isRemoving) return 'does not exist';
  if (service.rollout.state === 'progressing' && service.replicas !== 0)
    return 'is being rolled out';
  for (const instance of state.services.instancesOf(id).values())
    if (observe(state, instance).state === 'healthy') return null;
  return 'has no healthy instance';
}

/** The first dependency that is not ready, or null. */
export function findAwaitedService(state: ClusterState, service: Service) {
  for (const id of service.dependsOn ?? []) {
    const problem = checkDependency(state, id);
    if (problem !== null) return { id, problem };
  }
  const { addresses } = getVersion(service).template;
  const unknown = addresses?.find((each) => state.services.findHost(each) === null);
  return unknown
    ? { id: unknown.service, problem: 'has not run yet, and so has no address' }
    : null;
}

/** Whether it waits for itself. `apply` rejects a cycle, but not one of two simultaneous files. */
export function isInCycle(state: ClusterState, service: Service): boolean {
  const seen = new Set<Service>();
  let each: Service | undefined = service;
  while (each !== undefined && getVersion(each).hold && !seen.has(each)) {
    seen.add(each);
    each = state.services.byId.get(findAwaitedService(state, each)?.id ?? '');
  }
  return each === service;
}

/** What to do now about the hold of the desired version or about a `beforeRollout` task, or null. */
export function findHoldAction(
  state: ClusterState,
  service: Service,
): 'cancelTask' | 'submitTask' | 'release' | null {
  const { hold, template } = getVersion(service);
  const task = findBeforeRollout(state, service);
  if (task !== null) {
    // A migration that has begun is not interrupted for another version.
    const isObsolete = task.id !== hold?.taskId && task.status.state === 'pending';
    return (isObsolete || service.isRemoving) && !task.status.cancelRequested ? 'cancelTask' : null;
  }
  if (service.isRemoving || hold?.taskId !== null) return null;
  if (findAwaitedService(state, service) !== null) return null;
  return template.beforeRollout === undefined ? 'release' : 'submitTask';
}

/** What the desired version waits for, and what to do about it; or null if it is not held. */
export function describeVersionHold(state: ClusterState, service: Service): string | null {
  const { hold } = getVersion(service);
  if (hold === undefined) return null;
  const waits = `version ${service.version} waits for`;
  const task = findBeforeRollout(state, service);
  if (task !== null) {
    const whose = task.id === hold.taskId ? 'its' : 'an earlier';
    const advice = task.status.state === 'pending' ? 'explain' : 'logs';
    return `${waits} ${whose} beforeRollout task, which is ${task.status.state}: quorate ${advice} ${task.id}`;
  }
  if (hold.taskId !== null)
    return `the beforeRollout task ${hold.taskId} has not succeeded: apply the service again to retry it`;
  const awaited = findAwaitedService(state, service);
  if (awaited === null) return `version ${service.version} is about to start`;
  return `${waits} service ${awaited.id}, which ${awaited.problem}`;
}
