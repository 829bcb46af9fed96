/*
 * Collapses the members of a workflow into few enough *stages* to draw them. For example, a hundred
 * tests that all follow one build become a single box. The *depth* of a member is the length of its
 * longest chain of dependencies, and decides its column.
 */

export interface CollapsibleMember {
  /** What the member runs. Members of the same kind are collapsed first. */
  readonly kind: string;
  /** The indexes of the members on which it depends. All are lower than its own. */
  readonly dependencies: readonly number[];
}

export const MAX_STAGES = 60;
/** The limit on the total length of all edges, in columns. Layout time grows with it. */
export const MAX_EDGE_LENGTH = 400;
/** More members than this side by side are a fan-out. */
const MAX_SIDE_BY_SIDE = 6;
/** This many stages stay within MAX_EDGE_LENGTH even if every pair of them has an edge. */
const MAX_SECTIONS = 12;

/**
 * Returns the stage of each member. A stage has a higher number than the stages on which it
 * depends. The function collapses more and more until the graph is small enough: first fan-outs of
 * one kind, then fan-outs of any kinds, then all members of the same depth, and finally ranges of
 * depths. PERF: O(members + edges).
 */
export function collapse(members: readonly CollapsibleMember[]): number[] {
  const depths: number[] = [];
  for (const { dependencies } of members)
    depths.push(dependencies.reduce((max, at) => Math.max(max, (depths[at] as number) + 1), 0));

  const depthsAndKinds = members.map(({ kind }, index) => `${depths[index]} ${kind}`);
  const groupings = [
    { keys: depthsAndKinds, maxApart: MAX_SIDE_BY_SIDE },
    { keys: depths, maxApart: MAX_SIDE_BY_SIDE },
    { keys: depths, maxApart: 1 },
  ];
  for (const { keys, maxApart } of groupings) {
    const stages = numberStages(keys, depths, maxApart);
    if (isSmallEnough(members, depths, stages)) return stages;
  }

  const sectionDepth = Math.ceil(new Set(depths).size / MAX_SECTIONS);
  return depths.map((depth) => Math.floor(depth / sectionDepth));
}

/** Members with the same key share a stage, if there are more than `maxApart` of them. */
function numberStages(
  keys: readonly (string | number)[],
  depths: readonly number[],
  maxApart: number,
): number[] {
  const groups = Map.groupBy(keys.keys(), (index) => keys[index]);
  const stages = [...groups.values()]
    .flatMap((group) => (group.length > maxApart ? [group] : group.map((index) => [index])))
    .sort(([a = 0], [b = 0]) => (depths[a] as number) - (depths[b] as number) || a - b);

  const numbers = keys.map(() => 0);
  for (const [number, stage] of stages.entries()) {
    for (const index of stage) numbers[index] = number;
  }
  return numbers;
}

function isSmallEnough(
  members: readonly CollapsibleMember[],
  depths: readonly number[],
  stages: readonly number[],
): boolean {
  if (stages.some((stage) => stage >= MAX_STAGES)) return false;

  const lengths = new Map<number, number>();
  for (const [to, { dependencies }] of members.entries()) {
    for (const from of dependencies) {
      const stagePair = (stages[from] as number) * MAX_STAGES + (stages[to] as number);
      lengths.set(stagePair, (depths[to] as number) - (depths[from] as number));
    }
  }
  return [...lengths.values()].reduce((sum, length) => sum + length, 0) <= MAX_EDGE_LENGTH;
}
