/**
 * A backup is restored beside the live cluster, and started with the live flags.
 *
 * Without --take-over, a restore makes an independent copy with a new cluster id. Operators use
 * that to rehearse a restore, which is called a drill.
 */
import { cpSync, existsSync, readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import {
  type Child,
  type LocalManager,
  managerArgs,
} from '../../../src/cli/lib/processes/children.ts';
import { QuorateClient } from '../../../src/client/index.ts';
import { cli, startCli, TestCluster, temporary } from '../../support/e2e/cluster.ts';
import { fetchWith } from '../../support/e2e/http.ts';
import t from '../../support/exact-tap.ts';
import { freePort } from '../../support/manager/process-helpers.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(0);

for (const tls of [false, true]) {
  t.test(`a drill ${tls ? 'with' : 'without'} TLS leaves the live cluster alone`, async (t) => {
    const directory = temporary(t);
    const path = (name: string): string => join(directory, name);
    const backupArgs = [
      '--backup-every',
      '1h',
      '--backup-to',
      path('backups'),
      '--backup-keep',
      '1',
    ];
    const live = await TestCluster.start(t, {
      managers: 1,
      workers: ['w1'],
      managerArgs: backupArgs,
      ...(tls ? {} : { plainText: 'no certificate keeps the two clusters apart' }),
    });
    const { local } = live;

    await live.client.submit('nobody', null, { id: 'a' });
    t.match(await live.cli('backup', path('backup')), { code: 0 });
    const backupsIn = (name: string): string[] =>
      existsSync(path(name))
        ? readdirSync(path(name)).filter((file) => file.endsWith('.backup'))
        : [];
    const liveBackup = await waitFor('an automatic backup', () => backupsIn('backups')[0]);

    const restore = (data: string, ...flags: string[]) =>
      cli(t, [
        'restore',
        path('backup'),
        '--data-dir',
        path(data),
        '--name',
        'm1',
        '--yes',
        '--json',
        ...flags,
      ]);
    const restored = JSON.parse((await restore('copy')).stdout) as {
      cluster: string;
      adminToken: string;
    };
    t.not(restored.cluster, (await live.client.managers.getMembership()).clusterId);

    // Only the data directory and the ports differ from the flags of the live manager.
    const [api, peer] = [await freePort(), await freePort()];
    const liveFlags = [...managerArgs(local.places, 1), ...local.tlsArgs('manager'), ...backupArgs];
    const start = (data: string, host = '127.0.0.1') =>
      startCli(t, [
        ...liveFlags,
        '--data-dir',
        path(data),
        '--listen',
        `${host}:${api}`,
        '--listen-peer',
        `127.0.0.1:${peer}`,
      ]);
    const manager = start('copy');
    await waitFor('the copy to serve', () => manager.stdout().includes('serves'), manager.stderr);
    const address = `${tls ? 'https' : 'http'}://127.0.0.1:${api}`;
    const copy = new QuorateClient({
      managers: [address],
      token: tls ? restored.adminToken : undefined,
      requestTimeout: 90_000,
    });
    t.teardown(() => copy.close());

    // The copy has its own tasks, leader, nodes and folder of backups.
    t.match(await copy.cancel('a'), { state: 'cancelled' });
    t.match(await live.client.getTask('a'), { state: 'pending' });
    t.equal((await copy.cluster.getLeader()).leader?.address, address);
    t.same(await copy.nodes.list(), []);
    await waitFor('a backup of the copy', () => backupsIn(`backups/${restored.cluster}`)[0]);
    t.same(backupsIn('backups'), [liveBackup]);

    // The live cluster's certificate authority and token are of no use at the copy.
    if (tls) {
      t.equal((await copy.tokens.list()).length, 1, 'it has only the new token');
      await t.rejects(fetchWith(local.credentials, `${address}/v1/tasks`), {
        code: 'certificateUntrusted',
      });
      const headers = {
        authorization: `Bearer ${readFileSync(local.tokenFile('admin'), 'utf8').trim()}`,
      };
      t.equal(
        (await fetchWith({ token: restored.adminToken }, `${address}/v1/tasks`, { headers }))
          .status,
        401,
      );
    }

    // A worker of the copy does not displace the live worker with the same name.
    const env = tls
      ? { QUORATE_TOKEN: (await copy.tokens.create({ name: 'workers', role: 'worker' })).token }
      : {};
    const worker = startCli(t, ['worker', '--node', 'w1', '--allow', 'handlers'], {
      managers: [address],
      env,
    });
    await waitFor(
      'a worker with a live name to join the copy',
      async () => (await copy.nodes.list())[0]?.id === 'w1',
      worker.stderr,
    );
    await live.client.run('digest', { text: 'still works' });
    local.assertNobodyDied();

    for (const { process, done } of [worker, manager]) {
      process.kill('SIGKILL');
      await done;
    }
    t.match(
      await start('copy', '0.0.0.0').done,
      { code: 2, stderr: /from whose backup.*give --advertise/ },
      'it has no address of its own to advertise',
    );

    // A take-over and a recovery are both refused while the live cluster runs.
    const running = { code: 5, stderr: /error \[clusterRunning\].* m1 / };
    t.match(await restore('next', '--take-over'), running);
    t.notOk(existsSync(path('next')));

    // The take-over succeeds once the live manager has stopped. When that manager is back, a clone
    // of its disk can be neither recovered nor started.
    await local.stopOne(local.managers.get(1) as Child);
    t.match(await restore('next', '--take-over'), { code: 0 });
    cpSync((local.places[0] as LocalManager).directory, path('clone'), { recursive: true });
    await live.restart(1);
    t.match(await cli(t, ['recover', '--data-dir', path('clone'), '--yes']), running);
    t.match(await start('clone').done, {
      code: 1,
      stderr: /error \[addressInUse\].*would advertise/,
    });
  });
}
