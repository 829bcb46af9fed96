import { QuorateClient } from '../../../src/client/quorate-client.ts';
import t from '../../support/exact-tap.ts';

/** Nothing listens on this port. */
const managers = ['http://127.0.0.1:1'];

t.test('duration options take a text with a unit, or milliseconds', async (t) => {
  for (const duration of ['0.05s', 50]) {
    const client = new QuorateClient({ managers, requestTimeout: duration });
    // The limit of this call is its wait plus the request timeout.
    await t.rejects(client.getTask('a', { wait: duration }), { message: /within 100 ms/ });
    await t.rejects(client.waitFor('a', { timeout: duration }), { message: /after 50 ms/ });
    await client.close();
  }
});

t.test('an invalid duration is rejected with the name of its option', async (t) => {
  for (const option of ['requestTimeout', 'tryTimeout'])
    for (const value of ['30', 'soon', -1, Number.NaN])
      t.throws(() => new QuorateClient({ managers, [option]: value }), {
        code: 'invalidRequest',
        message: new RegExp(`^${option}: expected a duration`),
      });
});
