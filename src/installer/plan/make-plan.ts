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
 * releases that are installed, and the run plans again afterwards (leaderless.ts). The plan
 * for a cluster with a leader is made in changes.ts.
 *
 * Invariants: `create` is planned only if no machine has data. No step deletes data or removes a
 * manager. No connected manager is restarted while a voter is down and will stay down.
 */

import { runsManager } from '../layout.ts';
import { planChanges } from './changes.ts';
import { type ClusterFacts, findNode, findProblem, type Reached } from './facts.ts';
import { planRevival } from './leaderless.ts';
import {
  checkReach,
  describeManagerCount,
  describeUnreached,
  EMPTY_PLAN,
  listNames,
  type Plan,
  planPreparation,
  refuse,
  type Situation,
  type Step,
} from './plan.ts';

export function makePlan(situation: Situation): Plan {
  const { reached, cluster, create } = situation;
  const refusals = checkReach(situation);
  if (refusals.length > 0) return refuse(...refusals);

  const members = reached.filter(({ facts }) => facts.hasData);
  if (members.length === 0) return planCreation(situation);

  const clusters = listClusters(members, cluster);
  if (clusters.length > 1) {
    const descriptions = clusters.map((machines) => `one has ${listNames(machines)}`);
    return refuse(
      `The machines belong to different clusters: ${descriptions.join(', and ')}. Take the machines of the wrong cluster out of the file, or uninstall Quorate on them.`,
    );
  }

  // An interrupted creation (`isCreating`) may be continued with the same command.
  if (create && !members.some(({ facts }) => facts.isCreating))
    return refuse(
      `A cluster exists already, because there is data on ${listNames(members)}. Run the command without --create.`,
    );

  switch (cluster.kind) {
    case 'led':
      return planChanges(situation, cluster);
    case 'leaderless':
      return planRevival(situation, cluster.voters);
    case 'leaderUnreached':
      return refuse(
        `The leader, ${cluster.leader}, is not among the machines that this run has reached, and no other machine has a token for it. Log in to the cluster with quorate login, and run the command again.`,
      );
  }
}

/** Groups the machines by the id of the cluster that they have joined. */
function listClusters(members: readonly Reached[], cluster: ClusterFacts): Reached[][] {
  // After a restore, the workers serve a cluster that has another id than the one they joined.
  const joined = members.filter(
    (machine) => machine.facts.cluster !== null && !isServingWorker(machine, cluster),
  );
  return [...Map.groupBy(joined, ({ facts }) => facts.cluster).values()];
}

function isServingWorker(machine: Reached, cluster: ClusterFacts): boolean {
  if (runsManager(machine) || cluster.kind !== 'led') return false;
  const isHealthy = findProblem(machine, machine.facts.unit, cluster) === null;
  return isHealthy && findNode(cluster, machine.name)?.address === machine.address;
}

function planCreation(situation: Situation): Plan {
  const { reached, unreached, create } = situation;
  if (unreached.length > 0)
    return refuse(
      ...unreached.map(describeUnreached),
      'The other machines have no data. A cluster is created only if every machine answers, because the cluster could exist on a machine that does not.',
    );

  if (!create)
    return refuse(
      'None of the machines has the data of a cluster. To create a new cluster, run the command with --create. If you expected a cluster here, check that the disks are mounted, or restore a backup with --restore.',
    );

  // The founder is the manager that creates the cluster. If an interrupted run has prepared a
  // founder, that manager could start at any moment, so no other manager may be chosen.
  const managers = reached.filter(runsManager);
  const founder = managers.find(({ facts }) => facts.isFounding) ?? (managers[0] as Reached);
  const workers = reached.filter((machine) => !runsManager(machine));
  const joining = [...managers, ...workers].filter((machine) => machine !== founder);

  return {
    ...EMPTY_PLAN,
    steps: [
      ...planPreparation(situation, reached),
      { kind: 'create', machine: founder },
      ...joining.map((machine): Step => ({ kind: 'join', machine, isWiped: false })),
    ],
    notes: describeManagerCount(situation),
  };
}
