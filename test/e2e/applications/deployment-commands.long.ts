/**
 * The exit codes and the last words of `apply` and `applications rollback`. The subtests continue
 * with one application. deployments.long.ts adds a database, a proxy and a failover.
 */

import { startCli, TestCluster } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(0);

const update = { minHealthyTime: '0s', maxFailures: 0 };
const sleeper = (hours: number) => ({ run: ['sleep', `${hours}h`], update });
const CRASHING = {
  run: ['sh', '-c', 'echo boom; exit 3'],
  healthCheck: { run: ['false'] },
  update,
};
const TOO_LARGE = { ...sleeper(9), resources: { slots: 1000 } };

t.test('the commands for deployments', { timeout: 0 }, async (t) => {
  const workerArgs = ['--allow', 'exec', '--slots', '4'];
  const cluster = await TestCluster.start(t, { managers: 1, workers: ['w1'], workerArgs });
  const startApply = (services: object, ...flags: string[]) => {
    const input = JSON.stringify({ name: 'shop', services });
    return startCli(t, ['apply', '-', ...flags], { managers: cluster.local.addresses, input });
  };
  const apply = (services: object, ...flags: string[]) => startApply(services, ...flags).done;
  const summaryOf = ({ stderr }: { stderr: string }) =>
    stderr.split('shop now runs:\n')[1]?.trimEnd().split('\n');

  await t.test('a failed first deployment stays, and has no rollback', async (t) => {
    const result = await apply({ web: CRASHING });
    t.match(result, { code: 1, stderr: /boom.*rolloutFailed.*NOT taken back\): 0 of 1 healthy/s });
    t.match(await cluster.cli('applications', 'rollback', 'shop'), {
      stderr: /deploymentConflict/,
    });
    t.match(await apply({ web: sleeper(1), mail: sleeper(1) }), { code: 0 });
  });

  await t.test('a failure takes back additions and removals', async (t) => {
    const result = await apply({ web: sleeper(1), search: CRASHING }, '--prune');
    t.match(result, { code: 1, stderr: /boom/ });
    t.same(summaryOf(result), [
      '  service shop.web (unchanged): version 2, 1 of 1 healthy: sleep 1h',
      '  service shop.search (not added)',
      '  service shop.mail (not removed): version 1, 1 of 1 healthy: sleep 1h',
    ]);
  });

  await t.test('a timeout and a later deployment both end apply with 1', async (t) => {
    t.match(await apply({ web: TOO_LARGE }, '--timeout', '1ms'), {
      code: 1,
      stderr: /rolloutIncomplete.*web \(to be updated\): version 2, 1 of 1 healthy: sleep 1h/s,
    });

    const stuck = startApply({ web: TOO_LARGE });
    await waitFor('the first apply', () => stuck.stderr().includes('deployment 4'), stuck.stderr);
    t.match(await apply({ web: sleeper(2) }), { code: 0, stderr: /deployment 5 has succeeded/ });
    t.match(await stuck.done, { code: 1, stderr: /superseded/ });
  });

  await t.test('a rollback and the history are available as JSON', async (t) => {
    const result = await cluster.cli('applications', 'rollback', 'shop', '--json');
    t.match(JSON.parse(result.stdout), { number: 6, rollbackTo: 2, state: 'succeeded' });
    t.match(summaryOf(result), [/web \(rolled back\): .* sleep 1h$/]);

    const { deployments } = JSON.parse(
      (await cluster.cli('applications', 'shop', '--json')).stdout,
    );
    const states = ['succeeded', 'succeeded', 'superseded', 'failed', 'succeeded', 'failed'];
    t.match(
      deployments,
      states.map((state) => ({ state })),
    );
  });

  await t.test('missing replicas fail only the apply that has asked for them', async (t) => {
    const mail = { ...sleeper(1), replicas: 9 };
    t.match(await apply({ mail }, '--timeout', '1s'), { code: 1, stderr: /rolloutIncomplete/ });

    t.match(await apply({ mail, web: { ...sleeper(1), replicas: 0 } }), {
      code: 0,
      stderr: /mail \(unchanged\).* of 9 healthy.*\n +warning: this service is not healthy/,
    });
  });
});
