/*
 * Ends the deployments of applications, and takes them back after a failure. The service controller
 * carries out their rollouts. Each step follows from the state, so a new leader simply continues.
 */
import { findNextStep } from '../../../cluster/commands/deployments/advance.ts';
import type { ClusterState } from '../../../cluster/state/state.ts';
import type { Command } from '../../../model/command.ts';
import { type DeploymentPlan, getLatest } from '../../../model/deployment.ts';
import type { ScheduleId } from '../../../model/ids.ts';
import { toTriggerTime } from '../../../model/schedule.ts';
import type { ClusterTime } from '../../../model/time.ts';
import { TriggerError } from '../../schedules/cron.ts';
import { nextOccurrence } from '../../schedules/trigger.ts';
import type { Controller } from './controller.ts';

const INTERVAL_MS = 100;
/** A step can change all services of its application, so one proposal has only a few steps. */
const MAX_STEPS = 8;

export const deploymentController = (): Controller => ({
  intervalMs: INTERVAL_MS,

  idleMs({ deployments }) {
    // A failed first deployment can stay open forever, which must not keep the manager awake.
    const isBusy = [...deployments.open.values()].some(
      (history) => getLatest(history).state !== 'failed',
    );
    return isBusy ? INTERVAL_MS : Number.POSITIVE_INFINITY;
  },

  *reconcile(state, now) {
    const commands: Command[] = [];
    for (const [application, history] of state.deployments.open) {
      const step = findNextStep(state, history, now.cluster);
      if (step === null) continue;

      const { number } = getLatest(history);
      const dueTimes = step.type === 'complete' ? listDueTimes(state, step.plan, now.cluster) : [];
      commands.push({ type: 'advanceDeployment', application, number, step: step.type, dueTimes });
      if (commands.length === MAX_STEPS) break;
    }
    if (commands.length > 0) yield { commands };
  },
});

/**
 * A repeating schedule begins when its deployment succeeds, and has missed nothing before that. The
 * leader computes the due times, because managers may differ in their time zone data.
 */
function listDueTimes({ clockSegments }: ClusterState, plan: DeploymentPlan, nowMs: ClusterTime) {
  const dueTimes: [ScheduleId, number][] = [];
  for (const { schedule, dueAt: plannedAt } of plan.schedules) {
    const at = toTriggerTime(schedule.trigger, clockSegments, nowMs);
    try {
      const dueAt = nextOccurrence(schedule.trigger, at, at);
      if (dueAt !== null) dueTimes.push([schedule.id, dueAt]);
    } catch (error) {
      if (!(error instanceof TriggerError)) throw error;
      // The schedule controller will report that this manager cannot evaluate the trigger.
      dueTimes.push([schedule.id, plannedAt ?? at]);
    }
  }
  return dueTimes;
}
