/**
 * Services and schedules can use the variable `${cluster.managers}`
 * (model/services/managers-variable.ts). They may outlive the managers' addresses, so the leader
 * fills in the current addresses whenever it sends one of their tasks to a worker.
 */
import type { ClusterState } from '../../../cluster/state/state.ts';
import { getVersion, type Service } from '../../../model/service.ts';
import { fillManagers, rebindManagers } from '../../../model/services/managers-variable.ts';
import type { Task } from '../../../model/task.ts';
import {
  COMMAND_FIELDS,
  type FillableRun,
  mapRunTexts,
} from '../../../model/workflow-parameters.ts';
import type { Assignment } from '../../../protocol/schemas/workers.ts';
import { getRolloutVersion } from './services.ts';

interface Source {
  readonly state: ClusterState;
  formatManagers(): string;
}

export function withManagers(assignment: Assignment, task: Task, source: Source): Assignment {
  const { run } = assignment;
  if (run.type === 'handler') return assignment;
  if (task.options.serviceId !== null) return withServiceManagers(assignment, task, source);

  const { state } = source;
  if (!isScheduled(state, task)) return assignment;
  const addresses = source.formatManagers();
  return { ...assignment, run: mapRunTexts(run, (text) => fillManagers(text, addresses)) };
}

/** Whether a schedule has submitted the task, or the array or workflow that it belongs to. */
function isScheduled(state: ClusterState, { options, own }: Task): boolean {
  if (options.scheduleId !== '') return true;
  const parent = own.links?.parent && state.tasks.get(own.links.parent);
  return parent ? isScheduled(state, parent) : false;
}

/**
 * A task of a service is an instance, a *preflight* (which checks whether an instance could run on
 * a node), or the task that runs before a rollout. The first two use the instance's definition.
 */
function withServiceManagers(assignment: Assignment, task: Task, source: Source): Assignment {
  const { instance, preflight, config } = assignment;
  const service = source.state.services.byId.get(task.options.serviceId as string) as Service;
  const version = instance
    ? getVersion(service, instance.version)
    : getRolloutVersion(service, task.id);
  // This field says where the version uses the variable, if it does.
  if (version.managers === undefined) return assignment;

  const template = rebindManagers(version, source.formatManagers());
  const definition = instance || preflight ? template.task : template.beforeRollout;
  const run = (definition?.run ?? {}) as FillableRun;
  const texts = [...COMMAND_FIELDS, 'env' as const]
    .filter((field) => run[field] != null)
    .map((field) => [field, run[field]]);

  return {
    ...assignment,
    run: { ...assignment.run, ...Object.fromEntries(texts) },
    ...(template.files && { config: { ...config, files: template.files } }),
    ...(instance && { instance: { ...instance, healthCheck: template.healthCheck } }),
  };
}
