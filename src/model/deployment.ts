/*
 * The records of deployments (docs/reference/deployment-rules.md). Suppose that one `apply` changes
 * the web server, the worker and a schedule of the application `shop`:
 *
 * 1. The two services get their new versions, and roll them out. The deployment's plan remembers
 *    what each service ran before, and holds the new schedule, which is not stored yet.
 * 2. If both rollouts complete, the schedule is stored. What the three parts were before is kept,
 *    so that a user can roll the application back.
 * 3. If either rollout fails, both services return to what they ran before.
 *
 *   progressing -> succeeded     all rollouts are complete
 *   progressing -> rollingBack   a rollout has failed, or a user has interrupted it
 *   progressing -> failed        the same in a first deployment, which has nothing to return to
 *   progressing -> superseded    a later deployment has taken over the plan
 *   rollingBack -> failed        the services have returned, as far as they can
 *   failed      -> succeeded     the services of a first deployment have started after all
 */

import type { NodeId, Revision, ScheduleId } from './ids.js';
import type { ScheduleSpec } from './schedule.js';
import type { RolloutFailure, ServiceVersion } from './service.js';
import type { ClusterTime } from './time.js';

export const DEPLOYMENT_STATES = [
  'progressing',
  'succeeded',
  'rollingBack',
  'failed',
  'superseded',
] as const;
export type DeploymentState = (typeof DEPLOYMENT_STATES)[number];

export const FAILURE_CAUSES = ['rolloutFailed', 'serviceRolledBack', 'serviceRemoved'] as const;

/** Why a deployment has failed. For a failed rollout, the details are those of that rollout. */
export interface DeploymentFailure extends Omit<RolloutFailure, 'cause'> {
  readonly cause: (typeof FAILURE_CAUSES)[number];
  readonly serviceId: string;
  /** Set if a migration has failed. These services were waiting for that migration. */
  readonly waitingIds?: readonly string[];
}

/** Why a service or schedule was left as it is, when the rest of its application was changed. */
export const KEPT_REASONS = [
  'singleWriter',
  'dataTakenOver',
  'noEarlierVersion',
  'changedByUser',
  'timePassed',
] as const;
export type KeptReason = (typeof KEPT_REASONS)[number];

/** What the history says about one service or schedule of a deployment. */
export interface DeploymentChange {
  readonly kind: 'service' | 'schedule';
  readonly id: string;
  /** A token must cover these queues to see the change. */
  readonly queues: readonly string[];
  readonly action: 'create' | 'update' | 'remove';
  /** The names of the first few fields that an update changes. */
  readonly fields: readonly string[];
  /** The version that the deployment has given to a service, or null. */
  readonly version: number | null;
  readonly kept: KeptReason | null;
}

export interface Deployment {
  readonly number: number;
  readonly state: DeploymentState;
  /** For a rollback, the number of the deployment to which it returns. Otherwise null. */
  readonly rollbackTo: number | null;
  /**
   * The id of a rollback's request, so that a repeated request changes nothing. Null for a file,
   * and for a rollback that the cluster has resumed by itself.
   */
  readonly requestId: string | null;
  readonly author: string;
  /** The revision at which the deployment began. */
  readonly revision: Revision;
  readonly startedAt: ClusterTime;
  readonly finishedAt: ClusterTime | null;
  readonly changes: readonly DeploymentChange[];
  readonly failure: DeploymentFailure | null;
}

/** What a service was before a deployment. */
export interface FormerService {
  readonly id: string;
  /** Whether the service did not exist. */
  readonly isNew: boolean;
  /**
   * The version to return to, or null if the service had no version that worked. This is a copy,
   * because the service may drop the version, or may be removed.
   */
  readonly before: ServiceVersion | null;
  readonly dataNodeIds: readonly NodeId[];
  /** Set if the deployment has pruned a single writer. `before` has then last written its data. */
  readonly isPrunedWriter?: true;
}

/** What a schedule was before a deployment. `before` is null if the schedule did not exist. */
export interface FormerSchedule {
  readonly id: ScheduleId;
  readonly before: ScheduleSpec | null;
  readonly wasPaused: boolean;
}

/** A schedule that will be stored when its deployment succeeds. */
export interface PendingSchedule {
  readonly schedule: ScheduleSpec;
  /** The first due time as of the deployment's start, or null if none was computed. */
  readonly dueAt: number | null;
  /** Whether the schedule may replace a schedule that belongs to no application. */
  readonly adopts: boolean;
  /** Whether the schedule begins with a pause, if it has to be created. */
  readonly isPaused: boolean;
}

/** What a deployment has yet to do, and how to take it back. */
export interface DeploymentPlan {
  /** The versions whose rollouts must complete. */
  readonly rollouts: readonly { readonly id: string; readonly version: number }[];
  readonly schedules: readonly PendingSchedule[];
  readonly prunedServices: readonly string[];
  readonly prunedSchedules: readonly ScheduleId[];
  /** The services that this deployment, or a deployment that it has superseded, has changed. */
  readonly former: readonly FormerService[];
  /** Whether there is nothing to return to, so that the services keep trying after a failure. */
  readonly isFirst: boolean;
}

/** How to get from a successful deployment back to the deployment `number`, which preceded it. */
export interface RollbackStep {
  readonly number: number;
  readonly services: readonly FormerService[];
  readonly schedules: readonly FormerSchedule[];
}

/** Stands for what an application ran before its first recorded deployment, as after an upgrade. */
export const BEFORE_HISTORY = 0;

/** The deployments of one application. */
export interface DeploymentHistory {
  readonly application: string;
  /** Oldest first. A stored history has at least one deployment. */
  readonly deployments: readonly Deployment[];
  /** The plan of the latest deployment, for as long as that deployment can still succeed. */
  readonly plan: DeploymentPlan | null;
  /** The successful deployment whose file is in effect, or null if there has been none. */
  readonly current: number | null;
  /** Oldest first. The last step leads back from `current`. */
  readonly steps: readonly RollbackStep[];
}

export type DeploymentCommand =
  /** The step is taken only if it is still the next step of the deployment `number`. */
  | {
      readonly type: 'advanceDeployment';
      readonly application: string;
      readonly number: number;
      readonly step: 'makeWay' | 'complete' | 'fail' | 'endReturn';
      /** For `complete`: the first due time of each pending schedule that has a future due time. */
      readonly dueTimes: readonly (readonly [ScheduleId, number])[];
    }
  | {
      readonly type: 'rollbackApplication';
      readonly application: string;
      readonly to: number;
      /** The `revision` of the deployment that was the latest when `to` was chosen. */
      readonly latest: Revision;
      readonly requestId: string;
    };

export const getLatest = ({ deployments }: DeploymentHistory): Deployment =>
  deployments.at(-1) as Deployment;

/** The ids of the schedules that the plan stores or removes. */
export const listPlannedSchedules = (plan: DeploymentPlan | null): ScheduleId[] =>
  plan === null
    ? []
    : [...plan.prunedSchedules, ...plan.schedules.map(({ schedule }) => schedule.id)];

/** Whether the cluster has begun this rollback by itself, after a failed fix had interrupted it. */
export const isResumedRollback = ({ rollbackTo, requestId }: Deployment): boolean =>
  rollbackTo !== null && requestId === null;

/**
 * Suppose that a user began to roll back from the deployment `from`, and applied a file before that
 * rollback had ended. This returns that rollback, unless another rollback has followed it.
 */
export function findInterruptedRollback(
  { deployments, current }: DeploymentHistory,
  from = current,
): Deployment | undefined {
  const arrival = deployments.findLastIndex(
    ({ state, number, rollbackTo }) => state === 'succeeded' && (rollbackTo ?? number) === from,
  );
  const later = deployments.slice(arrival + 1);
  const departure = later.findIndex(({ state }) => state === 'succeeded');
  const whileInEffect = departure < 0 ? later : later.slice(0, departure);

  const rollback = whileInEffect.findLast(({ rollbackTo }) => rollbackTo !== null);
  return rollback?.state === 'superseded' ? rollback : undefined;
}

/** The numbers of the deployments to which the application can be rolled back, oldest first. */
export function listRollbackTargets({ steps, plan, current }: DeploymentHistory): number[] {
  const earlier = steps.map(({ number }) => number);
  return plan === null || current === null ? earlier : [...earlier, current];
}
