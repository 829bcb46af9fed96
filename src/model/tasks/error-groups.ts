/*
 * Failed tasks, grouped by their error, as `quorate failures` shows them. The groups arrive in
 * pages, and `ErrorGroupTotals` adds up the pages.
 */

import type { SerializedError } from '../task.ts';

export const FINGERPRINT_PATTERN = '^[0-9a-f]{12}$';
export const isFingerprint = (text: string): boolean => new RegExp(FINGERPRINT_PATTERN).test(text);

/** How many failures of a group were in one queue, or on one node. */
export interface FailureCount {
  /** The name of the queue, or the id of the node. */
  name: string;
  /** The number of failed tasks there. */
  count: number;
}

/** Failed or retrying tasks with the same error. Times are milliseconds since 1970. */
export interface ErrorGroup {
  /** Twelve hexadecimal digits that identify the group, also after a deploy or a failover. */
  fingerprint: string;
  /** The handler, or the name of the program or image. */
  what: string;
  /** What the newest task ran, or `instance` if it belongs to a service. */
  kind: 'handler' | 'exec' | 'container' | 'instance';
  /** The newest error on one line. */
  sample: string;
  /** Up to three different errors of the group, each on one line. The first is `sample`. */
  samples: string[];
  /** The newest error with its causes and their stacks, as text. */
  stack: string;
  /** The newest error and its causes as structured data, like `result.errors` of the task. */
  errors: readonly SerializedError[];
  /** The last lines that the newest task wrote, if it ran a program or container. */
  output: string;
  /** The first code of the error or its causes. For a program, its signal or exit code. */
  code: string | number | null;
  /** The HTTP or SMTP status of the error or a cause. */
  status: number | null;
  /** The first stack frame in your own code, of the newest error. */
  frame: string | null;
  /** The number of failed tasks. */
  count: number;
  /** When the oldest of them failed. */
  firstSeenAt: number;
  /** When the newest of them failed. */
  lastSeenAt: number;
  /** Most failures first. */
  queues: FailureCount[];
  /** Where the last attempts ran, most failures first. A task that never ran has no node. */
  nodes: FailureCount[];
  /** The newest tasks, newest first. */
  ids: string[];
  /** When each of `ids` failed. */
  failedAt: number[];
}

const MAX_SAMPLES = 3;
/** A word with a digit or an `@`, which is probably an id, an amount or an address. */
const DATA_WORD = /[\d@]/;

const getWording = (message: string): string =>
  message
    .split(' ')
    .filter((word) => !DATA_WORD.test(word))
    .join(' ');

/**
 * Picks up to three different messages, beginning with the first. Messages with other words are
 * preferred, so that a rare error is not hidden by one error with three different ids.
 */
export function pickSamples(messages: readonly string[]): string[] {
  const byWording = Map.groupBy(new Set(messages), getWording);
  const firstOfEach = [...byWording.values()].flatMap((same) => same.slice(0, 1));
  return [...new Set([...firstOfEach, ...messages])].slice(0, MAX_SAMPLES);
}

/** A group of one page. */
type Part = ErrorGroup & { readonly error?: string };

interface Total {
  readonly group: Omit<ErrorGroup, 'queues' | 'nodes'>;
  readonly queues: Map<string, number>;
  readonly nodes: Map<string, number>;
}

/** Merges partial error groups that have the same fingerprint. Add the newest parts first. */
export class ErrorGroupTotals {
  /** The number of failures in all groups. */
  count = 0;
  readonly #totals = new Map<string, Total>();
  readonly #maxIds: number;

  constructor(maxIds = 10) {
    this.#maxIds = maxIds;
  }

  /** The API derives an extra field `error` from `sample`. That field is left out of the totals. */
  add({ queues, nodes, error: _, ...part }: Part): void {
    const total: Total = this.#totals.get(part.fingerprint) ?? {
      group: { ...part, count: 0, samples: [], ids: [], failedAt: [] },
      queues: new Map(),
      nodes: new Map(),
    };
    this.#totals.set(part.fingerprint, total);

    const { group } = total;
    this.count += part.count;
    group.count += part.count;
    group.firstSeenAt = Math.min(group.firstSeenAt, part.firstSeenAt);
    group.lastSeenAt = Math.max(group.lastSeenAt, part.lastSeenAt);
    group.samples = pickSamples([...group.samples, ...part.samples]);

    const room = this.#maxIds - group.ids.length;
    group.ids.push(...part.ids.slice(0, room));
    group.failedAt.push(...part.failedAt.slice(0, room));

    addCounts(total.queues, queues);
    addCounts(total.nodes, nodes);
  }

  /** The largest group first. */
  list(): ErrorGroup[] {
    return [...this.#totals.values()]
      .map(({ group, queues, nodes }) => ({
        ...group,
        queues: toCounts(queues),
        nodes: toCounts(nodes),
      }))
      .sort((a, b) => b.count - a.count);
  }
}

function addCounts(totals: Map<string, number>, counts: readonly FailureCount[]): void {
  for (const { name, count } of counts) totals.set(name, (totals.get(name) ?? 0) + count);
}

const toCounts = (totals: Map<string, number>): FailureCount[] =>
  [...totals].map(([name, count]) => ({ name, count })).sort((a, b) => b.count - a.count);
