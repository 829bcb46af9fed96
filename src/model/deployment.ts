/*
 * The records and rules of deployments. Suppose that one `apply` changes the web server, the worker
 * and a schedule of the application `shop`:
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
 *
 * Tests and comments cite the rules of deployments by number. A *migration* is the `beforeRollout`
 * of a service. A *single writer* is a service that has a volume or mount to itself, such as a
 * database. These are the principles:
 *
 * [1] Migrations run first. No changed service starts its new version until all migrations of the
 *     file have succeeded. That wait counts towards no deadline.
 * [3, 6] Schedules and removals come last. A changed schedule takes effect, and `--prune` removes a
 *     service, when the deployment has succeeded.
 * [4, 8] Settings apply at once. Queues, backup policies, registry logins and `singleNode` are
 *     never taken back. A file that changes no service or schedule makes no deployment.
 * [9, 30] A failure takes all services back, even those whose rollouts were complete. The same is
 *     true for a rollback that fails. No volume is deleted, and no migration is undone.
 * [10, 26] A single writer never goes back once its new code may have run, because the old code
 *     might not understand the data. Likewise, a removed single writer returns only if a deployment
 *     has pruned it, and no other code has written its data since.
 * [11, 20, 25] Secrets, scaling and pauses stay. A service that goes back in a rollback, or because
 *     another service has failed, keeps the values of the secrets with which it is serving. Scaling
 *     or restarting a service does not disturb a deployment.
 * [16, 17, 27] The later file wins at once, and so does a rollback, which then returns to the last
 *     successful deployment. The earlier deployment is `superseded`, and its waiting schedules and
 *     removals are dropped. If the later deployment fails, the services go back to what ran before
 *     both, unless the earlier deployment was a rollback. If you apply the same file again, its
 *     deployment simply continues.
 * [24] A rollback deploys an earlier state of the services and schedules, including what has been
 *     added or pruned since. No migration runs. A second rollback goes back one more deployment.
 *
 * These cases do not follow from the principles:
 *
 * [2] If a migration needs a service, or the file scales a service to 0: a needed service does not
 *     wait for the migrations of other services. A service that is scaled to 0 stops its instances
 *     at once.
 * [5] If `--prune` removes a schedule: the schedule starts no run during the deployment, and is
 *     removed when the deployment has succeeded. After a failure, the schedule continues, and its
 *     `catchUp` decides about the runs that it has missed.
 * [7] If a pruned service is `exclusive`, or has a static port, data or room that a changed service
 *     needs: the pruned service stops when the changed service is ready to start. After a failure,
 *     the pruned service returns. If a pruned program and a new program both have `maxSurge: 0` and
 *     no `ports`, they are assumed to need the same port.
 * [12] If the failed deployment has added a service: the new service is removed, and the deployment
 *     keeps the last output of the instance that failed. A new single writer that may have run
 *     stays, unless a pruned service has to return, which might need its port or room.
 * [13] If the first deployment of an application fails: there is nothing to go back to, so the
 *     services stay, and the cluster keeps starting them. If they all become healthy, the
 *     deployment succeeds after all, and its schedules begin.
 * [14] If a service was already broken, and the file does not change it: that service neither
 *     delays nor fails the deployment, except through a `dependsOn` or a migration that it has yet
 *     to run. If its last rollout has failed, that rollout is tried again, and `apply` exits with 1
 *     if it fails again. If you repeat a failed deployment, the service that was at fault counts as
 *     changed.
 * [15] If an old version does not start again: the deployment ends as `failed` all the same. The
 *     cluster keeps trying, and stops the newer instances only as far as `update` allows.
 * [18] If the later file lacks a service that is still being rolled out: the later deployment does
 *     not wait for that service.
 * [19] If the later file has no services, and prunes none: its schedules take effect at once,
 *     outside of any deployment. The deployment in progress continues.
 * [21] If you roll back or remove a service that the deployment changes: the deployment fails. That
 *     service stays as you have left it, and the other services go back.
 * [22] If you delete a secret or a volume that the deployment needs in order to finish or to go
 *     back: the deletion is refused until the deployment has ended.
 * [23] If you remove the application: everything is removed at once, including the history of
 *     deployments.
 * [28] If the latest `apply` has failed: the application has already gone back, so the rollback is
 *     refused. To go further back, name a deployment with `--to`.
 * [29] If the old definitions use a secret or a volume that you have deleted: the rollback is
 *     refused, and nothing changes. The error says how to create what is missing.
 * [31] If an old schedule was to run once, at a time that has passed: that schedule is not
 *     restored, so that its task does not run twice.
 * [32] If the file has no `name`: each service is rolled out and rolled back on its own, and waits
 *     only for its `dependsOn`. Schedules and removals take effect at once.
 * [33] If the application has services or schedules, but no recorded deployment: a rollout that is
 *     under way ends on its own. The next `apply` is a deployment, which you can roll back.
 */

import type { NodeId, Revision, ScheduleId } from './ids.ts';
import type { ScheduleSpec } from './schedule.ts';
import type { RolloutFailure, ServiceVersion } from './service.ts';
import type { ClusterTime } from './time.ts';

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
