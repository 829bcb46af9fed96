/** Writes that were carried out, but whose response never arrived. */
import { readdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { QuorateClient } from '../../../src/client/index.ts';
import { cli, startCli, TestCluster, temporary } from '../../support/e2e/cluster.ts';
import { fetchWith } from '../../support/e2e/http.ts';
import { startProxy } from '../../support/e2e/proxy.ts';
import t from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(0);

const { client, local } = await TestCluster.start(t, { managers: 1, workers: ['w1'] });
// The proxy passes each request on. `dropResponse` loses the next matching response, and
// `holdAnswers` withholds the responses until `release`.
const proxy = await startProxy(t, local.addressOf(1), local.credentials);
const options = { managers: [proxy.address], env: { XDG_CONFIG_HOME: temporary(t) } };
const isValid = async (text: string): Promise<boolean> =>
  (await fetchWith({ token: text.trim() }, `${local.addressOf(1)}/v1/tasks`)).ok;

await t.test('a token is created once, and revoked without an error', async (t) => {
  proxy.dropResponse(/^POST \/v1\/tokens$/);
  const created = await cli(t, ['tokens', 'create', 'a', '--role', 'read'], options);
  t.equal(created.code, 0, created.stderr);
  t.ok(await isValid(created.stdout));
  await t.rejects(
    client.tokens.create({ name: 'a', role: 'read' }),
    { code: 'nameConflict' },
    'another caller does not get it',
  );

  proxy.dropResponse(/^DELETE/);
  t.match(await cli(t, ['tokens', 'revoke', 'a'], options), { code: 0, stdout: /a is revoked/ });
  t.notOk(await isValid(created.stdout));
});

await t.test('a command that was killed gets its token when it is repeated', async (t) => {
  const args = ['tokens', 'create', 'b', '--role', 'read', '--ttl', '1h'];
  proxy.holdAnswers(/^POST/);
  const first = startCli(t, args, options);
  await waitFor('the token', async () =>
    (await client.tokens.list()).some(({ name }) => name === 'b'),
  );
  first.process.kill('SIGKILL');
  await first.done;
  proxy.release();

  const second = await cli(t, args, options);
  t.equal(second.code, 0, second.stderr);
  t.ok(await isValid(second.stdout));
  t.same(
    readdirSync(join(options.env.XDG_CONFIG_HOME, 'quorate')),
    [],
    'no secret is left on disk',
  );
});

await t.test(
  'the SDK gets its token, and a retried task that has succeeded meanwhile',
  async (t) => {
    const proxiedClient = new QuorateClient({ managers: [proxy.address] });
    t.teardown(() => proxiedClient.close());
    proxy.dropResponse(/^POST/);
    t.ok(await isValid((await proxiedClient.tokens.create({ name: 'c', role: 'read' })).token));

    // The pause lets the task be cancelled before it runs, so that it can be retried.
    await client.cluster.pause();
    const { id } = await client.submit('digest', { text: 'a' });
    await client.cancel(id);
    await client.cluster.resume();

    // The response is lost only when the task has finished, so the SDK repeats its call after that.
    proxy.dropResponse(/retry$/, () => client.waitFor(id));
    t.match(await proxiedClient.retry(id), { state: 'succeeded' });
  },
);

await t.test('a recovery key that may be in use is shown', async (t) => {
  t.teardown(() => proxy.release());
  proxy.holdAnswers(/^POST/);
  t.match(await cli(t, ['backup', 'key', '--request-timeout', '5s', '--json'], options), {
    code: 3,
    stdout: /"recoveryKey":"\w+/,
    stderr: /outcomeUnknown/,
  });
});

await t.test('a task that fails again at once is retried only once', async (t) => {
  const run = { type: 'exec', argv: ['false'] } as const;
  const { id } = await client.submit({ run, maxAttempts: 1 });
  await client.waitFor(id);

  proxy.dropResponse(/\/retry/, () => client.waitFor(id));
  t.match(await cli(t, ['retry', id], options), { code: 0 });
  t.equal((await client.waitFor(id)).attempts.length, 2);
});

await t.test('a failing migration runs once, and apply reports the failure', async (t) => {
  const web = { command: ['sleep', '600'], update: { minHealthyTime: 0 } };
  await client.apply({ name: 'shop', services: { web } });
  await client.applications.waitFor('shop');

  const file = join(temporary(t), 'shop.json');
  const migrating = { ...web, env: { RELEASE: '2' }, beforeRollout: { command: ['false'] } };
  writeFileSync(file, JSON.stringify({ name: 'shop', services: { web: migrating } }));
  proxy.dropResponse(/^POST \/v1\/apply/, () =>
    t.rejects(client.applications.waitFor('shop'), { code: 'rolloutFailed' }),
  );

  t.match(await cli(t, ['apply', file], options), {
    code: 1,
    stdout: /~ service shop\.web/,
    stderr: /deployment 2 of shop has failed/,
  });
  t.equal((await client.listTasks({ kind: 'rollout' })).length, 1);
});
