/** Describes the steps of a plan, which `quorate cluster apply` prints before it begins. */
import { formatFirst, pluralize } from '../../model/text/counts.ts';
import type { TaskView } from '../../protocol/schemas/tasks.ts';
import { formatTime } from '../../terminal/output.ts';
import { runsManager } from '../layout.ts';
import { getVersion } from './facts.ts';
import { listNames, type Step } from './plan.ts';

export type RunningTask = Pick<
  TaskView,
  'id' | 'kind' | 'maxAttempts' | 'exclusive' | 'volumes' | 'serviceId'
> & { readonly run: { readonly type: string } };

const MAX_LISTED = 5;

const formatTaskIds = (tasks: readonly RunningTask[]): string =>
  formatFirst(tasks, MAX_LISTED, ({ id }) => id);

function formatServiceIds(instances: readonly RunningTask[]): string {
  const ids = new Set(instances.map(({ id, serviceId }) => serviceId ?? id));
  return formatFirst([...ids], MAX_LISTED);
}

const survivesRestart = ({ run, exclusive }: RunningTask): boolean =>
  run.type === 'container' && !exclusive;
const canMove = ({ volumes, exclusive }: RunningTask): boolean =>
  volumes.length === 0 && !exclusive;

/** What a restart of the worker does to these tasks (docs/operations/upgrade.md). */
export function describeInterruptions(tasks: readonly RunningTask[]): string[] {
  const jobs = tasks.filter(({ kind }) => kind !== 'instance');
  const repeated = jobs.filter(({ maxAttempts }) => maxAttempts !== 1);
  const failing = jobs.filter(({ maxAttempts }) => maxAttempts === 1);

  const stopping = tasks.filter((task) => task.kind === 'instance' && !survivesRestart(task));
  const down = stopping.filter((instance) => !canMove(instance));
  const moving = stopping.filter(canMove);

  const lines: string[] = [];
  if (repeated.length > 0)
    lines.push(
      `${pluralize(repeated.length, 'task')} will be interrupted and run again, unless finished within the drain timeout: ${formatTaskIds(repeated)}`,
    );
  if (failing.length > 0)
    lines.push(
      `${pluralize(failing.length, 'task')} with maxAttempts: 1 will fail, unless finished within the drain timeout: ${formatTaskIds(failing)}`,
    );
  if (down.length > 0)
    lines.push(`These services will be down during the restart: ${formatServiceIds(down)}`);
  if (moving.length > 0)
    lines.push(
      `The programs of these services will move, or will be down if no other node has room: ${formatServiceIds(moving)}`,
    );
  return lines;
}

export function describeStep(step: Step): string {
  switch (step.kind) {
    case 'prepare':
      return step.hasRun
        ? `Wait until ${step.machine.name} is back from the reboot that the prepare script has begun.`
        : `Run the prepare script on ${step.machine.name}.`;
    case 'upload':
      return `Upload release ${getVersion(step.machines[0]?.wanted.release ?? '')} to ${listNames(step.machines)}.`;
    case 'check':
      return `Check the settings of ${listNames(step.machines)}.`;
    case 'backup':
      return 'Save a backup on this computer.';
    case 'create':
      return `Create a new cluster on ${step.machine.name}.`;
    case 'restore': {
      const { backup, createdAt, clusterId, isDrill } = step.record;
      const subject = isDrill ? 'an independent copy of cluster' : 'cluster';
      return `Restore ${subject} ${clusterId} on ${step.machine.name}, as it was at ${formatTime(createdAt)} (the backup ${backup}).`;
    }
    case 'rejoin':
      return `Restart ${step.machine.name}, so that it serves the restored cluster. It keeps its volumes.`;
    case 'start':
      return `Start the members that are down: ${listNames(step.starts.map(({ machine }) => machine))}.`;
    case 'confirm':
      return `Wait until ${step.machine.name} is healthy, because its last start has not been confirmed yet.`;
    case 'update':
      return `Update the files of ${step.machine.name}, without a restart.`;
    case 'join': {
      if (!step.isWiped) return `Add ${step.machine.name} as a new ${step.machine.role}.`;
      const action = `Let ${step.machine.name} join again under its old name, because its disk is empty.`;
      if (!runsManager(step.machine)) return action;
      return `${action} It can do so once the previous manager has been unreachable for replaceAfter, by default a minute.`;
    }
    case 'restart': {
      const action = `Restart ${step.machine.name} (${step.reasons.join('; ')}).`;
      if (!step.isOutage) return action;
      return `${action} This is an outage: the cluster has too few managers to accept any work during the restart.`;
    }
  }
}
