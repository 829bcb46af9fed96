/** Sums up and prints the results of a campaign, which is a run of many seeds. */

import type { ProfileName } from './profiles.ts';
import { type RunResult, replayCommand } from './run.ts';

/** Sums over many seeds. */
export class RunTotals {
  readonly results: { readonly seed: number; readonly profile: string }[] = [];
  readonly failures: RunResult[] = [];
  readonly sums: Record<string, number> = {};
  readonly profiles = new Map<
    string,
    {
      seeds: number;
      virtualMs: number;
      cpuMs: number;
      events: number;
      acknowledged: number;
      completions: number;
      elections: number;
      failures: number;
    }
  >();
  virtualMs = 0;
  cpuMs = 0;
  events = 0;
  longest: { seed: number; cpuMs: number } = { seed: 0, cpuMs: 0 };

  add(result: RunResult): void {
    this.results.push({ seed: result.seed, profile: result.plan.profile.name });
    this.virtualMs += result.virtualMs;
    this.cpuMs += result.cpuMs;
    this.events += result.events;
    if (result.cpuMs > this.longest.cpuMs)
      this.longest = { seed: result.seed, cpuMs: result.cpuMs };
    for (const [name, value] of Object.entries(result.counts))
      this.sums[name] = (this.sums[name] ?? 0) + value;

    const name = result.plan.profile.name;
    const profile = this.profiles.get(name) ?? {
      seeds: 0,
      virtualMs: 0,
      cpuMs: 0,
      events: 0,
      acknowledged: 0,
      completions: 0,
      elections: 0,
      failures: 0,
    };
    profile.seeds++;
    profile.virtualMs += result.virtualMs;
    profile.cpuMs += result.cpuMs;
    profile.events += result.events;
    profile.acknowledged += result.counts['workload.acknowledged'] ?? 0;
    profile.completions += result.counts['tasks.completions'] ?? 0;
    profile.elections += result.counts['raft.elections'] ?? 0;
    if (result.failure !== null) {
      profile.failures++;
      this.failures.push(result);
    }
    this.profiles.set(name, profile);
  }

  sum(name: string): number {
    return this.sums[name] ?? 0;
  }

  /**
   * The events that never occurred, but must occur at least once for a large campaign to be
   * meaningful.
   */
  missing(hasty: boolean): string[] {
    return SOMETIMES.filter(
      ({ counter, slow }) => this.sum(counter) === 0 && !(hasty && slow === true),
    ).map(({ what, counter }) => `${what} (${counter})`);
  }
}

/** The events that a large campaign must see. `slow` marks those that a short run cannot reach. */
export const SOMETIMES: readonly {
  readonly what: string;
  readonly counter: string;
  readonly slow?: true;
}[] = [
  { what: 'leadership moved', counter: 'raft.leaderChanges' },
  { what: 'a log was truncated', counter: 'raft.truncations' },
  { what: 'a manager crashed', counter: 'crashes' },
  { what: 'a manager restarted', counter: 'restarts' },
  { what: 'a manager stopped cleanly', counter: 'cleanStops' },
  { what: 'a manager was paused', counter: 'pauses' },
  { what: 'a manager stopped itself after a failed write', counter: 'fatals' },
  { what: 'a disk was damaged', counter: 'damages' },
  { what: 'a damaged disk was repaired by its peers', counter: 'repairs' },
  { what: 'empty disks founded a cluster', counter: 'foundings' },
  { what: 'a lost disk was replaced by an empty one', counter: 'newDisks' },
  { what: 'an old copy of a disk was started', counter: 'oldCopies' },
  { what: 'a cluster was recovered from one disk', counter: 'recoveries' },
  { what: 'a snapshot was sent', counter: 'snapshotsSent' },
  { what: 'a snapshot was installed', counter: 'snapshotsInstalled' },
  { what: 'a state was compared with the log', counter: 'stateDigests' },
  { what: 'a disk was compared with the log', counter: 'diskDigests' },
  { what: 'a plan was compared with a full scan', counter: 'fullScans' },
  { what: 'a node was reserved', counter: 'scansWithReservation' },
  { what: 'a worker crashed', counter: 'workerCrashes' },
  { what: 'a worker stopped cleanly', counter: 'workerStops' },
  { what: 'an attempt was returned by its worker', counter: 'tasks.returned' },
  { what: 'a report was superseded', counter: 'tasks.superseded' },
  { what: 'a worker used an expired session', counter: 'refused.sessionSuperseded' },
  { what: 'the end of an attempt was reported twice', counter: 'tasks.repeatedEnds' },
  { what: 'an attempt was lost', counter: 'tasks.losses' },
  { what: 'an attempt timed out', counter: 'tasks.timeouts', slow: true },
  { what: 'a task was cancelled', counter: 'tasks.cancels' },
  { what: 'a finished task was forgotten', counter: 'tasks.forgotten' },
  { what: 'a task was deleted', counter: 'tasks.deleted', slow: true },
  { what: 'a pending task was changed', counter: 'tasks.updated', slow: true },
  { what: 'a task was submitted twice', counter: 'tasks.existing' },
  { what: 'a task id was refused', counter: 'tasks.conflicts' },
  { what: 'a task was delayed', counter: 'asked.waited' },
  { what: 'a task missed its startDeadline', counter: 'asked.startMissed' },
  { what: 'a task missed its deadline', counter: 'asked.endMissed' },
  { what: 'a unique key was taken', counter: 'asked.keysTaken' },
  { what: 'a task waited for the task it replaces to finish', counter: 'asked.replaced' },
  { what: 'a finished task was retried', counter: 'asked.retried' },
  { what: 'a concurrency limit was reached', counter: 'queues.atConcurrency' },
  { what: 'a rate limit was reached', counter: 'queues.atRate' },
  { what: 'a task started under a shared limit', counter: 'queues.shared' },
  { what: 'a task started under the shared limit of its group', counter: 'queues.sharedGroups' },
  { what: 'a task waited in an ordered group', counter: 'queues.ordered' },
  { what: 'tasks were paused', counter: 'asked.pauses' },
  { what: 'a client did not know the outcome', counter: 'workload.unknown', slow: true },
  { what: 'a caller was told to slow down', counter: 'refused.overloaded' },
  { what: 'a schedule submitted a task', counter: 'schedules.runs', slow: true },
  { what: 'an event reader resumed from a cursor', counter: 'events.continued' },
  { what: 'a schedule had missed runs', counter: 'schedules.madeUpFor', slow: true },
  { what: 'a schedule was paused', counter: 'schedules.pauses', slow: true },
  { what: 'a read found nothing', counter: 'reads.notFound' },
  { what: 'a message was lost', counter: 'network.dropped' },
  { what: 'a message was duplicated', counter: 'network.duplicated' },
  { what: 'a message was reordered', counter: 'network.reordered' },
  { what: 'a message was dropped by a partition', counter: 'network.cut' },
  { what: 'a connection was reset', counter: 'network.resets' },
  { what: 'a snapshot chunk was damaged', counter: 'network.damaged' },
  { what: 'a watchdog killed an exclusive attempt', counter: 'exclusive.killed', slow: true },
  { what: 'two attempts of a task ran at once', counter: 'runs.overlaps' },
];

export function failureText(
  result: RunResult,
  forced: ProfileName | null,
  faultsMs: number,
  lines = 25,
): string {
  const { failure, plan } = result;
  if (failure === null) return '';
  return [
    `seed ${result.seed} FAILED: ${failure.checker}, at ${(failure.at / 1000).toFixed(3)} s of virtual time`,
    `  ${failure.message}`,
    `  profile ${plan.profile.name}; ${plan.managers} managers, ${plan.workers} workers, ${plan.clients} clients; ${result.events} events; trace ${result.traceHash}`,
    '  before it:',
    ...result.log.slice(-lines).map((line) => `    ${line}`),
    `  replay: ${replayCommand(result, forced, faultsMs)}`,
  ].join('\n');
}

export function summary(totals: RunTotals): string {
  const rows = [
    [
      'profile',
      'seeds',
      'virtual h',
      'events',
      'events/CPU s',
      'elections',
      'acknowledged',
      'completions',
      'failed',
    ],
  ];
  for (const [name, profile] of [...totals.profiles].sort()) {
    rows.push([
      name,
      String(profile.seeds),
      (profile.virtualMs / 3_600_000).toFixed(2),
      String(profile.events),
      Math.round((profile.events / profile.cpuMs) * 1000).toString(),
      String(profile.elections),
      String(profile.acknowledged),
      String(profile.completions),
      String(profile.failures),
    ]);
  }
  rows.push([
    'all',
    String(totals.results.length),
    (totals.virtualMs / 3_600_000).toFixed(2),
    String(totals.events),
    Math.round((totals.events / totals.cpuMs) * 1000).toString(),
    String(totals.sum('raft.elections')),
    String(totals.sum('workload.acknowledged')),
    String(totals.sum('tasks.completions')),
    String(totals.failures.length),
  ]);

  const widths = (rows[0] as string[]).map((_, column) =>
    Math.max(...rows.map((row) => (row[column] as string).length)),
  );
  const lines = rows.map((row) =>
    row
      .map((cell, column) =>
        column === 0
          ? cell.padEnd(widths[column] as number)
          : cell.padStart(widths[column] as number),
      )
      .join('  '),
  );

  const counters = Object.keys(totals.sums)
    .sort()
    .filter((name) => totals.sum(name) > 0)
    .map((name) => `${name} ${totals.sum(name)}`);
  return [
    ...lines,
    '',
    wrap(counters.join(', '), 140),
    `${(totals.cpuMs / 1000 / Math.max(1, totals.results.length)).toFixed(3)} CPU s a seed; longest seed ${totals.longest.seed}: ${(totals.longest.cpuMs / 1000).toFixed(1)} s`,
  ].join('\n');
}

function wrap(text: string, width: number): string {
  const lines: string[] = [];
  let line = '';
  for (const word of text.split(' ')) {
    if (line.length + word.length + 1 > width) {
      lines.push(line);
      line = word;
    } else line = line === '' ? word : `${line} ${word}`;
  }
  return [...lines, line].join('\n');
}
