import type { TaskId } from '../ids.ts';

/** A version of another service. */
interface AwaitedVersion {
  readonly id: string;
  readonly version: number;
}

/**
 * What a new version of a service waits for before its first instance starts.
 * cluster/queries/services/rollout-gates.ts has the order of these waits.
 */
export interface RolloutGate {
  /** The version that keeps running in the meantime, or null. */
  readonly previous: number | null;
  /**
   * The `beforeRollout` task, or null if it has not been submitted yet or has succeeded. So if this
   * task is finished, it has failed.
   */
  readonly taskId: TaskId | null;
  /**
   * The versions of direct and indirect dependencies that were applied in the same file. Their
   * rollouts must succeed first.
   */
  readonly appliedWith?: readonly AwaitedVersion[];
  /** The versions whose `beforeRollout` tasks must succeed first. Set only by a deployment. */
  readonly migrations?: readonly AwaitedVersion[];
  /** The exclusive services that the deployment prunes, and that must have ended first. */
  readonly removals?: readonly string[];
  /** Set if a deployment scales the service to 0. The previous version then stops at once. */
  readonly scalesToZero?: true;
  /** Set if the version's own `beforeRollout` task has succeeded, or must not run. */
  readonly hasMigrated?: true;
  /** Whether the version's deployment has failed. Only another `apply` will start the version. */
  readonly isClosed?: boolean;
}
