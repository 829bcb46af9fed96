import { AttemptLogs } from '../../../../../src/cluster/state/steps/attempt-logs.ts';
import { epoch, nodeId, taskId } from '../../../../../src/model/ids.ts';
import t from '../../../../support/exact-tap.ts';

t.test('the logs of a task are bounded, and adding one writes few records', async (t) => {
  const [logs, restored] = [new AttemptLogs(), new AttemptLogs()];
  const id = taskId('a');
  const tail = {
    output: 'x'.repeat(1024),
    outputOffset: 0,
    outputSegments: [],
    outputBase64: null,
  };

  for (let index = 0; index < 1100; index++) {
    logs.dirty.clear();
    logs.add(id, { index, attempt: 1, epoch: epoch(index + 1), nodeId: nodeId('n'), tail });
  }

  // A task keeps 1000 logs, of which only the newest 64 still have their output.
  // So the last add has changed three records: one is new, one lost its output, and one is gone.
  t.equal(logs.dirty.size, 3);
  t.equal(logs.get(id).length, 1000);
  t.equal(
    logs.get(id).findIndex((log) => log.tail !== null),
    1000 - 64,
  );

  // A restart reads the records in the order of their keys.
  for (const [, record] of [...logs.records()].sort(([a], [b]) => (a < b ? -1 : 1)))
    restored.add(...record);
  t.equal(restored.bytes, logs.bytes);
  // `take` removes the logs that it returns.
  t.equal(JSON.stringify(restored.get(id)), JSON.stringify(logs.take(id)));
  t.equal(logs.bytes, 0);
});
