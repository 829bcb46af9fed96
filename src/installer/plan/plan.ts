/**
 * A plan lists the steps that one run of `quorate cluster apply` will carry out. This file has the
 * types of a plan, and the parts that all plans share. make-plan.ts explains how a plan is made.
 */
import { majority } from '../../../raft/quorum.ts';
import { runsManager } from '../layout.ts';
import { checkMachines } from './checks.ts';
import type { ClusterFacts, Installation, Reached, RestoreRecord, Unreached } from './facts.ts';

/** Everything that a plan is made from. "The file" is always the user's cluster.yaml. */
export interface Situation {
  /** In the order of the file. */
  readonly reached: readonly Reached[];
  readonly unreached: readonly Unreached[];
  readonly cluster: ClusterFacts;
  /** The version of the package. */
  readonly version: string;
  /** The checksum of the `prepare` script, or null if the file names none. */
  readonly prepare: string | null;
  /** Whether the user has given --create. */
  readonly create: boolean;
  /** Whether this run has already started the stopped members of a cluster without a leader. */
  readonly hasStartedManagers: boolean;
}

export interface Start {
  readonly machine: Reached;
  readonly installation: Installation;
}

export type Step =
  | {
      readonly kind: 'prepare';
      readonly machine: Reached;
      /** The script could disturb running work, so it runs on one such machine at a time. */
      readonly isServing: boolean;
      /**
       * The script has ended in a reboot in an earlier run, so this run only waits for the machine.
       */
      readonly hasRun: boolean;
    }
  | { readonly kind: 'upload' | 'check'; readonly machines: readonly Reached[] }
  | { readonly kind: 'backup' }
  | { readonly kind: 'start'; readonly starts: readonly Start[] }
  /** confirm: wait for a restart of an earlier run. update: write files, without a restart. */
  | { readonly kind: 'create' | 'confirm' | 'update'; readonly machine: Reached }
  /** The first manager gets a backup, and thereby becomes the cluster (backups/plan.ts). */
  | { readonly kind: 'restore'; readonly machine: Reached; readonly record: RestoreRecord }
  /**
   * A worker that has outlived its managers restarts with the addresses of the restored cluster.
   */
  | { readonly kind: 'rejoin'; readonly machine: Reached }
  /** `isWiped`: the cluster still has a member of this name. */
  | { readonly kind: 'join'; readonly machine: Reached; readonly isWiped: boolean }
  | {
      readonly kind: 'restart';
      readonly machine: Reached;
      readonly reasons: readonly string[];
      /** Whether the cluster has no majority while this manager restarts. */
      readonly isOutage: boolean;
    };

export interface Plan {
  /** If there is any refusal, there are no steps. */
  readonly refusals: readonly string[];
  readonly steps: readonly Step[];
  /** What the file asks for, but this run cannot do. The run will exit with 1. */
  readonly skipped: readonly string[];
  readonly notes: readonly string[];
  /** Whether the run must plan again after these steps. */
  readonly isPartial: boolean;
}

export const EMPTY_PLAN: Plan = {
  refusals: [],
  steps: [],
  skipped: [],
  notes: [],
  isPartial: false,
};
export const refuse = (...refusals: string[]): Plan => ({ ...EMPTY_PLAN, refusals });

export const listNames = (machines: readonly { readonly name: string }[]): string =>
  machines.map(({ name }) => name).join(', ');

export const describeUnreached = ({ name, reason, isDiskMissing }: Unreached): string =>
  isDiskMissing ? reason : `${name} cannot be reached over SSH (${reason}).`;

export const describeSkipped = (machine: Unreached): string =>
  machine.isDiskMissing
    ? `${machine.name} is skipped. ${machine.reason}`
    : `${describeUnreached(machine)} It is skipped.`;

/**
 * The refusals that need no answer from the cluster. A run checks them before it takes the lock.
 */
export function checkReach(situation: Pick<Situation, 'reached' | 'unreached'>): readonly string[] {
  const { reached, unreached } = situation;
  const count = reached.filter(runsManager).length;
  const total = count + unreached.filter(runsManager).length;

  if (count >= majority(total)) return checkMachines(reached);
  return [
    ...unreached.map(describeUnreached),
    `Only ${count} of the ${total} managers' machines can be used. A run needs a majority of them, so that two runs cannot change the cluster at once.`,
  ];
}

export const needsPrepare = ({ prepare }: Situation, { facts }: Reached): boolean =>
  prepare !== null && facts.prepared !== prepare;

/**
 * Whether an earlier run has ended after the same prepare script had begun to reboot the machine.
 */
export const hasRebooted = ({ prepare }: Situation, { facts }: Reached): boolean =>
  prepare !== null && facts.rebootedFor === prepare;

/**
 * Plans the steps that come before any restart. `changing` lists the machines that this run will
 * start or restart with their wanted installation.
 */
export function planPreparation(
  situation: Situation,
  changing: readonly Reached[],
  isServing: (machine: Reached) => boolean = () => false,
): Step[] {
  const unprepared = situation.reached.filter((machine) => needsPrepare(situation, machine));
  // A machine that is rebooting must be back before the script can reboot the next machine.
  const rebooting = unprepared.filter((machine) => hasRebooted(situation, machine));
  const others = unprepared.filter((machine) => !rebooting.includes(machine));
  const steps: Step[] = [...rebooting, ...others].map((machine) => ({
    kind: 'prepare',
    machine,
    hasRun: rebooting.includes(machine),
    isServing: isServing(machine),
  }));

  const withoutRelease = changing.filter(
    ({ facts, wanted }) => !facts.releases.includes(wanted.release),
  );
  if (withoutRelease.length > 0) steps.push({ kind: 'upload', machines: withoutRelease });
  if (changing.length > 0) steps.push({ kind: 'check', machines: changing });
  return steps;
}

export function describeManagerCount({ reached, unreached }: Situation): string[] {
  const count = [...reached, ...unreached].filter(runsManager).length;
  if ([1, 3, 5].includes(count)) return [];
  return [
    `The file has ${count} managers, but only ${Math.min(5, count - 1)} of them will vote, because a cluster has one, three or five voters. Consider role: worker for the rest.`,
  ];
}
