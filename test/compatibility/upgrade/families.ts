/**
 * Sagas whose children begin after a change of release, or after the upgrade is finished. A child must
 * follow its parent's rules. The handler `basket` charges, waits for a signal, runs a child that ships
 * and a child without any step, and fails. Both children return a date.
 */
import type { Test } from '../../support/exact-tap.ts';
import type { Release } from './machine.ts';
import { pinTo, SAGA_QUEUE, type SagaWorkload } from './saga-workload.ts';

export interface Family {
  readonly id: string;
  /** A task has the new rules only if it has begun on a new worker after the upgrade was finished. */
  readonly rules: Release;
}

interface Nodes {
  readonly parent?: string;
  readonly children?: string;
}

/** Resolves when the parent has charged, and waits for its signal. */
export async function beginFamily(
  sagas: SagaWorkload,
  rules: Release,
  nodes: Nodes = {},
): Promise<Family> {
  const onNode = (node?: string) => ({ queue: SAGA_QUEUE, ...pinTo(node) });
  const { id } = await sagas.client.submit('basket', onNode(nodes.children), onNode(nodes.parent));
  await sagas.untilEffect(id, 'charge');
  await sagas.untilTask(id, 'waits for its signal', ({ state }) => state === 'pending');
  return { id, rules };
}

export async function startChildren(sagas: SagaWorkload, { id }: Family): Promise<void> {
  await sagas.client.signal(id, 'go', null);
}

/** Under the new rules, the child's shipment keeps the parent from being refunded by itself. */
export async function judgeFamily(t: Test, sagas: SagaWorkload, family: Family): Promise<void> {
  const { id, rules } = family;
  const expected = {
    old: { undo: 'done', effects: ['charge', 'got string, string', 'undo charge'] },
    new: { undo: 'outstanding', effects: ['charge', 'got Date, Date'] },
  };
  const { undo } = await sagas.untilEnded(id);
  t.same({ undo, effects: sagas.listEffects(id) }, expected[rules], `a family with ${rules} rules`);
}

export async function endFamily(t: Test, sagas: SagaWorkload, family: Family): Promise<void> {
  await startChildren(sagas, family);
  await judgeFamily(t, sagas, family);
}
