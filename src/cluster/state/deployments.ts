/* The deployments of all applications in memory (model/deployment.ts). */

import { type DeploymentHistory, getLatest } from '../../model/deployment.ts';
import type { ScheduleSpec } from '../../model/schedule.ts';
import { serviceBytes } from './services/services.ts';
import { scheduleBytes } from './sizes.ts';

/**
 * Separates a history from the schedules that it contains. A schedule spells out the default
 * options of the build that has stored it, so its JSON must be neither measured nor compared.
 */
export function splitSchedules(history: DeploymentHistory): [rest: object, ScheduleSpec[]] {
  const { plan, steps } = history;
  const specs = [
    ...(plan?.schedules ?? []).map(({ schedule }) => schedule),
    ...steps.flatMap(({ schedules }) => schedules.flatMap(({ before }) => before ?? [])),
  ];
  const rest = {
    ...history,
    plan: plan && { ...plan, schedules: plan.schedules.map(({ schedule: _, ...flags }) => flags) },
    steps: steps.map((step) => ({
      ...step,
      schedules: step.schedules.map((former) => ({ ...former, before: former.before !== null })),
    })),
  };
  return [rest, specs];
}

/** What a history counts towards the limit of the state. */
export function historyBytes(history: DeploymentHistory): number {
  const [rest, specs] = splitSchedules(history);
  return specs.reduce((sum, spec) => sum + scheduleBytes(spec), serviceBytes(rest));
}

/** The objects are immutable: a change replaces them. No outcome may depend on their order. */
export class Deployments {
  readonly byApplication = new Map<string, DeploymentHistory>();
  /** The histories whose latest deployment may still need the leader. */
  readonly open = new Map<string, DeploymentHistory>();
  /** Records to write or, with null, to delete. */
  readonly dirty = new Map<string, DeploymentHistory | null>();
  bytes = 0;

  put(history: DeploymentHistory): void {
    const { application, plan } = history;
    this.remove(application);
    this.byApplication.set(application, history);
    if (plan !== null || getLatest(history).state === 'rollingBack')
      this.open.set(application, history);
    this.bytes += historyBytes(history);
    this.dirty.set(application, history);
  }

  remove(application: string): void {
    const history = this.byApplication.get(application);
    if (history === undefined) return;

    this.bytes -= historyBytes(history);
    this.byApplication.delete(application);
    this.open.delete(application);
    this.dirty.set(application, null);
  }
}
