import { groupBy } from '../../model/multimap.js';

/** Collapses the members of a workflow into few enough *steps* to draw them. */

export interface CollapsibleMember {
  /** What it runs. Members of one kind are collapsed first. */
  readonly kind: string;
  /** The indexes of the members on which it depends. All are lower than its own. */
  readonly dependencies: readonly number[];
}

export const MAX_STEPS = 60;
/** The limit on the total length of all edges, in columns. Layout time grows with it. */
export const MAX_EDGE_LENGTH = 400;
/** More members than this side by side are a fan-out. */
const MAX_SIDE_BY_SIDE = 6;
/** This many steps stay within MAX_EDGE_LENGTH even if every pair of them has an edge. */
const MAX_SECTIONS = 12;

/**
 * Returns the step of each member. A step has a higher number than those on which it depends.
 * Takes the first of these that is small enough: fan-outs of one kind, fan-outs of any kinds, all
 * members of a depth, and ranges of depths. PERF: O(members + edges).
 */
export function collapse(members: readonly CollapsibleMember[]): number[] {
  const depths: number[] = [];
  for (const { dependencies } of members)
    depths.push(dependencies.reduce((max, at) => Math.max(max, (depths[at] as number) + 1), 0));
  const group = (keys: readonly (string | number)[], maxApart: number): number[] =>
    numberSteps(keys, depths, maxApart);
  const depthsAndKinds = members.map(({ kind }, index) => `${depths[index]} ${kind}`);
  for (const [keys, maxApart] of [
    [depthsAndKinds, MAX_SIDE_BY_SIDE],
    [depths, MAX_SIDE_BY_SIDE],
    [depths, 1],
  ] as const) {
    const steps = group(keys, maxApart);
    if (isSmallEnough(members, depths, steps)) return steps;
  }
  const sectionDepth = Math.ceil(new Set(depths).size / MAX_SECTIONS);
  return depths.map((depth) => Math.floor(depth / sectionDepth));
}

/** Members with the same key share a step, if there are more than `maxApart` of them. */
function numberSteps(
  keys: readonly (string | number)[],
  depths: readonly number[],
  maxApart: number,
): number[] {
  const groups = groupBy(keys.keys(), (index) => keys[index]);
  const steps = [...groups.values()]
    .flatMap((group) => (group.length > maxApart ? [group] : group.map((index) => [index])))
    .sort(([a = 0], [b = 0]) => (depths[a] as number) - (depths[b] as number) || a - b);
  const numbers = keys.map(() => 0);
  for (const [number, step] of steps.entries()) for (const index of step) numbers[index] = number;
  return numbers;
}

function isSmallEnough(
  members: readonly CollapsibleMember[],
  depths: readonly number[],
  steps: readonly number[],
): boolean {
  if (steps.some((step) => step >= MAX_STEPS)) return false;
  const lengths = new Map<number, number>();
  for (const [to, { dependencies }] of members.entries())
    for (const from of dependencies)
      lengths.set(
        (steps[from] as number) * MAX_STEPS + (steps[to] as number),
        (depths[to] as number) - (depths[from] as number),
      );
  return [...lengths.values()].reduce((sum, length) => sum + length, 0) <= MAX_EDGE_LENGTH;
}
