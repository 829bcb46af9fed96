/** What a manager or worker does at its start if its disk was wiped, or its join token is gone. */
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { freePort } from '../../../src/cli/lib/processes/children.ts';
import { type CliCall, cli, startCli, temporary } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { containing } from '../../support/pattern.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(400_000);

t.test('a wiped manager refuses to create a second cluster, and rejoins', async (t) => {
  const folder = temporary(t);
  const path = (name: string): string => join(folder, name);
  const taken = new Set<number>();
  const takeAddress = async (): Promise<string> => `127.0.0.1:${await freePort(taken, null)}`;
  const api = { m1: await takeAddress(), m2: await takeAddress(), m3: await takeAddress() };
  const peer = { m1: await takeAddress(), m2: await takeAddress(), m3: await takeAddress() };
  const initialCluster = Object.entries(api).map(([name, address]) => `${name}=${address}`);

  const managerArgs = (name: keyof typeof api, kind = 'manager'): string[] => [
    ...[kind, '--name', name, '--data-dir', path(name), '--tls', '--listen-peer', peer[name]],
    ...['--initial-cluster', initialCluster.join(), '--replace-after', '1s'],
    ...(name === 'm1' ? [] : ['--token-file', path('manager-token')]),
  ];
  const workerArgs = (dataDir: string): string[] => [
    ...['worker', '--node', 'w1', '--data-dir', path(dataDir), '--managers', api.m1],
    ...['--token-file', path('worker-token')],
  ];

  const start = async (args: readonly string[]): Promise<CliCall> => {
    const call = startCli(t, [...args, '--json']);
    await waitFor(args.join(' '), () => call.stdout().includes('"ready"'), call.stderr);
    return call;
  };
  const stop = async (call: CliCall): Promise<void> => {
    call.process.kill('SIGKILL');
    await call.done;
  };

  const admin = { managers: Object.values(api), env: { QUORATE_TOKEN_FILE: path('admin') } };
  const waitForVoters = () =>
    waitFor('three voters', async () => {
      const { stdout } = await cli(t, ['managers', '--json'], admin);
      return stdout.match(/"role":"(leader|follower)"/g)?.length === 3;
    });

  await cli(t, ['init', '--data-dir', path('m1'), '--out', path('admin')]);
  // The other two are listed, but nothing answers at their addresses yet.
  const m1 = await start(managerArgs('m1'));
  for (const role of ['manager', 'worker'])
    await cli(t, ['tokens', 'create', role, '--role', role, '--out', path(`${role}-token`)], admin);
  const [m2, m3, w1] = await Promise.all([
    start(managerArgs('m2')),
    start(managerArgs('m3')),
    start(workerArgs('w1')),
  ]);
  await waitForVoters();

  // The disk of m1 is wiped, and m1 is prepared for a new cluster by mistake.
  await Promise.all([stop(m1), stop(w1)]);
  rmSync(path('m1'), { recursive: true });
  await cli(t, ['init', '--data-dir', path('m1')]);
  // Exit code 78 tells systemd not to restart the manager.
  const refusal = { code: 78, stderr: /\[clusterExists\].* quorate join https:\S+ --data-dir/ };
  t.match(await cli(t, managerArgs('m1')), refusal);

  await Promise.all([stop(m2), stop(m3)]);
  t.match(await cli(t, managerArgs('m1')), refusal, 'the refusal holds while the others are down');
  t.match(
    await cli(t, [...managerArgs('m1', 'agent'), '--allow', 'handlers']),
    refusal,
    'as an agent',
  );
  t.match(await cli(t, ['init', '--data-dir', path('m1')]), { code: 2 }, 'and after another init');

  // The join tokens are deleted. Members that have joined no longer need them.
  for (const role of ['manager', 'worker']) rmSync(path(`${role}-token`));
  await Promise.all([start(managerArgs('m2')), start(managerArgs('m3'))]);
  t.pass('managers start without their token file');

  const rejoin = ['join', api.m2, '--data-dir', path('m1'), '--token-file', path('admin')];
  t.match(await cli(t, rejoin), { code: 0 });
  await start(managerArgs('m1'));
  await waitForVoters();

  await start(workerArgs('w1'));
  t.match(await cli(t, ['run', '--quiet', '--', 'echo', 'hello'], admin), { stdout: 'hello\n' });
  t.match(
    await cli(t, workerArgs('empty')),
    { code: 2, stderr: containing('worker-token: cannot be read') },
    'a worker without a certificate still needs its token',
  );
});
