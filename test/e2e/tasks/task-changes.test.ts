/** The commands that change existing tasks, on a real cluster. */

import { startCli, TestCluster } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { containing } from '../../support/pattern.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(0);

t.test('the CLI joins, updates and deletes tasks, and limits tokens', async (t) => {
  const cluster = await TestCluster.start(t, { managers: 1, workers: ['w1'] });
  const { client } = cluster;
  const submit = (id: string) =>
    client.submit({
      id,
      run: { type: 'exec', argv: ['echo', id] },
      delay: '1h',
      unique: { key: 'k', onConflict: 'coalesce' },
    });

  /** Starts a `quorate run` that follows the existing task with the same unique key. */
  const join = async () => {
    const args = ['run', '--unique', 'k', '--on-conflict', 'ignore', '--', 'false'];
    const call = startCli(t, args, { managers: cluster.local.addresses });
    await waitFor(
      'the join',
      () => call.stderr().includes('old was submitted before'),
      call.stderr,
    );
    return call;
  };

  await submit('old');
  const [leaving, staying] = await Promise.all([join(), join()]);
  leaving.process.kill('SIGINT');
  t.match(await leaving.done, { stderr: /left before task old was finished/ });
  t.equal((await client.getTask('old')).state, 'pending');

  // The new task replaces the old one, and the remaining caller follows it.
  await submit('new');
  t.match(await cluster.cli('update', 'new'), { code: 2, stderr: /nothing to change/ });
  t.match(await cluster.cli('update', 'new', '--now', '--priority', '-5', '--json'), {
    code: 0,
    stdout: /"priority":-5/,
  });
  t.match(await staying.done, { code: 0, stdout: 'new\n' });

  t.match(
    await cluster.cli('purge', '--older-than', '0', '--queue', 'default', '--state', 'cancelled'),
    { stdout: /^1 finished task deleted/ },
  );
  t.match(await cluster.cli('delete', 'new'), { code: 0, stdout: containing('new  deleted') });
  t.same(await client.listTasks(), []);

  await cluster.cli('tokens', 'create', 'team', '--role', 'read', '--queue', 'a-*', '--queue', 'b');
  t.match(await cluster.cli('tokens'), { stdout: /team .* a-\*,b/ });
});
