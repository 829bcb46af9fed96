/**
 * An irreversible step must never be undone because 0.12.0 does not understand that step. The
 * handler `parcel` charges, ships irreversibly, insures, and fails once it gets a signal.
 */
import type { Test } from '../../support/exact-tap.js';
import { waitFor } from '../../support/wait.js';
import { type Release, readReleaseNumber } from './machine.js';
import type { Parcel } from './saga-handlers.js';
import { pinTo, type SagaWorkload } from './saga-workload.js';

const SHIPPED = ['charge', 'ship', 'insure'];

export class Parcels {
  readonly #sagas: SagaWorkload;
  /** The tasks that have been charged, and were then refused their irreversible step. */
  readonly #refused: { id: string; node: string }[] = [];

  constructor(sagas: SagaWorkload) {
    this.#sagas = sagas;
  }

  /** Expects that `ship` does not begin on this node, and that only a cancel refunds the charge. */
  async checkRefusal(t: Test, node: string, release: Release): Promise<void> {
    const sagas = this.#sagas;
    // Some parcels will later meet an old worker that has the option, and others one without it.
    const parcel: Parcel =
      release === 'new' ? { versionWithoutOption: readReleaseNumber('old') } : {};
    const submit = async (): Promise<string> => {
      const { id } = await sagas.client.submit('parcel', parcel, pinTo(node));
      const message = release === 'new' ? /upgrade finish/ : /unknown option 'irreversible'/;
      const { undo, result } = await sagas.untilEnded(id);
      t.match(result?.errors[0], { code: 'invalidStep', message });
      t.equal(undo, 'outstanding');
      t.same(sagas.listEffects(id), ['charge'], `the ${release} worker does not ship`);
      return id;
    };

    const [id, cancelled] = await Promise.all([submit(), submit()]);
    this.#refused.push({ id, node });
    await sagas.client.cancel(cancelled);
    await sagas.untilTask(cancelled, 'was cancelled', ({ undo }) => undo === 'done');
    t.same(sagas.listEffects(cancelled), ['charge', 'undo charge']);
  }

  /**
   * After `upgrade finish`, ships the node's refused parcels on the new release. They then fail or are
   * cancelled while the node is back on the old release, and must wait for the new release.
   */
  async checkShipping(t: Test, node: string, install: (release: Release) => Promise<void>) {
    const sagas = this.#sagas;
    const { client } = sagas;
    const ids = this.#refused.filter((each) => each.node === node).map(({ id }) => id);
    for (const id of ids) await client.retry(id);
    for (const id of ids) {
      await sagas.untilEffect(id, 'insure');
      await sagas.untilTask(id, 'waits for its signal', ({ state }) => state === 'pending');
    }

    await install('old');
    for (const [index, id] of ids.entries()) {
      await (index < ids.length / 2 ? client.cancel(id) : client.signal(id, 'go', null));
      await waitFor(`${id} to avoid the old worker`, async () =>
        JSON.stringify(await client.explain(id)).includes('workerOutdated'),
      );
    }
    // A later task of the same handler gets the old worker, so the scheduler has passed the parcels.
    const { id: later } = await client.submit('parcel', {}, pinTo(node));
    await sagas.untilEnded(later);
    for (const id of ids) t.same(sagas.listEffects(id), SHIPPED, 'the parcel waits');

    await install('new');
    for (const id of ids) {
      t.equal((await sagas.untilEnded(id)).undo, undefined);
      t.same(sagas.listEffects(id), [...SHIPPED, 'undo insure'], 'the parcel stays paid');
    }
  }
}
