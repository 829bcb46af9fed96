import { forEachId } from '../command.ts';

/** Returns the result for an id and its index in the batch, or rejects with its error. */
export type Outcomes<Result> = (id: string, index: number) => Promise<Result>;

/**
 * Like `forEachId`, but `act` gets `size` ids at once. `show` gets the results in the order of the
 * ids. If `act` rejects, each id of that batch has failed with that error.
 */
export async function forEachIdInBatches<Result>(
  ids: readonly string[],
  size: number,
  act: (batch: string[]) => Promise<Outcomes<Result>>,
  show: (result: Result) => void,
): Promise<void> {
  let batch: Promise<Outcomes<Result>>;
  let position = 0;
  await forEachId(ids, async (id) => {
    const index = position % size;
    if (index === 0) batch = act(ids.slice(position, position + size));
    position += 1;

    const getResult = await batch;
    show(await getResult(id, index));
  });
}
