/** Managers and workers that restart with other addresses, names or lists than they had before. */
import { readdirSync, readFileSync, rmSync } from 'node:fs';
import type { IncomingMessage } from 'node:http';
import { get } from 'node:https';
import { join } from 'node:path';
import { type CliCall, cli, startCli, temporary } from '../../support/e2e/cluster.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { NEEDS_LINUX } from '../../support/linux.ts';
import { freePort } from '../../support/manager/process-helpers.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(0);

const takeAddress = async (): Promise<string> => `127.0.0.1:${await freePort()}`;

async function start(t: Test, args: readonly string[]): Promise<CliCall> {
  const call = startCli(t, [...args, '--json']);
  await waitFor(args.join(' '), () => call.stdout().includes('"ready"'), call.stderr);
  return call;
}

async function kill(call: CliCall): Promise<void> {
  call.process.kill('SIGKILL');
  await call.done;
}

/** A cluster with TLS and one manager, whose worker `box` has its data in `workerDir`. */
async function foundCluster(t: Test, workerDir: string) {
  const folder = temporary(t);
  const [dataDir, admin, token] = [join(folder, 'm'), join(folder, 'admin'), join(folder, 'token')];
  let address = '';

  const startManager = async (): Promise<CliCall> => {
    address = await takeAddress();
    const ports = ['--listen', address, '--listen-peer', await takeAddress()];
    return start(t, ['manager', '--tls', '--data-dir', dataDir, ...ports]);
  };
  const run = (...args: string[]) =>
    cli(t, args, { managers: [`https://${address}`], env: { QUORATE_TOKEN_FILE: admin } });

  await cli(t, ['init', '--data-dir', dataDir, '--out', admin]);
  let manager = await startManager();
  await run('tokens', 'create', 'join', '--role', 'worker', '--out', token);

  return {
    run,
    token,
    getAddress: () => address,
    move: async () => {
      await kill(manager);
      manager = await startManager();
    },
    startWorker: () =>
      start(t, [
        ...['worker', '--node', 'box', '--data-dir', workerDir, '--allow', 'exec'],
        ...['--managers', address, '--token-file', token],
      ]),
  };
}

t.test('the workers of two clusters keep their nodes and volumes at new addresses', async (t) => {
  const workerDir = temporary(t);
  const clusters = [await foundCluster(t, workerDir), await foundCluster(t, workerDir)] as const;
  const useVolume = async (cluster: (typeof clusters)[0], script: string): Promise<string> => {
    const command = ['sh', '-c', `cd "$QUORATE_VOLUME_DB" && ${script}`];
    const flags = ['--volume', 'db', '--timeout', '60s'];
    const { stdout, stderr } = await cluster.run('run', ...flags, '--', ...command);
    return stdout + stderr;
  };

  for (const [index, cluster] of clusters.entries()) {
    const worker = await cluster.startWorker();
    await cluster.run('volumes', 'create', 'db', 'box');
    await useVolume(cluster, `echo data of cluster ${index} > file`);
    await kill(worker);
    await cluster.move();
  }

  const workers = join(workerDir, 'workers');
  const readKeys = (): string[] =>
    readdirSync(workers).map((name) => readFileSync(join(workers, name, 'box/keys.json'), 'utf8'));
  const keys = readKeys();

  // The workers start in the opposite order, and one of them has no token any more.
  rmSync(clusters[1].token);
  for (const cluster of clusters.toReversed()) await cluster.startWorker();

  for (const [index, cluster] of clusters.entries()) {
    t.match(await useVolume(cluster, 'cat file'), new RegExp(`^data of cluster ${index}`));
    t.same((await cluster.run('nodes', '--json')).stdout.match(/"id":"box[^"]*"/g), ['"id":"box"']);
  }
  t.same(readKeys(), keys, 'no worker has needed a new certificate');

  const url = `https://${clusters[0].getAddress()}/v1/ca`;
  const getStatus = async (headers: Record<string, string>): Promise<number | undefined> => {
    const options = { headers, rejectUnauthorized: false, agent: false };
    const response = await new Promise<IncomingMessage>((done) => get(url, options, done));
    return response.resume().statusCode;
  };
  t.equal(await getStatus({ host: 'alias.example' }), 200, 'with TLS, an alias is accepted');
  t.equal(await getStatus({ host: 'alias.example', origin: 'https://evil.example' }), 400);
});

t.test('--initial-cluster is judged only by a manager that founds a cluster', async (t) => {
  const folder = temporary(t);
  const [first, second] = [await takeAddress(), await takeAddress()];
  const pair = `m1=${first},m2=${second}`;
  const toArgs = async (name: string, dataDir: string, list: string): Promise<string[]> => [
    ...['manager', '--name', name, '--data-dir', join(folder, dataDir)],
    ...['--initial-cluster', list, '--listen-peer', await takeAddress()],
  ];
  const run = (...args: string[]) => cli(t, args, { managers: [`http://${first}`] });

  await cli(t, ['init', '--data-dir', join(folder, 'new')]);
  const refusal = { code: 2, stderr: /names 2 managers/ };
  t.match(await cli(t, await toArgs('m1', 'new', pair)), refusal);
  const founders = [await toArgs('m1', 'x', pair), await toArgs('m2', 'y', pair)];
  const calls = founders.map((args) => startCli(t, args));
  t.match(await Promise.race(calls.map(({ done }) => done)), refusal, 'also without init');
  await Promise.all(calls.map(kill));

  await kill(await start(t, await toArgs('m1', 'm1', `m1=${first}`)));
  // A blank manager waits for the member, which finds its address although its host was renamed.
  const joining = startCli(t, await toArgs('m2', 'm2', pair));
  await waitFor('the warning', () => /only wait to join/.test(joining.stderr()), joining.stderr);
  const renamed = await start(t, await toArgs('renamed', 'm1', pair));
  t.match(renamed.stderr(), /manager m1, so the manager keeps that name instead of renamed/);
  await waitFor('m2', async () => /m2 +learner/.test((await run('managers')).stdout));

  t.match(await run('managers', 'remove', 'm1'), { stderr: /quorate managers promote m2/ });
});

t.test('an address that the machine has lost is blamed on --listen', async (t) => {
  const dataDir = temporary(t);
  await cli(t, ['init', '--data-dir', dataDir]);
  // RFC 5737 reserves this address for documentation.
  const args = ['manager', '--data-dir', dataDir, '--listen'];
  t.match(await cli(t, [...args, '192.0.2.1:7101']), { stderr: /change --listen$/m });
  t.match(await cli(t, [...args, await takeAddress(), '--listen-peer', '192.0.2.1:7201']), {
    stderr: /change --listen-peer$/m,
  });
});

t.test('a manager has enough threads for many lookups that hang', NEEDS_LINUX, async (t) => {
  const dataDir = temporary(t);
  await cli(t, ['init', '--data-dir', dataDir]);
  const ports = ['--listen', await takeAddress(), '--listen-peer', await takeAddress()];
  const manager = await start(t, ['manager', '--data-dir', dataDir, ...ports]);

  t.ok(readdirSync(`/proc/${manager.process.pid}/task`).length > 64);
});
