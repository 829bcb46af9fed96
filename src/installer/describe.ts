/** The text of a plan. */
import type { TaskView } from '../protocol/schemas/tasks.js';
import { formatTime, pluralize } from '../terminal/output.js';
import { getVersion } from './facts.js';
import { runsManager } from './layout.js';
import { listNames, type Step } from './plan.js';

export type RunningTask = Pick<
  TaskView,
  'id' | 'kind' | 'maxAttempts' | 'exclusive' | 'volumes' | 'serviceId'
> & { readonly run: { readonly type: string } };

const MAX_LISTED = 5;
const list = (names: readonly string[]): string =>
  [...names.slice(0, MAX_LISTED), ...(names.length > MAX_LISTED ? ['and others'] : [])].join(', ');

/** What a restart of the worker does to these tasks (docs/operations/upgrade.md). */
export function describeInterruptions(tasks: readonly RunningTask[]): string[] {
  const jobs = tasks.filter(({ kind }) => kind !== 'instance');
  const stopping = tasks.filter(
    ({ kind, run, exclusive }) => kind === 'instance' && (run.type !== 'container' || exclusive),
  );

  const isDown = ({ volumes, exclusive }: RunningTask): boolean => volumes.length > 0 || exclusive;
  const ids = (some: readonly RunningTask[]): string[] => some.map(({ id }) => id);
  const services = (some: readonly RunningTask[]): string[] => [
    ...new Set(some.map(({ id, serviceId }) => serviceId ?? id)),
  ];

  const groups: [string[], (count: number) => string][] = [
    [
      ids(jobs.filter(({ maxAttempts }) => maxAttempts !== 1)),
      (count) =>
        `${pluralize(count, 'task')} will be interrupted and run again, unless finished within the drain timeout`,
    ],
    [
      ids(jobs.filter(({ maxAttempts }) => maxAttempts === 1)),
      (count) =>
        `${pluralize(count, 'task')} with maxAttempts: 1 will fail, unless finished within the drain timeout`,
    ],
    [services(stopping.filter(isDown)), () => 'These services will be down during the restart'],
    [
      services(stopping.filter((task) => !isDown(task))),
      () => 'The programs of these services will move, or will be down if no other node has room',
    ],
  ];

  return groups
    .filter(([names]) => names.length > 0)
    .map(([names, describe]) => `${describe(names.length)}: ${list(names)}`);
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
      return `Restore ${isDrill ? 'an independent copy of ' : ''}cluster ${clusterId} on ${step.machine.name}, as it was at ${formatTime(createdAt)} (the backup ${backup}).`;
    }
    case 'rejoin':
      return `Restart ${step.machine.name}, so that it serves the restored cluster. It keeps its volumes.`;
    case 'start':
      return `Start the members that are down: ${listNames(step.starts.map(({ machine }) => machine))}.`;
    case 'confirm':
      return `Wait until ${step.machine.name} is healthy, because its last start has not been confirmed yet.`;
    case 'update':
      return `Update the files of ${step.machine.name}, without a restart.`;
    case 'join':
      return step.isWiped
        ? `Let ${step.machine.name} join again under its old name, because its disk is empty.${runsManager(step.machine) ? ' It can do so once the previous manager has been silent for replaceAfter, by default a minute.' : ''}`
        : `Add ${step.machine.name} as a new ${step.machine.role}.`;
    case 'restart':
      return `Restart ${step.machine.name} (${step.reasons.join('; ')}).${step.isOutage ? ' This is an outage: the cluster has too few managers to accept any work during the restart.' : ''}`;
  }
}
