/**
 * `quorate failures` on a real cluster.
 *
 * The command groups tasks that have failed in the same way. A fingerprint identifies each group.
 */

import { type ErrorGroup, QuorateClient } from '../../../src/client/index.ts';
import { TestCluster } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';

t.setTimeout(300_000);

t.test('groups are listed, shown and retried, and a token sees only its queues', async (t) => {
  const cluster = await TestCluster.start(t, { managers: 1, workers: ['w1'] });
  const { client, local } = cluster;
  const crash =
    'function send(to) { throw new RangeError("no mailbox " + to) } send(process.argv[1])';
  const tasks = [
    ...['a', 'b'].map((id) => ({
      id,
      queue: 'mail',
      argv: [process.execPath, '-e', crash, `${id}@example.com`],
    })),
    { id: 'c', queue: 'other', argv: ['sh', '-c', 'printf "\\033[31mno paper\\n" >&2; exit 3'] },
  ];

  for (const { argv, ...task } of tasks)
    await client.submit({ ...task, maxAttempts: 1, run: { type: 'exec', argv } });
  await Promise.all(tasks.map(({ id }) => client.waitFor(id)));

  const { stdout: table } = await cluster.cli('failures');
  t.match(table.trim().split('\n'), [
    /^FINGERPRINT/,
    /^[0-9a-f]{12} +2 .* mail +w1 +exited with code 1: RangeError: no mailbox [ab]@example.com$/,
    /^[0-9a-f]{12} +1 .* other +w1 +exited with code 3: no paper$/,
  ]);
  const { stdout: json } = await cluster.cli('failures', 'ls', '--queue', 'mail', '--json');
  const { fingerprint } = JSON.parse(json) as ErrorGroup;
  t.match((await cluster.cli('failures', fingerprint)).stdout, /nodes +w1 \(2\).*\n {4}at send /s);

  // An unknown fingerprint is not found (4), and a retry without one is a wrong usage (2).
  t.equal((await cluster.cli('failures', '0'.repeat(12))).code, 4);
  t.equal((await cluster.cli('failures', '--retry')).code, 2);
  t.equal((await cluster.cli('failures', '', '--retry')).code, 2);

  const { token } = await client.tokens.create({ name: 'team', role: 'read', queues: ['other'] });
  const team = new QuorateClient({ managers: local.addresses, token });
  t.teardown(() => team.close());
  t.same(
    (await team.getErrorGroups()).groups.map(({ ids }) => ids),
    [['c']],
  );
  t.same(await team.listTasks({ fingerprint }), []);

  // The pause keeps the retried tasks pending.
  await client.cluster.pause();
  t.match(await cluster.cli('failures', fingerprint, '--retry'), {
    code: 0,
    stderr: /2 tasks tried again, 0 rejected/,
  });
  const states = await Promise.all(tasks.map(async ({ id }) => (await client.getTask(id)).state));
  t.same(states, ['pending', 'pending', 'failed']);
});
