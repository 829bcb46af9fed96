/*
 * An index of the nodes by their labels and handlers. For a task with the constraint `zone in a,b`,
 * the scheduler only has to check the nodes of those two zones.
 */

import { NODE_ID_LABEL, type NodeId } from '../../../model/ids.ts';
import type { Constraint } from '../../../model/task.ts';
import { addTo, deleteFrom } from '../../../model/util/multimap.ts';
import type { RunKind } from '../../../model/worker-features.ts';
import type { LabelIndex, NodeEntry } from '../entries.ts';

/** Adds a node to the label index, which finds candidates without a scan of all nodes. */
export function addLabels(index: LabelIndex, node: NodeEntry): void {
  for (const [label, value] of indexedPairs(node)) {
    const values = index.getOrInsertComputed(label, () => new Map());
    addTo(values, value, node);
  }
}

/** The index also has the handlers of a node, under a key that is no valid label. */
const HANDLER = '\0handler';
/**
 * A node that has declared no capabilities is listed under this name, because it runs every
 * handler.
 */
const ANY_HANDLER = '\0any';

/** The pairs of label and value that the index has for a node. */
export function indexedPairs({
  id,
  labels,
  capabilities,
}: NodeEntry): [label: string, value: string][] {
  const pairs: [string, string][] = [...Object.entries(labels), [NODE_ID_LABEL, id]];
  for (const name of capabilities === null ? [ANY_HANDLER] : capabilities.handlers)
    pairs.push([HANDLER, name]);
  return pairs;
}

/** The `size` nodes whose label has one of these distinct values. */
export interface LabelSelector {
  readonly label: string;
  readonly values: readonly string[];
  readonly size: number;
}

function select(index: LabelIndex, label: string, values: readonly string[]): LabelSelector {
  let size = 0;
  for (const value of values) size += index.get(label)?.get(value)?.size ?? 0;
  return { label, values, size };
}

export const selectNode = (index: LabelIndex, id: NodeId): LabelSelector =>
  select(index, NODE_ID_LABEL, [id]);

export const findNodes = (index: LabelIndex, { label, values }: LabelSelector): NodeEntry[] =>
  values.flatMap((value) => [...(index.get(label)?.get(value) ?? [])]);

/** Removes a node, which must have the same labels and handlers as when it was added. */
export function removeLabels(index: LabelIndex, node: NodeEntry): void {
  for (const [label, value] of indexedPairs(node)) {
    const values = index.get(label) ?? new Map();
    deleteFrom(values, value, node);
    if (values.size === 0) index.delete(label);
  }
}

/** The smallest indexed superset of a task's candidate nodes, or null for all nodes. */
export function narrowestSelector(
  index: LabelIndex,
  constraints: readonly Constraint[],
  run: RunKind | null,
): LabelSelector | null {
  let best = run?.type === 'handler' ? select(index, HANDLER, [run.name, ANY_HANDLER]) : null;
  for (const { label, operator, values } of constraints) {
    if (operator !== 'in') continue;
    const found = select(index, label, [...new Set(values)]);
    if (best === null || found.size <= best.size) best = found;
  }
  return best;
}
