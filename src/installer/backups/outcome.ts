/** The last lines of a restore: what the user has now, what to check, and what to type next. */

import { pluralize } from '../../model/text/counts.ts';
import { formatTime } from '../../terminal/output.ts';
import { LOST_CHANGES_CHECK, listTaskChecks } from '../../terminal/restore-checks.ts';
import type { ClusterApi } from '../api.ts';
import type { LedCluster, RestoreRecord } from '../plan/facts.ts';

export interface Outcome {
  readonly cluster: Pick<LedCluster, 'nodes'>;
  /** What the user can do about each volume that is not ready, or that only the store knows. */
  readonly blockedVolumes: readonly string[];
  readonly pendingTasks: number;
  readonly isPaused: boolean;
}

export async function readOutcome(
  api: ClusterApi,
  cluster: LedCluster,
  blockedVolumes: readonly string[],
): Promise<Outcome> {
  const { tasks, paused } = await api.call('getCluster');
  // A pause without a queue is a pause of the whole cluster.
  const isPaused = paused.some(({ queue }) => queue === null);
  return { cluster, blockedVolumes, isPaused, pendingTasks: tasks.pending };
}

/** What the user should do next, in order. A drill is a rehearsal on an independent copy. */
function listChecks({ isDrill, atMostOnce }: RestoreRecord, outcome: Outcome): string[] {
  const pendingTasks = pluralize(outcome.pendingTasks, 'pending task');
  const allowVolumes =
    'When all workers that have volumes are back, let the cluster create volumes again: quorate settings --auto-create-volumes true';

  if (isDrill)
    return [
      `Look at the copy, for example with quorate tasks. It has ${pendingTasks}.`,
      ...listProblems(outcome),
      allowVolumes,
      'Be careful with quorate resume. The tasks and services of the copy would do the same things as those of the original cluster.',
    ];

  return [
    `Check the ${pendingTasks} with quorate tasks --state pending.`,
    ...listTaskChecks(atMostOnce),
    LOST_CHANGES_CHECK,
    ...listProblems(outcome),
    "If the machines have new addresses, change your DNS records before you resume. If Traefik fails to get a site's certificate, it does not try again until it is restarted.",
    allowVolumes,
    'Start the work: quorate resume',
  ];
}

function listProblems({ cluster, blockedVolumes }: Outcome): string[] {
  const problems = [
    'If a service or schedule spells out the addresses of the old managers, correct its file, and run quorate apply again.',
  ];

  const lost = cluster.nodes.filter(({ state }) => state === 'lost').map(({ id }) => id);
  if (lost.length > 0)
    problems.push(
      `These nodes have not come back: ${lost.join(', ')}. If a node has survived, add it to the file, and run this command again without --restore. If it is gone for good, run quorate nodes delete NAME.`,
    );

  return [...problems, ...blockedVolumes];
}

export function describeRestore(record: RestoreRecord, outcome: Outcome): string[] {
  const time = formatTime(record.createdAt);
  const checks = listChecks(record, outcome);

  return [
    record.isDrill
      ? `This drill has made an independent copy of cluster ${record.clusterId}, as it was at ${time}. The copy never changes the store. Your commands now go to the copy, unless you have set QUORATE_MANAGERS: quorate login lists your clusters, and quorate login --context NAME switches back.`
      : `The cluster has been restored as it was at ${time}, from the backup ${record.backup}. Everything that happened after that time is lost.`,
    'The cluster is paused, so no job, schedule or service runs yet. Next:',
    ...checks.map((check, index) => `  ${index + 1}. ${check}`),
  ];
}
