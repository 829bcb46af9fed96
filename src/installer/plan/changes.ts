/**
 * Plans for a cluster that has a leader. make-plan.ts lists the order of the steps.
 *
 * Suppose that the file changes a setting of the managers a1, a2 and a3, and adds the worker w1.
 * But a3 is down, and cannot be reached over SSH. The plan is made in three stages:
 *
 * 1. `groupByNeed` looks at each machine alone: a1 and a2 must restart, and w1 must join.
 * 2. `findPostponement` finds the changes that are unsafe now. Without a3, a restart of a1 or a2
 *    would leave the cluster without a majority, so both restarts are left to a later run.
 * 3. `listSteps` puts the remaining changes in order. Here, only w1 joins.
 */

import { majority } from '../../../raft/quorum.ts';
import { shell } from '../../model/text/shell.ts';
import { isOlderRelease } from '../../model/util/compare-releases.ts';
import { OLDEST_DATA_VERSION, RELEASES } from '../../model/versions.ts';
import type { Machine } from '../cluster-file.ts';
import { runsManager, runsWorker } from '../layout.ts';
import { getApiUrl, listChangedSettings, listManagerHosts } from '../settings.ts';
import {
  findManager,
  findNode,
  findProblem,
  getVersion,
  isConnected,
  isSameInstallation,
  isVoter,
  type LedCluster,
  type Reached,
} from './facts.ts';
import {
  describeManagerCount,
  describeSkipped,
  EMPTY_PLAN,
  hasRebooted,
  listNames,
  needsPrepare,
  type Plan,
  planPreparation,
  refuse,
  type Situation,
  type Step,
} from './plan.ts';

/** The machines that have answered, grouped by what they need. Each machine is in one group. */
interface Needs {
  /** The machine is empty. */
  readonly join: Reached[];
  /** The machine has the data of a manager that was removed from the cluster. No step can help. */
  readonly removed: Reached[];
  /** The machine is a member that is down. */
  readonly start: Reached[];
  /** The process is running, but is outdated or has lost its worker. */
  readonly restart: Reached[];
  /** An earlier run has started the process, but has not seen it become healthy. */
  readonly confirm: Reached[];
  /** Only files that do not affect the running process must be written. */
  readonly update: Reached[];
  readonly nothing: Reached[];
}

/** The machines whose restarts and prepare scripts are left to a later run. */
interface Postponement {
  readonly machines: readonly Reached[];
  readonly message: string;
}

export function planChanges(situation: Situation, cluster: LedCluster): Plan {
  const { reached, unreached } = situation;
  const refusals = [...checkAgainstCluster(situation, cluster)];
  if (refusals.length > 0) return refuse(...refusals);

  const needs = groupByNeed(reached, cluster);
  const unprepared = reached.filter(
    (machine) => needsPrepare(situation, machine) && isServing(machine, situation, cluster),
  );

  // A prepare script can cut a manager off, and may be what has broken a manager that is down. So
  // the script runs on no healthy manager until the other managers are back.
  const downManagers = needs.start.filter(runsManager);
  if (downManagers.length > 0 && unprepared.some(runsManager))
    return planRepair(situation, downManagers);

  const postponement = findPostponement(situation, cluster, needs.restart, unprepared);
  const skipped = [...unreached.map(describeSkipped), ...needs.removed.map(describeRemoved)];
  if (postponement !== null) skipped.push(postponement.message);

  return {
    ...EMPTY_PLAN,
    steps: listSteps(situation, cluster, needs, postponement?.machines ?? []),
    skipped,
    notes: [...describeOmitted(situation, cluster), ...describeManagerCount(situation)],
  };
}

function groupByNeed(machines: readonly Reached[], cluster: LedCluster): Needs {
  const needs: Needs = {
    join: [],
    removed: [],
    start: [],
    restart: [],
    confirm: [],
    update: [],
    nothing: [],
  };
  for (const machine of machines) needs[findNeed(machine, cluster)].push(machine);
  return needs;
}

function findNeed(machine: Reached, cluster: LedCluster): keyof Needs {
  const { name, facts, wanted } = machine;
  if (!facts.hasData) return 'join';
  if (runsManager(machine) && findManager(cluster, name) === undefined) return 'removed';

  const isHealthy = findProblem(machine, facts.unit, cluster) === null;
  // An agent whose worker has failed still has a vote, so it restarts like a healthy agent.
  const isDown = runsManager(machine) ? !isConnected(cluster, name) : !isHealthy;
  if (isDown || facts.unit.state !== 'running') return 'start';

  const lacksWorker = runsWorker(machine) && (findNode(cluster, name)?.state ?? 'lost') === 'lost';
  if (lacksWorker || listChanges(machine).length > 0 || hasLostOnlyManager(machine, cluster))
    return 'restart';

  // A run deletes the rollback record, and a manager's join token, once the machine is healthy.
  const hasUnconfirmedJoin = runsManager(machine) && facts.hasJoinToken;
  if (facts.rollback !== null || hasUnconfirmedJoin) return 'confirm';

  const isComplete = facts.isEnabled && facts.hasNeedrestartRule;
  return isSameInstallation(facts.installed, wanted) && isComplete ? 'nothing' : 'update';
}

/** Why the running process of this machine must restart. */
export function listChanges({ facts, wanted }: Reached): string[] {
  const running = facts.started ?? facts.installed;
  if (running === null) return ['its installation is incomplete'];

  const changes: string[] = [];
  if (running.release !== wanted.release) {
    const from = getVersion(running.release);
    const to = getVersion(wanted.release);
    changes.push(from === to ? `another build of release ${to}` : `release ${from} becomes ${to}`);
  }

  const settings = listChangedSettings(running.settings, wanted.settings);
  if (settings.length > 0) changes.push(`changed settings: ${settings.join(', ')}`);
  return changes;
}

const changesRelease = ({ facts, wanted }: Reached): boolean =>
  facts.hasData && (facts.started ?? facts.installed)?.release !== wanted.release;

/**
 * Whether this worker knows only an old address of the cluster's single manager. With several
 * managers, a worker learns the new address from the others, and needs no restart.
 */
function hasLostOnlyManager(machine: Reached, { managers }: LedCluster): boolean {
  const { facts, wanted } = machine;
  if (runsManager(machine) || managers.length > 1 || facts.installed === null) return false;
  const known = listManagerHosts(facts.installed.settings);
  return !listManagerHosts(wanted.settings).some((host) => known.includes(host));
}

/** Whether an earlier run has begun the prepare script on this machine while it was in service. */
const wasBeingPrepared = ({ reached, prepare }: Situation, { name }: Machine): boolean =>
  reached.some(
    ({ facts }) => facts.preparing?.name === name && facts.preparing.checksum === prepare,
  );

/** Whether the machine is in service, so that the prepare script could disturb its work. */
function isServing(machine: Reached, situation: Situation, cluster: LedCluster): boolean {
  // The machine was in service until the script of an earlier run rebooted it.
  if (hasRebooted(situation, machine) && wasBeingPrepared(situation, machine)) return true;

  const need = findNeed(machine, cluster);
  if (need === 'join' || need === 'start' || need === 'removed') return false;
  return findProblem(machine, machine.facts.unit, cluster) === null;
}

/**
 * Returns null if all changes can be made now. `unprepared` lists the machines in service that
 * still need the prepare script.
 */
function findPostponement(
  situation: Situation,
  cluster: LedCluster,
  restarting: readonly Reached[],
  unprepared: readonly Reached[],
): Postponement | null {
  const { reached, unreached } = situation;
  // `silentMs` is how long the leader has had no connection to the manager.
  const downVoters = cluster.managers.filter((manager) => isVoter(manager) && manager.silentMs > 0);
  const lostVoters = downVoters.filter(({ name }) => !isReached(situation, name));

  // The script may have broken these machines, and would do the same to the next machine.
  const lostInPrepare = unreached.filter((machine) => wasBeingPrepared(situation, machine));
  const isScriptUnsafe = lostInPrepare.length > 0 && unprepared.length > 0;
  if (lostVoters.length === 0 && !isScriptUnsafe) return null;

  const machines = reached.filter((machine) => {
    const mustRestart = restarting.includes(machine);
    const mustPrepare = unprepared.includes(machine);
    if (runsManager(machine)) return mustRestart || mustPrepare;
    if (mustPrepare && isScriptUnsafe) return true;
    // Managers get a new release before workers do, so a worker's upgrade waits with the managers.
    return mustRestart && changesRelease(machine);
  });
  if (machines.length === 0) return null;

  const reason =
    lostVoters.length > 0
      ? `these managers are down: ${listNames(lostVoters)}. Repair or remove them first.`
      : `${listNames(lostInPrepare)} has not come back from the prepare script. Repair that machine, correct the script, or take the machine out of the file.`;
  return {
    machines,
    message: `The changes of ${listNames(machines)} must wait, because ${reason}`,
  };
}

const isReached = ({ reached }: Situation, name: string): boolean =>
  reached.some((machine) => machine.name === name);

const isOnlyWorker = (machine: Machine): boolean => !runsManager(machine);

function listSteps(
  situation: Situation,
  cluster: LedCluster,
  needs: Needs,
  postponed: readonly Reached[],
): Step[] {
  const restarting = needs.restart.filter((machine) => !postponed.includes(machine));
  const changing = [...needs.join, ...needs.start, ...restarting];
  const included = situation.reached.filter(
    (machine) => !needs.removed.includes(machine) && !postponed.includes(machine),
  );
  const preparation = planPreparation({ ...situation, reached: included }, changing, (machine) =>
    isServing(machine, situation, cluster),
  );

  const voterCount = countVotersAfterJoins(cluster, needs.join.filter(runsManager));
  const startsAfterManagers = (machine: Reached): boolean =>
    isOnlyWorker(machine) && (changesRelease(machine) || hasLostOnlyManager(machine, cluster));

  return [
    ...preparation,
    ...planBackup(changing),
    ...planStart(needs.start.filter((machine) => !startsAfterManagers(machine))),
    ...needs.confirm.map((machine): Step => ({ kind: 'confirm', machine })),

    ...planJoins(needs.join.filter(runsManager), cluster),
    ...planRestarts(restarting.filter(runsManager), cluster, voterCount),

    ...planStart(needs.start.filter(startsAfterManagers)),
    ...planJoins(needs.join.filter(isOnlyWorker), cluster),
    ...planRestarts(restarting.filter(isOnlyWorker), cluster, voterCount),

    ...needs.update.map((machine): Step => ({ kind: 'update', machine })),
  ];
}

/** A partial plan, which only starts the managers that are down. */
const planRepair = (situation: Situation, downManagers: readonly Reached[]): Plan => ({
  ...EMPTY_PLAN,
  steps: [
    ...planPreparation({ ...situation, reached: downManagers }, downManagers),
    ...planBackup(downManagers),
    ...planStart(downManagers),
  ],
  notes: ['The rest of the plan will be made when these managers are back.'],
  isPartial: true,
});

const planBackup = (changing: readonly Reached[]): Step[] =>
  changing.some(changesRelease) ? [{ kind: 'backup' }] : [];

function planStart(machines: readonly Reached[]): Step[] {
  if (machines.length === 0) return [];
  const starts = machines.map((machine) => ({ machine, installation: machine.wanted }));
  return [{ kind: 'start', starts }];
}

function planJoins(machines: readonly Reached[], cluster: LedCluster): Step[] {
  return machines.map((machine) => {
    const oldMember = findManager(cluster, machine.name) ?? findNode(cluster, machine.name);
    return { kind: 'join', machine, isWiped: oldMember !== undefined };
  });
}

/** A machine whose change an earlier run has begun restarts first, and the leader restarts last. */
function planRestarts(
  machines: readonly Reached[],
  cluster: LedCluster,
  voterCount: number,
): Step[] {
  const rank = ({ name, facts }: Reached): number => {
    if (findManager(cluster, name)?.role === 'leader') return 2;
    const hasBegunChange = facts.rollback !== null;
    return hasBegunChange ? 0 : 1;
  };
  const ordered = machines.toSorted((a, b) => rank(a) - rank(b));
  const needsEveryVoter = voterCount - 1 < majority(voterCount);

  return ordered.map((machine) => {
    const reasons = listChanges(machine);
    if (hasLostOnlyManager(machine, cluster)) reasons.push('the only manager has a new address');
    if (reasons.length === 0) reasons.push('its worker is not registered');

    const manager = findManager(cluster, machine.name);
    const votes = manager !== undefined && isVoter(manager);
    return { kind: 'restart', machine, reasons, isOutage: votes && needsEveryVoter };
  });
}

/**
 * New managers get their votes in pairs (manager/membership/reconcile.ts). At most one pair is
 * counted, which is enough to tell whether a restart will cost the cluster its majority.
 */
function countVotersAfterJoins(cluster: LedCluster, joining: readonly Reached[]): number {
  const voters = cluster.managers.filter(isVoter).length;
  const added = joining.filter(({ name }) => findManager(cluster, name) === undefined).length;
  const learners = cluster.managers.filter(({ role }) => role === 'learner').length;
  return added > 0 && added + learners >= 2 ? voters + 2 : voters;
}

/** Yields a sentence for each conflict between the file and the running cluster. */
function* checkAgainstCluster(situation: Situation, cluster: LedCluster): Iterable<string> {
  const { reached, version } = situation;
  if (isOlderRelease(version, cluster.version.release))
    yield `Release ${version} cannot read the data of this cluster, which needs release ${cluster.version.release} or newer. Name such a release as the package.`;
  if (
    cluster.version.number < OLDEST_DATA_VERSION.number &&
    !isOlderRelease(version, OLDEST_DATA_VERSION.release)
  )
    yield `Release ${version} cannot read the data of this cluster, which is still in the format of ${cluster.version.release}. Move the data with a backup: see docs/operations/upgrade.md#from-a-clone-of-0110.`;

  yield* checkSkippedRelease(situation);

  const voters = cluster.managers.filter(isVoter);
  const unreachedVoters = voters.filter(({ name }) => !isReached(situation, name));
  if (voters.length - unreachedVoters.length < majority(voters.length))
    yield `These managers of the cluster are missing from the file, or cannot be reached: ${listNames(unreachedVoters)}. A run needs a majority of the managers' machines, so that two runs cannot change the cluster at once.`;

  yield* checkIdentities(reached, cluster);
}

/** Machines restart one at a time, so the new release would have to run beside the old release. */
function* checkSkippedRelease({ reached, unreached, version }: Situation): Iterable<string> {
  const isOnlyMachine = reached.length + unreached.length === 1;
  const previous = RELEASES.filter((release) => !isOlderRelease(version, release)).at(-2);
  if (isOnlyMachine || previous === undefined) return;

  const outdated = reached.filter(({ facts: { unit, started } }) => {
    const isRunning = unit.state === 'running' && started !== null;
    return isRunning && isOlderRelease(getVersion(started.release), previous);
  });
  if (outdated.length > 0)
    yield `These machines run a release that cannot work beside ${version}: ${listNames(outdated)}. Upgrade one release at a time: name ${previous} as the package first, and ${version} in the next run.`;
}

/** Yields a sentence for each name, role or address that conflicts with a member of the cluster. */
function* checkIdentities(reached: readonly Reached[], cluster: LedCluster): Iterable<string> {
  for (const machine of reached) {
    const { name, facts } = machine;
    const manager = findManager(cluster, name);
    const node = findNode(cluster, name);

    const isManagerElsewhere = isConnected(cluster, name) && manager?.api !== getApiUrl(machine);
    const isNodeElsewhere = node?.state === 'ready' && node.address !== machine.address;
    if (manager !== undefined && !runsManager(machine))
      yield `${name} is a manager of the cluster, but the file gives it the role worker. The role of a machine cannot be changed. Run ${shell`quorate managers remove ${name}`} first.`;
    else if (!facts.hasData && (isManagerElsewhere || isNodeElsewhere))
      yield `The machine that the file calls ${name} is empty, but a member of that name is running at ${manager?.api ?? node?.address}. Stop that member for good, or give the new machine another name.`;

    const holder = cluster.managers.find(({ api }) => api === getApiUrl(machine));
    if (runsManager(machine) && manager === undefined && holder !== undefined)
      yield `${name} has the address of the manager ${holder.name}. Call the machine ${holder.name} in the file, or run ${shell`quorate managers remove ${holder.name}`} first.`;
  }
}

function describeOmitted({ reached, unreached }: Situation, cluster: LedCluster): string[] {
  const listed = new Set([...reached, ...unreached].map(({ name }) => name));
  const managers = new Set(cluster.managers.map(({ name }) => name));
  const nodes = new Set(cluster.nodes.map(({ id }) => id));

  return [...new Set([...managers, ...nodes])]
    .filter((name) => !listed.has(name))
    .map((name) => {
      const leave = managers.has(name) ? shell`quorate managers remove ${name}` : 'stop its worker';
      const commands = nodes.has(name)
        ? [shell`quorate nodes drain ${name} --wait`, leave, shell`quorate nodes delete ${name}`]
        : [leave];
      return `${name} is a member of the cluster, but it is not in the file, so it is left alone. To remove it: ${commands.join(', then ')}`;
    });
}

const describeRemoved = ({ name }: Machine): string =>
  `${name} has been removed from the cluster, and its old data cannot be used again. Take ${name} out of the file, or uninstall Quorate there so that it can join as a new machine.`;
