/** The check of a signal's value, which `quorate signal` has parsed from a text. */
import { parsePayload } from '../../../../src/model/util/json-numbers.ts';
import t from '../../../support/exact-tap.ts';
import { start } from '../../../support/sdk/step-cluster.ts';

t.test('a 64-bit id keeps its value', async (t) => {
  const { client, log, submit, outcomeAfter } = await start(t);
  await submit(async (_, { waitForSignal }) => {
    log.push(await waitForSignal('paid'));
  });

  await client.signal('main', 'paid', parsePayload('{"id":1234567890123456789}'));
  await outcomeAfter('1m');
  t.strictSame(log, [{ id: 1234567890123456789n }]);
});

t.test("a refusal names the signal's value, and bytes are accepted", async (t) => {
  const { client, log, submit, outcomeAfter } = await start(t);
  await submit(async (_, { waitForSignal }) => {
    log.push(await waitForSignal('paid'));
  });

  await t.rejects(client.signal('main', 'paid', { id: 5n }), {
    code: 'invalidInput',
    message: /^the value of the signal 'paid' is not JSON: value\.id is a bigint\. Convert it/,
  });
  await client.signal('main', 'paid', Buffer.from('receipt'));
  await outcomeAfter('1m');
  t.strictSame(log, [Buffer.from('receipt')]);
});
