import { isDegraded } from '../../../../cluster/state/nodes/failure-rates.ts';
import type { NodeEntry } from '../../../../cluster/state/state.ts';
import { isId } from '../../../../model/ids.ts';
import { isCrashLooping } from '../../../../model/nodes/crashes.ts';
import {
  NODE_CONDITIONS,
  type NodeOrder,
  type NodeSortKey,
  toCondition,
} from '../../../../model/nodes/sort-order.ts';
import type { ClusterTime } from '../../../../model/time.ts';
import { invalidCursor } from '../cursors.ts';
import { utilizationPercent } from '../overview.ts';

/** The place of a node in a list: by the value that the list is sorted by, then by id. */
interface Position {
  readonly value: number;
  readonly id: string;
}

export interface NodeSelection {
  readonly text?: string | undefined;
  readonly order?: NodeOrder | undefined;
  /** The position of the last node on the previous page, or null. */
  readonly after: string | null;
}

const conditionOf = ({ state, failureRates, crashes }: NodeEntry, nowMs: ClusterTime) =>
  toCondition(state, {
    isDegraded: failureRates.some(isDegraded),
    isCrashing: isCrashLooping(crashes, nowMs),
  });

/** The matching nodes after a position, in order. `total` also counts those before it. */
export function selectNodes(
  nodes: Iterable<NodeEntry>,
  { text = '', order = 'id', after }: NodeSelection,
  countFailures: (node: NodeEntry) => number,
  nowMs: ClusterTime,
  isSlow: (node: NodeEntry) => boolean,
): { readonly rows: (Position & { readonly node: NodeEntry })[]; readonly total: number } {
  const measures: Record<NodeSortKey, (node: NodeEntry) => number> = {
    id: () => 0,
    // Among nodes in the same condition, a slow node needs more attention.
    state: (node) => 2 * NODE_CONDITIONS.indexOf(conditionOf(node, nowMs)) + Number(isSlow(node)),
    utilization: utilizationPercent,
    tasks: ({ assigned }) => assigned.size,
    failures: countFailures,
  };
  // A leading minus, as in `-tasks`, means descending order.
  const measure = measures[order.replace('-', '') as NodeSortKey];
  const sign = order.startsWith('-') ? -1 : 1;
  const idSign = order === '-id' ? -1 : 1;
  const compare = (a: Position, b: Position): number => {
    const byValue = (a.value - b.value) * sign;
    if (byValue) return byValue;
    if (a.id === b.id) return 0;
    return a.id < b.id ? -idSign : idSign;
  };

  const describeState = (node: NodeEntry): string =>
    `${node.state} ${conditionOf(node, nowMs)} ${isSlow(node) ? 'slow' : ''}`;
  const words = text.toLowerCase().match(/\S+/g) ?? [];
  const start = after === null ? null : parseNodePosition(after);
  const matching = [...nodes].filter(
    (node) => words.length === 0 || hasWords(node, describeState(node), words),
  );
  const rows = matching
    .map((node) => ({ node, id: node.id, value: measure(node) }))
    .filter((row) => start === null || compare(row, start) > 0);
  return { rows: rows.sort(compare), total: matching.length };
}

function hasWords(node: NodeEntry, state: string, words: readonly string[]): boolean {
  const labels = Object.entries(node.labels).map(([name, value]) => `${name}=${value}`);
  const text = [node.id, state, ...labels].join(' ').toLowerCase();
  return words.every((word) => text.includes(word));
}

export const formatNodePosition = ({ value, id }: Position): string => `n${value}:${id}`;

function parseNodePosition(position: string): Position {
  const [, value, id = ''] = /^n(\d{1,15}):(.*)$/.exec(position) ?? [];
  if (!isId(id)) throw invalidCursor(position);
  return { value: Number(value), id };
}
