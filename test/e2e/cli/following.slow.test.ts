/** The commands that show how far a whole job has come, on a real cluster. */

import { silentLogger } from '../../../src/shared/logger.ts';
import { Worker } from '../../../src/worker/worker.ts';
import { TestCluster } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(300_000);

t.test('parents, counts, arrays and error groups', async (t) => {
  const cluster = await TestCluster.start(t, { managers: 1, workers: [] });
  const { client, local } = cluster;
  await using worker = new Worker({
    managers: local.addresses,
    token: (await client.tokens.create({ name: 'photos', role: 'admin' })).token,
    dataDir: t.testdir(),
    logger: silentLogger,
    handlers: {
      album: (_, { runChildren }) =>
        runChildren('photos', [{ name: 'photo' }, { name: 'photo', delay: '1h' }]),
      photo: () => null,
      mail: (text) => {
        throw new Error(`SMTP 550 ${text}`);
      },
    },
  });
  await worker.start();
  const read = async (...words: string[]): Promise<string> => (await cluster.cli(...words)).stdout;

  await client.submit('album', null, { id: 'album', labels: { import: '7' } });
  const run = { type: 'handler', name: 'mail' } as const;
  await client.submit({ id: 'mails', run, array: { inputs: ['full', 'gone'] }, maxAttempts: 1 });
  await client.waitFor('mails');
  await waitFor('a child', async () => (await client.getTask('album')).subtasks?.ended === 1);

  t.match(await read('tasks', 'album'), /^children +1 of 2 ended$/m);
  const [child] = await client.listTasks({ handler: 'photo' });
  t.match(await read('tasks', child?.id as string), /^parent +album$/m);
  t.match(await read('tasks', '--state', 'unfinished'), /^album .*\(children: 1 of 2 ended\)$/m);
  t.match(await read('tasks', '--count', '--label', 'import=7'), /^pending +1\n.*\ntotal +1\n$/s);

  t.match((await read('workflows')).trim().split('\n'), [/^ID/, /^mails/]);
  t.match(await read('workflows', '--state', 'unfinished', '--json'), /"parentId":"album"/);
  t.match(await read('workflows', 'mails'), /^mails:1 .*"gone" .*SMTP 550 gone$/m);

  const [group] = (await client.getErrorGroups()).groups;
  const retry = await cluster.cli('failures', group?.fingerprint as string, '--retry', '--dry-run');
  t.match(retry.stderr, /different messages, such as:\n(.*SMTP 550 (full|gone)\n){2}/);
  t.match(await cluster.cli('failures', '--state', 'unfinished'), { stderr: /no retrying tasks/ });

  t.match(await cluster.cli('update', '--state', 'unfinished', '--priority', '1'), { code: 0 });
  t.match(await cluster.cli('cancel', '--state', 'unfinished'), { code: 0 });
  t.equal((await client.waitFor('album')).state, 'cancelled');
});
