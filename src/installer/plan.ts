/**
 * Decides what `quorate cluster apply` does. It is a pure function of the file and the facts, so a
 * run that follows an interrupted run needs no journal: it plans whatever is still missing.
 *
 * Suppose that a1, a2 and a3 form a cluster, a2 has been wiped, and the file names a new release.
 * The plan will save a backup, let a2 join again, and then restart a3 and a1, the leader last.
 *
 * The steps always come in this order:
 *
 * 1. Run `prepare`, upload the release, and check the settings. Nothing restarts before that.
 * 2. Create the cluster, or save a backup if the release changes.
 * 3. Start the members that are down, all together.
 * 4. Finish a restart that an earlier run has begun.
 * 5. Let empty managers join, one at a time.
 * 6. Restart the managers that have changed, one at a time and the leader last.
 * 7. Let empty workers join, and restart the workers that have changed, one at a time.
 *
 * A cluster without a leader cannot be asked what it needs. Its plan has only step 3, on the
 * releases that are installed, and the run plans again afterwards.
 *
 * Invariants: `create` is planned only if no machine has data. No step deletes data or removes a
 * manager. No connected manager is restarted while a voter is down and will stay down.
 */
import { majority } from '../../raft/quorum.js';
import { OLDEST_VERSION } from '../model/versions.js';
import { checkMachines } from './checks.js';
import {
  type ClusterFacts,
  findManager,
  findNode,
  findProblem,
  getVersion,
  type Installation,
  isConnected,
  isOlder,
  isVoter,
  type LedCluster,
  type Reached,
  type RestoreRecord,
  type Unreached,
} from './facts.js';
import type { Machine } from './file.js';
import { runsManager, runsWorker } from './layout.js';
import { getApiUrl, hasMoved, listChangedSettings, listManagerHosts } from './settings.js';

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
  readonly hasStarted: boolean;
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
      /** The script has ended in a reboot in an earlier run, so this run only waits for the machine. */
      readonly hasRun: boolean;
    }
  | { readonly kind: 'upload' | 'check'; readonly machines: readonly Reached[] }
  | { readonly kind: 'backup' }
  | { readonly kind: 'start'; readonly starts: readonly Start[] }
  /** confirm: wait for a restart of an earlier run. update: write files, without a restart. */
  | { readonly kind: 'create' | 'confirm' | 'update'; readonly machine: Reached }
  /** The first manager gets a backup, and thereby becomes the cluster (backups/plan.ts). */
  | { readonly kind: 'restore'; readonly machine: Reached; readonly record: RestoreRecord }
  /** A worker that has outlived its managers restarts with the addresses of the restored cluster. */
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

export const NOTHING: Plan = { refusals: [], steps: [], skipped: [], notes: [], isPartial: false };
const refuse = (...refusals: string[]): Plan => ({ ...NOTHING, refusals });
export const listNames = (machines: readonly { readonly name: string }[]): string =>
  machines.map(({ name }) => name).join(', ');
export const describeUnreached = ({ name, reason, isDiskMissing }: Unreached): string =>
  isDiskMissing ? reason : `${name} cannot be reached over SSH (${reason}).`;
export const describeSkipped = (machine: Unreached): string =>
  machine.isDiskMissing
    ? `${machine.name} is skipped. ${machine.reason}`
    : `${describeUnreached(machine)} It is skipped.`;

/** The refusals that need no answer from the cluster. A run checks them before it takes the lock. */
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

export function makePlan(situation: Situation): Plan {
  const { reached, cluster, create } = situation;
  const refusals = checkReach(situation);
  if (refusals.length > 0) return refuse(...refusals);

  const members = reached.filter(({ facts }) => facts.hasData);
  if (members.length === 0) return planCreation(situation);

  const clusters = listClusters(members, cluster);
  if (clusters.length > 1)
    return refuse(
      `The machines belong to different clusters: ${clusters.map((each) => `one has ${listNames(each)}`).join(', and ')}. Take the machines of the wrong cluster out of the file, or uninstall Quorate on them.`,
    );
  if (create && !members.some(({ facts }) => facts.isCreating))
    return refuse(
      `A cluster exists already, because there is data on ${listNames(members)}. Run the command without --create.`,
    );

  switch (cluster.kind) {
    case 'led':
      return planChanges(situation, cluster);
    case 'leaderless':
      return planRevival(situation, cluster.voters);
    case 'closed':
      return refuse(
        `The leader, ${cluster.leader}, is not among the machines that this run has reached, and no other machine has a token for it. Log in to the cluster with quorate login, and run the command again.`,
      );
  }
}

/** Groups the machines by their cluster. A worker that serves the cluster belongs to it. */
function listClusters(members: readonly Reached[], cluster: ClusterFacts): Reached[][] {
  const groups = new Map<string, Reached[]>();
  for (const machine of members) {
    const id = machine.facts.cluster;
    // After a restore, the workers serve a cluster that has another id than the one they joined.
    const isServing =
      cluster.kind === 'led' &&
      findProblem(machine, machine.facts.unit, cluster) === null &&
      findNode(cluster, machine.name)?.address === machine.address;
    if (id !== null && (runsManager(machine) || !isServing))
      groups.set(id, [...(groups.get(id) ?? []), machine]);
  }
  return [...groups.values()];
}

function planCreation(situation: Situation): Plan {
  const { reached, unreached, create } = situation;
  if (unreached.length > 0)
    return refuse(
      ...unreached.map(describeUnreached),
      'The other machines have no data. A cluster is created only if every machine answers, because the cluster could exist on a machine that does not.',
    );

  const managers = reached.filter(runsManager);
  // A directory that an interrupted run has prepared could start at any moment, so it comes first.
  const founder = managers.find(({ facts }) => facts.isFounding) ?? (managers[0] as Reached);
  if (!create)
    return refuse(
      'None of the machines has the data of a cluster. To create a new cluster, run the command with --create. If you expected a cluster here, check that the disks are mounted, or restore a backup with --restore.',
    );

  const others = [...managers, ...reached.filter((machine) => !runsManager(machine))];
  return {
    ...NOTHING,
    steps: [
      ...planPreparation(situation, reached, () => false),
      { kind: 'create', machine: founder },
      ...others
        .filter((machine) => machine !== founder)
        .map((machine): Step => ({ kind: 'join', machine, isWiped: false })),
    ],
    notes: describeManagerCount(situation),
  };
}

const needsPrepare = ({ prepare }: Situation, { facts }: Reached): boolean =>
  prepare !== null && facts.prepared !== prepare;

const hasRebooted = ({ prepare }: Situation, { facts }: Reached): boolean =>
  prepare !== null && facts.rebootedFor === prepare;

/** Whether an earlier run has begun the prepare script on this machine while it was in service. */
const wasBeingPrepared = ({ reached, prepare }: Situation, { name }: Machine): boolean =>
  reached.some(
    ({ facts }) => facts.preparing?.name === name && facts.preparing.checksum === prepare,
  );

/**
 * Plans the steps that come before any restart. `changing` lists the machines that this run will
 * start or restart with their wanted installation.
 */
export function planPreparation(
  situation: Situation,
  changing: readonly Reached[],
  isServing: (machine: Reached) => boolean,
): Step[] {
  const lacking = changing.filter(({ facts, wanted }) => !facts.releases.includes(wanted.release));
  return [
    ...situation.reached
      .filter((machine) => needsPrepare(situation, machine))
      .map((machine) => ({ machine, hasRun: hasRebooted(situation, machine) }))
      // A machine that is rebooting must be back before the script can reboot the next machine.
      .sort((a, b) => Number(b.hasRun) - Number(a.hasRun))
      .map((step): Step => ({ kind: 'prepare', ...step, isServing: isServing(step.machine) })),
    ...(lacking.length > 0 ? [{ kind: 'upload', machines: lacking } as const] : []),
    ...(changing.length > 0 ? [{ kind: 'check', machines: changing } as const] : []),
  ];
}

const isMoving = ({ facts, wanted }: Reached): boolean => hasMoved(facts, wanted.settings);

/** A manager with a new address finds the other managers only if one of them has kept its address. */
function canMoveManagers({ reached, unreached }: Situation): boolean {
  const members = reached.filter((machine) => runsManager(machine) && machine.facts.hasData);
  return !members.every(isMoving) || (members.length === 1 && !unreached.some(runsManager));
}

function planRevival(situation: Situation, voters: readonly string[] | null): Plan {
  const { reached, hasStarted } = situation;
  // A manager whose old address has vanished keeps running, but nobody can reach it.
  const isDown = (machine: Reached): boolean =>
    machine.facts.unit.state !== 'running' || (isMoving(machine) && canMoveManagers(situation));
  const stopped = reached.filter((m) => runsManager(m) && m.facts.hasData && isDown(m));
  if (hasStarted || stopped.length === 0) return refuse(...explainNoLeader(situation, voters));

  const starts = stopped.map((machine): Start => {
    const { wanted, facts } = machine;
    const { installed, rollback } = facts;
    // Another release must wait until the cluster has said which releases can read its data.
    if (installed === null || installed.release === wanted.release)
      return { machine, installation: wanted };
    const previous = rollback ?? installed;
    // The previous settings are of no use if they have an address that the machine has lost.
    const { settings } = isMoving(machine) ? wanted : previous;
    return { machine, installation: { release: previous.release, settings } };
  });

  const changing = starts.filter(isChange).map(({ machine }) => machine);
  return {
    ...NOTHING,
    steps: [
      ...planPreparation({ ...situation, reached: changing }, changing, () => false),
      { kind: 'start', starts },
    ],
    notes: [
      'The cluster has no leader. The rest of the plan will be made when its managers have elected one.',
    ],
    isPartial: true,
  };
}

const isSame = (a: Installation | null, b: Installation): boolean =>
  a?.release === b.release && a.settings === b.settings;
const isChange = ({ machine, installation }: Start): boolean =>
  installation === machine.wanted && !isSame(machine.facts.installed, installation);

function explainNoLeader(situation: Situation, known: readonly string[] | null): string[] {
  const { reached, unreached } = situation;
  const managers = reached.filter(runsManager);
  const survivors = managers.filter(({ facts }) => facts.hasData);
  const silent = unreached.filter(runsManager);

  if (survivors.length === 0 && silent.length === 0)
    return [
      `No manager has any data, but these workers have belonged to a cluster: ${listNames(reached.filter(({ facts }) => facts.hasData))}. Check that the managers' disks are mounted, or restore a backup with --restore.`,
    ];

  // Only a running manager can say who votes. The file may list managers that never joined.
  const voters = known ?? [];
  const empty = managers.filter(({ name, facts }) => !facts.hasData && voters.includes(name));
  if (known !== null && voters.length - empty.length < majority(voters.length))
    return [
      `The cluster has no leader, because most of its managers have empty disks: ${listNames(empty)}. If those disks are only unmounted, mount them. If they are lost, run quorate recover on the machine that has the newest data (${listNames(survivors)}), and then run this command again. A recovery can lose the latest writes, so read docs/operations/runbook.md first.`,
    ];

  if (survivors.length > 1 && survivors.every(isMoving))
    return [
      `The cluster has no leader, and the file gives all of its managers new addresses, at which they would not find each other: ${listNames(survivors)}. Give the machines their old addresses back, in addition to the new ones, and run the command again. It will then move one manager at a time.`,
    ];

  const omitted = voters.filter((name) => ![...reached, ...unreached].some((m) => m.name === name));
  return [
    ...silent.map(describeUnreached),
    ...survivors
      .filter(({ facts }) => facts.unit.state !== 'running')
      .map(({ name, role }) => `${name} does not start. Run journalctl -u quorate-${role} there.`),
    ...omitted.map((name) => `${name} is a manager of the cluster, but it is not in the file.`),
    'The cluster has no leader, because too few of its managers are running or can reach each other. Bring the missing managers back with their disks, and run the command again.',
  ];
}

/** Why the running process of this machine must restart. */
export function listChanges({ facts, wanted }: Reached): string[] {
  const running = facts.started ?? facts.installed;
  if (running === null) return ['its installation is incomplete'];
  const [from, to] = [getVersion(running.release), getVersion(wanted.release)];
  const release = from === to ? `another build of release ${to}` : `release ${from} becomes ${to}`;
  const settings = listChangedSettings(running.settings, wanted.settings);
  return [
    ...(running.release === wanted.release ? [] : [release]),
    ...(settings.length === 0 ? [] : [`changed settings: ${settings.join(', ')}`]),
  ];
}

const changesRelease = ({ facts, wanted }: Reached): boolean =>
  facts.hasData && (facts.started ?? facts.installed)?.release !== wanted.release;

/** A worker learns the new address of a manager from the other managers, unless there are none. */
function hasLostOnlyManager(machine: Reached, { managers }: LedCluster): boolean {
  const { facts, wanted } = machine;
  if (runsManager(machine) || managers.length > 1 || facts.installed === null) return false;
  const known = listManagerHosts(facts.installed.settings);
  return !listManagerHosts(wanted.settings).some((host) => known.includes(host));
}

/** What a machine needs in a cluster that has a leader. */
type Need = 'join' | 'removed' | 'start' | 'restart' | 'confirm' | 'update' | 'nothing';

function findNeed(machine: Reached, cluster: LedCluster): Need {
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

  if (facts.rollback !== null || (runsManager(machine) && facts.hasJoinToken)) return 'confirm';
  const isComplete = facts.isEnabled && facts.hasNeedrestartRule;
  return isSame(facts.installed, wanted) && isComplete ? 'nothing' : 'update';
}

const toStart = (machines: readonly Reached[]): Step[] =>
  machines.length === 0
    ? []
    : [{ kind: 'start', starts: machines.map((m) => ({ machine: m, installation: m.wanted })) }];

const planRepair = (situation: Situation, failed: readonly Reached[]): Plan => ({
  ...NOTHING,
  steps: [
    ...planPreparation({ ...situation, reached: failed }, failed, () => false),
    ...(failed.some(changesRelease) ? [{ kind: 'backup' } as const] : []),
    ...toStart(failed),
  ],
  notes: ['The rest of the plan will be made when these managers are back.'],
  isPartial: true,
});

function planChanges(situation: Situation, cluster: LedCluster): Plan {
  const { reached, unreached } = situation;
  const refusals = [...checkAgainstCluster(situation, cluster)];
  if (refusals.length > 0) return refuse(...refusals);

  const needs = new Map(reached.map((machine) => [machine, findNeed(machine, cluster)]));
  const having = (need: Need, filter: (machine: Reached) => boolean = () => true): Reached[] =>
    reached.filter((machine) => needs.get(machine) === need && filter(machine));
  const isWorker = (machine: Machine): boolean => !runsManager(machine);

  const lost = cluster.managers.filter(
    (manager) =>
      isVoter(manager) && manager.silentMs > 0 && !reached.some((m) => m.name === manager.name),
  );
  const isServing = (machine: Reached): boolean =>
    (hasRebooted(situation, machine) && wasBeingPrepared(situation, machine)) ||
    (!['join', 'start', 'removed'].includes(needs.get(machine) as Need) &&
      findProblem(machine, machine.facts.unit, cluster) === null);

  // The script may have rebooted or broken this machine, and would do the same to the next machine.
  const absent = unreached.filter((machine) => wasBeingPrepared(situation, machine));
  const postponed = reached.filter(
    (m) => absent.length > 0 && isServing(m) && needsPrepare(situation, m),
  );

  // A prepare script can cut a manager off, so it counts as a restart. The script may be what has
  // broken the manager that is down.
  const unprepared = reached.filter(
    (m) => runsManager(m) && isServing(m) && needsPrepare(situation, m),
  );
  const failed = having('start', runsManager);
  if (unprepared.length > 0 && failed.length > 0) return planRepair(situation, failed);

  // Managers get a new release before workers do. So if the managers must wait, the workers whose
  // release changes must wait too.
  const disturbed = [
    ...having('restart', (m) => runsManager(m) || changesRelease(m)),
    ...unprepared,
  ];
  const mustWait = lost.length > 0 || postponed.length > 0;
  const held = mustWait
    ? reached.filter((m) => postponed.includes(m) || disturbed.includes(m))
    : [];

  const restarts = having('restart', (machine) => !held.includes(machine));
  const changing = [...having('join'), ...having('start'), ...restarts];

  const isLate = (machine: Reached): boolean =>
    isWorker(machine) && (changesRelease(machine) || hasLostOnlyManager(machine, cluster));
  const voters = countVotersAfterJoins(cluster, having('join', runsManager));
  const rank = ({ name, facts }: Reached): number =>
    findManager(cluster, name)?.role === 'leader' ? 2 : Number(facts.rollback === null);

  const toJoin = (machine: Reached): Step => ({
    kind: 'join',
    machine,
    isWiped: (findManager(cluster, machine.name) ?? findNode(cluster, machine.name)) !== undefined,
  });
  const toRestart = (machine: Reached): Step => {
    const changes = [
      ...listChanges(machine),
      ...(hasLostOnlyManager(machine, cluster) ? ['the only manager has a new address'] : []),
    ];
    const manager = findManager(cluster, machine.name);
    return {
      kind: 'restart',
      machine,
      reasons: changes.length > 0 ? changes : ['its worker is not registered'],
      isOutage: manager !== undefined && isVoter(manager) && voters - 1 < majority(voters),
    };
  };

  return {
    ...NOTHING,
    steps: [
      ...planPreparation(
        {
          ...situation,
          reached: reached.filter((m) => needs.get(m) !== 'removed' && !held.includes(m)),
        },
        changing,
        isServing,
      ),
      ...(changing.some(changesRelease) ? [{ kind: 'backup' } as const] : []),
      ...toStart(having('start', (machine) => !isLate(machine))),
      ...having('confirm').map((machine): Step => ({ kind: 'confirm', machine })),
      ...having('join', runsManager).map(toJoin),
      ...restarts
        .filter(runsManager)
        .sort((a, b) => rank(a) - rank(b))
        .map(toRestart),
      ...toStart(having('start', isLate)),
      ...having('join', isWorker).map(toJoin),
      ...restarts
        .filter(isWorker)
        .sort((a, b) => rank(a) - rank(b))
        .map(toRestart),
      ...having('update').map((machine): Step => ({ kind: 'update', machine })),
    ],
    skipped: [
      ...unreached.map(describeSkipped),
      ...having('removed').map(
        ({ name }) =>
          `${name} has been removed from the cluster, and its old data cannot be used again. Take ${name} out of the file, or uninstall Quorate there so that it can join as a new machine.`,
      ),
      ...(held.length === 0
        ? []
        : [
            lost.length > 0
              ? `The changes of ${listNames(held)} must wait, because these managers are down: ${listNames(lost)}. Repair or remove them first.`
              : `The changes of ${listNames(held)} must wait, because ${listNames(absent)} has not come back from the prepare script. Repair that machine, correct the script, or take the machine out of the file.`,
          ]),
    ],
    notes: [...describeOmitted(situation, cluster), ...describeManagerCount(situation)],
  };
}

/** New managers get their votes in pairs, up to five (manager/members/reconcile.ts). */
function countVotersAfterJoins(cluster: LedCluster, joining: readonly Reached[]): number {
  const voters = cluster.managers.filter(isVoter).length;
  const added = joining.filter(({ name }) => findManager(cluster, name) === undefined).length;
  const learners = cluster.managers.filter(({ role }) => role === 'learner').length;
  return added > 0 && added + learners >= 2 ? voters + 2 : voters;
}

function* checkAgainstCluster(situation: Situation, cluster: LedCluster): Iterable<string> {
  const { reached, version } = situation;
  if (isOlder(version, cluster.version.release))
    yield `Release ${version} cannot read the data of this cluster, which needs release ${cluster.version.release} or newer. Name such a release as the package.`;
  if (cluster.version.number < OLDEST_VERSION.number && !isOlder(version, '0.9.0'))
    yield `Release ${version} cannot read the data of this cluster, which is still in the format of ${cluster.version.release}. Upgrade through 0.8.0 first: see docs/operations/upgrade.md#skipping-releases.`;

  const voters = cluster.managers.filter(isVoter);
  const unlocked = voters.filter(({ name }) => !reached.some((machine) => machine.name === name));
  if (voters.length - unlocked.length < majority(voters.length))
    yield `These managers of the cluster are missing from the file, or cannot be reached: ${listNames(unlocked)}. A run needs a majority of the managers' machines, so that two runs cannot change the cluster at once.`;

  for (const machine of reached) {
    const { name, facts } = machine;
    const [manager, node] = [findManager(cluster, name), findNode(cluster, name)];
    const isManagerElsewhere = manager?.silentMs === 0 && manager.api !== getApiUrl(machine);
    const isNodeElsewhere = node?.state === 'ready' && node.address !== machine.address;
    if (manager !== undefined && !runsManager(machine))
      yield `${name} is a manager of the cluster, but the file gives it the role worker. The role of a machine cannot be changed. Run quorate managers remove ${name} first.`;
    else if (!facts.hasData && (isManagerElsewhere || isNodeElsewhere))
      yield `The machine that the file calls ${name} is empty, but a member of that name is running at ${manager?.api ?? node?.address}. Stop that member for good, or give the new machine another name.`;

    const holder = cluster.managers.find(({ api }) => api === getApiUrl(machine));
    if (runsManager(machine) && manager === undefined && holder !== undefined)
      yield `${name} has the address of the manager ${holder.name}. Call the machine ${holder.name} in the file, or run quorate managers remove ${holder.name} first.`;
  }
}

function describeOmitted({ reached, unreached }: Situation, cluster: LedCluster): string[] {
  const listed = new Set([...reached, ...unreached].map(({ name }) => name));
  const managers = new Set(cluster.managers.map(({ name }) => name));
  const nodes = new Set(cluster.nodes.map(({ id }) => id));

  return [...new Set([...managers, ...nodes])]
    .filter((name) => !listed.has(name))
    .map((name) => {
      const commands = [
        ...(nodes.has(name) ? [`quorate nodes drain ${name} --wait`] : []),
        ...(managers.has(name) ? [`quorate managers remove ${name}`] : ['stop its worker']),
        ...(nodes.has(name) ? [`quorate nodes remove ${name}`] : []),
      ];
      return `${name} is a member of the cluster, but it is not in the file, so it is left alone. To remove it: ${commands.join(', then ')}`;
    });
}

export function describeManagerCount({ reached, unreached }: Situation): string[] {
  const count = [...reached, ...unreached].filter(runsManager).length;
  if ([1, 3, 5].includes(count)) return [];
  return [
    `The file has ${count} managers, but only ${Math.min(5, count - 1)} of them will vote, because a cluster has one, three or five voters. Consider role: worker for the rest.`,
  ];
}
