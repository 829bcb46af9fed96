/**
 * Sagas whose children begin after a change of release. The handler `basket` charges, waits for a
 * signal, runs a child that ships and a child without any step, and fails. Both children return a date.
 */
import type { Test } from '../../support/exact-tap.ts';
import { pinTo, SAGA_QUEUE, type SagaWorkload } from './saga-workload.ts';

interface Nodes {
  readonly parent?: string;
  readonly children?: string;
}

/** Resolves to the parent's id when the parent has charged, and waits for its signal. */
export async function beginFamily(sagas: SagaWorkload, nodes: Nodes = {}): Promise<string> {
  const onNode = (node?: string) => ({ queue: SAGA_QUEUE, ...pinTo(node) });
  const { id } = await sagas.client.submit('basket', onNode(nodes.children), onNode(nodes.parent));
  await sagas.untilEffect(id, 'charge');
  await sagas.untilTask(id, 'waits for its signal', ({ state }) => state === 'pending');
  return id;
}

export async function endFamily(t: Test, sagas: SagaWorkload, id: string): Promise<void> {
  await sagas.client.signal(id, 'go', null);

  const { undo } = await sagas.untilEnded(id);
  t.same(
    { undo, effects: sagas.listEffects(id) },
    { undo: 'outstanding', effects: ['charge', 'got Date, Date'] },
    "the child's shipment keeps the parent from being refunded by itself",
  );
}
