/** The last lines of a restore: what the user has now, what to check, and what to type next. */

import { pluralize } from '../../model/text/counts.ts';
import type { ResponseOf } from '../../protocol/http.ts';
import { formatTime } from '../../terminal/output.ts';
import { LOST_CHANGES_CHECK, listTaskChecks } from '../../terminal/restore-checks.ts';
import type { ClusterApi } from '../api.ts';
import { API_PORT } from '../layout.ts';
import type { LedCluster, RestoreRecord } from '../plan/facts.ts';

export interface Outcome {
  readonly cluster: Pick<LedCluster, 'nodes'>;
  /** What the user can do about each volume that is not ready, or that only the store knows. */
  readonly blockedVolumes: readonly string[];
  readonly pendingTasks: number;
  readonly isPaused: boolean;
  /**
   * The services and schedules that have the address of an old manager, such as `service shop.api`.
   */
  readonly stale: readonly string[];
}

/** Matches any URL with the managers' port, such as https://10.0.0.1:7101. */
const MANAGER_URL = new RegExp(`https://[\\w.:[\\]-]+:${API_PORT}\\b`, 'g');

/** Whether a definition names a manager that the cluster does not have. */
export function hasOldAddress(
  definition: unknown,
  old: readonly { readonly api: string }[],
  current: readonly { readonly api: string }[],
): boolean {
  const text = JSON.stringify(definition);
  const isMentioned = (url: string): boolean => new RegExp(`${RegExp.escape(url)}\\b`).test(text);

  const knownUrls = old.map(({ api }) => api).filter(isMentioned);
  // The addresses may also be from before an earlier restore, and then the backup does not list
  // them.
  const likelyUrls = text.match(MANAGER_URL) ?? [];
  return [...knownUrls, ...likelyUrls].some((url) => !current.some(({ api }) => api === url));
}

export async function readOutcome(
  api: ClusterApi,
  cluster: LedCluster,
  record: RestoreRecord,
  blockedVolumes: readonly string[],
): Promise<Outcome> {
  const isStale = (definition: unknown) =>
    hasOldAddress(definition, record.managers, cluster.managers);
  const stale: string[] = [];
  for (const { id } of (await api.call('listServices')).services) {
    const { definition } = await api.call('getService', { params: { id } });
    if (isStale(definition)) stale.push(`service ${id}`);
  }

  let cursor: string | null = null;
  do {
    const page: ResponseOf<'listSchedules'> = await api.call('listSchedules', {
      query: cursor === null ? {} : { cursor },
    });
    stale.push(...page.schedules.filter(isStale).map(({ id }) => `schedule ${id}`));
    cursor = page.cursor;
  } while (cursor !== null);

  const { tasks, paused } = await api.call('getCluster');
  // A pause without a queue is a pause of the whole cluster.
  const isPaused = paused.some(({ queue }) => queue === null);
  return { cluster, blockedVolumes, stale, isPaused, pendingTasks: tasks.pending };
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

function listProblems({ cluster, stale, blockedVolumes }: Outcome): string[] {
  const problems: string[] = [];
  if (stale.length > 0)
    problems.push(
      `These definitions still have the addresses of the old managers: ${stale.join(', ')}. Run quorate apply with their files again.`,
    );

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
