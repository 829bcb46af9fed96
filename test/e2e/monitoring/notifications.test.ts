/** Channels in an embedded agent, over real HTTP, and through a backup. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { startAgent } from '../../../src/agent/index.ts';
import { silentLogger } from '../../../src/shared/logger.ts';
import { temporary } from '../../support/e2e/cluster.ts';
import { Terminal } from '../../support/e2e/pages.ts';
import { startReceiver } from '../../support/e2e/receiver.ts';
import t from '../../support/exact-tap.ts';

t.setTimeout(300_000);

const open = (dataDir: string) => startAgent({ dataDir, name: 'app', logger: silentLogger });

t.test('a channel works in an agent, and only a take-over with the key restores it', async (t) => {
  // `url(path)` is an address of the test's HTTP server, and `to(path)` lists its requests. The
  // word `hidden` marks the channel's secrets.
  const { url, to, requests } = await startReceiver(t);
  const home = temporary(t);
  const terminal = new Terminal(t, { QUORATE_MANAGERS: join(home, 'data') });
  const agent = await open(join(home, 'data'));
  t.teardown(() => agent.close());
  const { channels } = agent.client;

  writeFileSync(join(terminal.home, 'url'), `${url('/hidden')}\n`);
  writeFileSync(join(terminal.home, 'header'), 'Bearer hidden\n');
  await terminal.run('quorate channels add ops --format discord --authorization-file header < url');
  t.equal(await terminal.run('quorate channels test ops'), 'ops: delivered, with status 200\n');
  t.match(to('/hidden'), [{ method: 'POST', headers: { authorization: 'Bearer hidden' } }]);

  // The server redirects /moved to /elsewhere.
  await channels.upsert('moved', { format: 'slack', url: url('/moved') });
  t.match(await channels.test('moved'), { status: 307, error: /redirects are not followed/ });
  t.same(to('/elsewhere'), []);
  await channels.delete('moved');
  await t.rejects(channels.test('moved'), { code: 'channelNotFound' });

  // One backup is made before the cluster has a recovery key, and one afterwards.
  await terminal.run('quorate backup without-key');
  await terminal.run('quorate backup key --recovery-key-file key');
  await terminal.run('quorate backup with-key');
  t.notMatch(await terminal.run('quorate channels --json'), /hidden/);
  await agent.close();

  /**
   * Restores a backup. Returns the status of a test message, the channel's state, and its number of
   * alerts.
   */
  const restore = async (name: string, flags: string) => {
    const dataDir = join(home, name);
    await terminal.run(`quorate restore ${flags} --data-dir ${dataDir} --name app --yes`);
    const restored = await open(dataDir);
    try {
      const { channels, cluster } = restored.client;
      const alerts = (await cluster.getAlerts()).filter(({ code }) => code === 'channelFailing');
      return [
        (await channels.test('ops')).status,
        (await channels.list())[0]?.state,
        alerts.length,
      ];
    } finally {
      await restored.close();
    }
  };

  // A drill sends nothing. Nor can a take-over without the key, which raises an alert about that.
  const before = requests.length;
  t.same(await restore('drill', 'with-key --with-secrets --recovery-key-file key'), [
    null,
    'off',
    0,
  ]);
  t.same(await restore('keyless', 'without-key --take-over'), [null, 'off', 1]);
  t.equal(requests.length, before);

  t.same(await restore('real', 'with-key --take-over --recovery-key-file key'), [200, 'active', 0]);
  t.equal(requests.at(-1)?.headers.authorization, 'Bearer hidden');
});
