/**
 * Decides what `quorate cluster apply --restore` does. Like ../plan/plan.ts, it is pure.
 *
 * Suppose that the agents a1, a2 and a3 are lost, the worker w1 has survived, and the file now
 * names three empty machines and w1. The plan will restore the backup on a1, which becomes the only
 * manager of the old cluster. Then a2 and a3 join as usual, and w1 restarts with the new addresses.
 *
 * Before it restores, a run leaves a `RestoreRecord` on the machine of every manager. The record
 * names the founder, which is the machine that gets the backup. A later run can find these states:
 *
 * - The founder has data. The backup has been restored, and the ordinary plan does the rest.
 * - The founder is empty. Nothing has been restored, so the run begins again.
 * - The founder does not answer. It may have the restored cluster, so the run is refused. Each run
 *   reaches a majority of the managers' machines, so each run sees at least one record.
 *
 * Invariant: a backup is restored only if no manager of the old cluster has been found with its
 * data, neither on the machines of the file nor at the addresses in the backups.
 */
import { majority } from '../../../raft/quorum.ts';
import { clusterDigest } from '../../client/access/fetch-ca.ts';
import { formatDuration } from '../../model/text/durations.ts';
import { runsManager } from '../layout.ts';
import type { Reached, RestoreRecord } from '../plan/facts.ts';
import {
  checkReach,
  describeManagerCount,
  describeSkipped,
  describeUnreached,
  EMPTY_PLAN,
  listNames,
  type Plan,
  planPreparation,
  refuse,
  type Situation,
  type Step,
} from '../plan/plan.ts';

/** What the user has asked for. */
export interface RestoreRequest {
  /** Whether the result is an independent copy, which leaves the old cluster alone. */
  readonly isDrill: boolean;
  /**
   * The id of a backup in the store, or the path of a backup file. The default is the newest
   * backup.
   */
  readonly backup: string | undefined;
  /** Chooses among several clusters whose backups share a prefix. */
  readonly clusterId: string | undefined;
}

/** What answers at an address that a manager of the old cluster had. */
export interface OldManager {
  readonly name: string;
  readonly api: string;
  /** `hanging`: the port is open, but nothing answers. `gone`: nothing of this cluster is there. */
  readonly state: 'gone' | 'hanging' | 'leaderless' | 'led';
}

/** What is known about the cluster that the restore would replace. */
export interface OldCluster {
  readonly managers: readonly OldManager[];
  /** How long ago its newest backup was made. It is null if the store is not known. */
  readonly newestBackupAgeMs: number | null;
  /** How often it makes a backup. */
  readonly everyMs: number;
}

/** An upload takes a while, so a backup appears some time after it was due. */
const UPLOAD_MS = 60_000;

/** The record of a restore whose backup is in place, but which no run has finished. */
export function findUnfinished({ reached }: Pick<Situation, 'reached'>): RestoreRecord | null {
  const founder = reached.find(
    ({ name, facts }) => facts.hasData && facts.restoring?.founder === name,
  );
  return founder?.facts.restoring ?? null;
}

/**
 * Adds the machines that have no data now to the record of an unfinished restore. An earlier run
 * may have skipped such a machine, for example because its disk had died, and its volumes are lost
 * too.
 */
export function addEmptyMachines(
  record: RestoreRecord,
  reached: readonly Reached[],
): RestoreRecord {
  const { reinstalled = [] } = record;
  const added = listEmpty(reached).filter((name) => !reinstalled.includes(name));
  return added.length === 0 ? record : { ...record, reinstalled: [...reinstalled, ...added] };
}

const listEmpty = (reached: readonly Reached[]): string[] =>
  reached.filter(({ facts }) => !facts.hasData).map(({ name }) => name);

/** A run with --restore must not continue another restore than the one that it asks for. */
export function checkContinuation(record: RestoreRecord, request: RestoreRequest): string[] {
  const { isDrill, backup = record.backup, clusterId = record.clusterId } = request;
  const isSameBackup = backup === record.backup && clusterId === record.clusterId;
  if (isSameBackup && isDrill === record.isDrill) return [];

  const asDrill = record.isDrill ? ', as a drill' : '';
  const flags = record.isDrill ? '--restore --drill' : '--restore';
  return [
    `An earlier run has already restored the backup ${record.backup} on ${record.founder}${asDrill}. To finish that restore, run the command with ${flags}, and without --backup and --cluster. To restore something else, uninstall Quorate on the managers first.`,
  ];
}

/**
 * The refusals that do not depend on the backup. A run checks them before it downloads anything.
 */
export function checkTarget(situation: Situation, isDrill: boolean): readonly string[] {
  const { reached, unreached, cluster } = situation;
  const refusals = checkReach(situation);
  if (refusals.length > 0) return refusals;

  const members = reached.filter(({ facts }) => facts.hasData);
  if (isDrill && members.length > 0)
    return [
      `A drill needs its own, empty machines, but there is data on ${listNames(members)}. Make a copy of the file that lists other machines.`,
    ];
  if (cluster.kind !== 'leaderless')
    return [
      'The cluster on these machines is running, so a restore would only lose data. Run the command without --restore. To rehearse a restore, use --restore --drill on other machines.',
    ];

  const survivors = members.filter(runsManager);
  if (survivors.length > 0)
    return [
      `These managers still have their data, which is newer than any backup: ${listNames(survivors)}. Run the command without --restore, which starts the managers. If too few of them are left to elect a leader, run quorate recover on the machine with the newest data, as docs/operations/alerts.md#noleader describes.`,
    ];

  return unreached
    .filter(({ name }) => reached.some(({ facts }) => facts.restoring?.founder === name))
    .map(
      (founder) =>
        `${describeUnreached(founder)} An earlier run may have restored the cluster on ${founder.name}, so another restore could leave two clusters. Bring ${founder.name} back. If that machine is off for good, take it out of the file.`,
    );
}

/** The refusals for managers that answer. No confirmation overrides them. */
export function checkOldManagers(managers: readonly OldManager[]): string[] {
  const running = managers.filter(({ state }) => state === 'leaderless' || state === 'led');
  if (running.length === 0) return [];
  const where = running.map(({ name, api }) => `${name} (${api})`).join(', ');

  const hasLeader = running.some(({ state }) => state === 'led');
  if (hasLeader || running.length >= majority(managers.length))
    return [
      `The cluster of this backup still has a quorum, and answers at ${where}. A restore would replace that cluster, and lose everything since the backup. To rehearse a restore, add --drill.`,
    ];
  return [
    `These managers of the old cluster are running, and their data is newer than any backup: ${where}. Run quorate recover on the machine with the newest data, as docs/operations/alerts.md#noleader describes. If you want the backup instead, stop these managers first.`,
  ];
}

/** The reasons to believe that the old cluster may be alive. The user must confirm the restore. */
export function listSignsOfLife({ unreached }: Situation, old: OldCluster): string[] {
  const { managers, newestBackupAgeMs: ageMs, everyMs } = old;
  const signs: string[] = [];

  if (ageMs !== null && ageMs < everyMs + UPLOAD_MS)
    signs.push(
      `The newest backup arrived only ${formatDuration(Math.max(0, ageMs))} ago, so the old cluster has not missed a backup yet.`,
    );
  for (const { name, api } of managers.filter(({ state }) => state === 'hanging'))
    signs.push(`The port of ${name} (${api}) is open, but it does not answer.`);
  for (const machine of unreached.filter(runsManager))
    signs.push(`${describeUnreached(machine)} It may still have the data of a manager.`);
  return signs;
}

/** The plan for machines that have passed `checkTarget`. */
export function planRestore(situation: Situation, backup: Omit<RestoreRecord, 'founder'>): Plan {
  const { reached, unreached } = situation;
  const digest = clusterDigest(backup.clusterId);
  const survivors = reached.filter(({ facts }) => facts.hasData);
  const strangers = survivors.filter(
    ({ facts }) => facts.cluster != null && facts.cluster !== digest,
  );
  if (strangers.length > 0)
    return refuse(
      `These workers belong to another cluster than the backup does: ${listNames(strangers)}. Check that you have chosen the right backup. If you have, take these workers out of the file.`,
    );

  const [founder, ...managers] = reached.filter(runsManager) as [Reached, ...Reached[]];
  const workers = reached.filter((machine) => !runsManager(machine));
  return {
    ...EMPTY_PLAN,
    steps: [
      ...planPreparation(situation, reached),
      {
        kind: 'restore',
        machine: founder,
        record: { ...backup, founder: founder.name, reinstalled: listEmpty(reached) },
      },
      ...[...managers, ...workers].map(
        (machine): Step =>
          machine.facts.hasData
            ? { kind: 'rejoin', machine }
            : { kind: 'join', machine, isWiped: false },
      ),
    ],
    skipped: unreached.map(describeSkipped),
    notes: describeManagerCount(situation),
  };
}
