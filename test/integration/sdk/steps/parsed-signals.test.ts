/** Signals whose value has been parsed from a text, as in `quorate signal`. */
import { parsePayload } from '../../../../src/model/util/json-numbers.js';
import t from '../../../support/exact-tap.js';
import { start } from '../../../support/sdk/step-cluster.js';

t.test('a 64-bit id keeps its value', async (t) => {
  const { client, log, submit, outcomeAfter } = await start(t);
  await submit(async (_, { waitForSignal }) => {
    log.push(await waitForSignal('paid'));
  });

  await client.signal('main', 'paid', parsePayload('{"id":1234567890123456789}'));
  await outcomeAfter('1m');
  t.strictSame(log, [{ id: 1234567890123456789n }]);
});
