import { decodeRecord } from '../../../src/cluster/codec/records.ts';
import { positionKey, rowKey } from '../../../src/cluster/state/steps/records.ts';
import type { HistoryHeader, HistoryTables } from '../../../src/model/steps/stored-history.ts';
import { plainBytes } from '../../../src/model/tasks/payload-size.ts';
import { invariant } from '../../../src/model/util/invariant.ts';

/** Recounts the unused signals of a history, and their bytes, from its records. */
export function checkSignals(
  records: ReadonlyMap<string, Uint8Array>,
  header: HistoryHeader,
): void {
  const read = <Value>(key: string) => decodeRecord<Value>(records.get(key) as Uint8Array, key);
  let [count, bytes] = [0, 0];
  for (let position = 0; position < header.counts.signal; position++) {
    const name = read<string>(positionKey(header, 'signal', position));
    const { payload } = read<HistoryTables['signal']>(rowKey(header, 'signal', name));
    if (payload === undefined) continue;
    count++;
    bytes += plainBytes(payload);
  }

  invariant(count === header.unusedSignals, 'unused signals are counted', header.id, count);
  invariant(
    bytes === header.unusedSignalBytes,
    'the bytes of signals are counted',
    header.id,
    bytes,
  );
}
