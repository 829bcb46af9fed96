/** `await using` and Temporal, for the options that a test cluster does not have. */
import { join } from 'node:path';
import { startAgent } from '../../../src/agent/index.ts';
import { StoredFlags } from '../../../src/agent/stored-flags.ts';
import { silentLogger } from '../../../src/shared/logger.ts';
import { temporary } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';

t.setTimeout(120_000);

t.test('an agent takes values of Temporal, and closes at the end of its block', async (t) => {
  const options = { dataDir: join(temporary(t), 'data'), logger: silentLogger };
  const manager = { taskRetention: Temporal.Duration.from({ weeks: 1 }) };
  const tomorrow = Temporal.Now.zonedDateTimeISO().add({ days: 1 });

  const agent = await startAgent({
    ...options,
    manager,
    handlers: { say: (_, { log }) => log('hi') },
  });
  {
    await using _agent = agent;
    const { client } = agent;
    const token = await client.tokens.create({ name: 'brief', role: 'read', expiresAt: tomorrow });
    t.equal(token.expiresAt, tomorrow.epochMilliseconds);

    await client.run('say', null, { id: 'said' });
    const countChunks = async (since: Temporal.ZonedDateTime): Promise<number> =>
      (await Array.fromAsync(client.logs('said', { since }))).length;
    t.same(
      [await countChunks(tomorrow.subtract({ days: 2 })), await countChunks(tomorrow)],
      [1, 0],
    );
  }
  await t.rejects(agent.client.submit('say'), { code: 'shuttingDown' });
  t.same(new StoredFlags({}).merge(options.dataDir), { taskRetention: '7d' });

  const monthly = { taskRetention: Temporal.Duration.from({ months: 1 }) };
  await t.rejects(startAgent({ ...options, manager: monthly }), {
    message: /^taskRetention: P1M has months or years/,
  });
  const negative = { taskRetention: Temporal.Duration.from({ hours: -1 }) };
  await t.rejects(startAgent({ ...options, manager: negative }), {
    message: /^taskRetention: expected a duration .* got '-PT1H'$/,
  });
});
