/**
 * `collapse` groups the members of a large workflow into stages, and returns each member's stage.
 */

import {
  type CollapsibleMember,
  collapse,
  MAX_EDGE_LENGTH,
  MAX_STAGES,
} from '../../../../../src/cluster/queries/workflows/stages.ts';
import { MAX_WORKFLOW_TASKS } from '../../../../../src/model/workflow.ts';
import t from '../../../../support/exact-tap.ts';

/** `dependencies` are the indexes of earlier members. */
const member = (kind: string, ...dependencies: number[]) => ({ kind, dependencies });
const times = <Item>(length: number, create: (index: number) => Item): Item[] =>
  Array.from({ length }, (_, index) => create(index));

t.test('a small graph stays as it is', async (t) => {
  t.same(collapse([member('a'), ...times(6, () => member('a', 0))]), [0, 1, 2, 3, 4, 5, 6]);
});

t.test('a fan-out is one stage, apart from other kinds beside it', async (t) => {
  // More than six members of one kind side by side are a fan-out.
  const members = [member('a'), ...times(7, () => member('b', 0)), member('c', 0), member('b', 8)];
  t.same(collapse(members), [0, ...times(7, () => 1), 2, 3]);
});

t.test('chains side by side are one chain', async (t) => {
  const members = times(200, (index) => (index % 2 ? member('b', index - 1) : member('a')));
  t.same(
    collapse(members),
    times(200, (index) => index % 2),
  );
});

t.test('any shape gives a small graph without cycles', async (t) => {
  const before = (index: number, ...distances: number[]) =>
    distances.filter((each) => each <= index).map((each) => index - each);
  const shapes: Record<string, CollapsibleMember[]> = {
    chain: times(MAX_WORKFLOW_TASKS, (index) => member('a', ...before(index, 1))),
    'all kinds differ': times(MAX_WORKFLOW_TASKS, (index) => member(String(index))),
    tree: times(5000, (index) =>
      index ? member(String(index % 9), (index - 1) >> 1) : member('a'),
    ),
    lattice: times(5000, (index) => member(String(index % 7), ...before(index, 5, 97, 1013))),
    'each after all earlier ones': times(50, (index) => member('a', ...times(index, (at) => at))),
  };

  for (const [name, members] of Object.entries(shapes)) {
    const stages = collapse(members);
    const size = new Set(stages).size;
    t.ok(size <= MAX_STAGES && stages.every((stage) => stage < size), `${name}: ${size} stages`);

    const edges = members.flatMap(({ dependencies }, to) =>
      dependencies.map((from) => [stages[from] as number, stages[to] as number] as const),
    );
    t.ok(
      edges.every(([from, to]) => from <= to),
      `${name}: edges lead forward`,
    );
    t.ok(new Set(edges.map(String)).size <= MAX_EDGE_LENGTH, `${name}: few edges`);
  }
});
