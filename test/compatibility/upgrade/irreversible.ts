/**
 * A step that one release has made irreversible must not be undone by the other release. The handler
 * `parcel` charges, ships irreversibly, insures, and fails once it gets a signal.
 */
import type { Test } from '../../support/exact-tap.ts';
import { pinTo, type SagaWorkload } from './saga-workload.ts';

/** Returns the id of a parcel that this node has shipped, and that waits for its signal. */
export async function shipParcel(sagas: SagaWorkload, node: string): Promise<string> {
  const { id } = await sagas.client.submit('parcel', null, pinTo(node));
  await sagas.untilEffect(id, 'insure');
  await sagas.untilTask(id, 'waits for its signal', ({ state }) => state === 'pending');
  return id;
}

export async function failParcel(t: Test, sagas: SagaWorkload, id: string): Promise<void> {
  await sagas.client.signal(id, 'go', null);
  t.equal((await sagas.untilEnded(id)).undo, undefined);
  t.same(sagas.listEffects(id), ['charge', 'ship', 'insure', 'undo insure'], 'it stays paid');
}
