import { QuorateClient } from '../../../../src/client/quorate-client.ts';
import { systemClock } from '../../../../src/shared/clock.ts';
import t from '../../../support/exact-tap.ts';

t.test("a lone read works while a test's fake timers hold back every immediate", async (t) => {
  const call = async () => ({ kind: 'ok', response: { id: 'a' } });
  await using client = new QuorateClient({
    managers: 'https://proxy',
    transport: { call, usesSystemCas: true, close: async () => {} } as never,
    clock: { ...systemClock, soon: () => {} },
  });

  // Finished reads do not count as concurrent ones.
  for (let count = 0; count < 4; count++) t.match(await client.getTask('a'), { id: 'a' });
});
