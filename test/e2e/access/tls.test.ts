/**
 * Founds, joins (in both ways) and uses a TLS cluster from the command line, and rotates its
 * certificate authority.
 *
 * A token also names the certificate authority (CA) that its holder trusts. A manager keeps its
 * certificates in the file `keys/ring`. The exit code 2 means a wrong usage, and 5 a conflict.
 */
import { existsSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { freePort } from '../../../src/cli/lib/processes/children.ts';
import { type CliCall, cli, startCli, temporary } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(400_000);

t.test(
  "three managers and a worker use the cluster's own certificate authority, which is then rotated",
  async (t) => {
    const folder = temporary(t);
    const taken = new Set<number>();
    const takeAddress = async (): Promise<string> => `127.0.0.1:${await freePort(taken, null)}`;
    const api = [await takeAddress(), await takeAddress(), await takeAddress()];
    const initialCluster = api.map((address, index) => `m${index + 1}=${address}`).join(',');
    const data = (id: number): string => join(folder, `m${id}`);
    const file = (name: string, text: string): string => {
      writeFileSync(join(folder, name), text, { mode: 0o600 });
      return join(folder, name);
    };
    const peers = [await takeAddress(), await takeAddress(), await takeAddress()];

    const start = async (id: number, more: readonly string[] = []): Promise<CliCall> => {
      const flags = [
        '--data-dir',
        data(id),
        '--name',
        `m${id}`,
        '--tls',
        '--listen',
        api[id - 1] as string,
        '--listen-peer',
        peers[id - 1] as string,
        '--json',
      ];
      const manager = startCli(t, ['manager', ...flags, ...more]);
      await waitFor(`manager ${id}`, () => manager.stdout().includes('"ready"'), manager.stderr);
      return manager;
    };
    const managers = api.map((address) => `https://${address}`);

    // m1 founds the cluster.
    t.match(await cli(t, ['init', '--data-dir', data(1), '--out', join(folder, 'admin')]), {
      code: 0,
    });
    const admin = { managers, env: { QUORATE_TOKEN_FILE: join(folder, 'admin') } };
    await start(1);
    t.equal(
      statSync(data(1)).mode & 0o777,
      0o700,
      'it contains the key of the certificate authority',
    );
    await waitFor('the first token', async () => (await cli(t, ['tokens'], admin)).code === 0);

    const createTokenFile = async (role: string, name = role): Promise<string> => {
      const out = join(folder, name);
      t.match(await cli(t, ['tokens', 'create', name, '--role', role, '--out', out], admin), {
        code: 0,
      });
      return out;
    };
    const [managerToken, workerToken] = [
      await createTokenFile('manager'),
      await createTokenFile('worker'),
    ];

    // m2 joins with `quorate join`, and m3 with --initial-cluster.
    t.match(
      await cli(t, ['join', api[0] as string, '--data-dir', data(2), '--token-file', managerToken]),
      {
        code: 0,
      },
    );
    const second = await start(2);
    const third = await start(3, [
      '--initial-cluster',
      initialCluster,
      '--token-file',
      managerToken,
    ]);
    const worker = startCli(t, [
      'worker',
      '--node',
      'n1',
      '--managers',
      managers[1] as string,
      '--data-dir',
      join(folder, 'w'),
      '--token-file',
      workerToken,
      '--json',
    ]);
    await waitFor('the worker', () => worker.stdout().includes('"ready"'), worker.stderr);
    const expectTaskRuns = async (what: string): Promise<boolean> =>
      t.match(await cli(t, ['run', '--quiet', '--', 'echo', what], admin), {
        code: 0,
        stdout: `${what}\n`,
      });
    await expectTaskRuns('over TLS');

    // Wrong credentials are rejected. `stranger` has the admin token of another cluster.
    const stranger = file(
      'stranger',
      (
        JSON.parse(
          (await cli(t, ['init', '--data-dir', join(folder, 'other'), '--json'])).stdout,
        ) as {
          adminToken: string;
        }
      ).adminToken,
    );

    // None of these errors is transient. If one were retried, its timeout of an hour would hang the
    // test.
    const expectRejection = async (
      code: string,
      exit: number,
      args: readonly string[],
      env: Record<string, string> = {},
    ): Promise<boolean> =>
      t.match(
        await cli(t, args, { managers, env }),
        { code: exit, stderr: new RegExp(`^error \\[${code}\\]: `) },
        `${args.join(' ')}: ${code}`,
      );
    const blank = ['--data-dir', join(folder, 'm4')];
    const plain = `http://${api[0]}`;
    for (const verb of [['status'], ['tasks']])
      await expectRejection('certificateUntrusted', 1, [...verb, '--request-timeout', '1h'], {
        QUORATE_TOKEN_FILE: stranger,
      });
    await expectRejection('certificateUntrusted', 1, ['tasks', '--request-timeout', '1h']);
    await expectRejection('wrongScheme', 2, [
      'tasks',
      '--request-timeout',
      '1h',
      '--managers',
      plain,
    ]);
    await expectRejection('permissionDenied', 1, [
      'join',
      api[0] as string,
      ...blank,
      '--token-file',
      workerToken,
    ]);
    await expectRejection('certificateUntrusted', 1, [
      'join',
      api[0] as string,
      ...blank,
      '--token-file',
      stranger,
    ]);
    await expectRejection('wrongScheme', 2, ['join', api[0] as string, ...blank]);
    await expectRejection('permissionDenied', 1, [
      'manager',
      ...blank,
      '--name',
      'm4',
      '--tls',
      '--listen',
      await takeAddress(),
      '--initial-cluster',
      initialCluster.replace(/m3=.*/, `m4=${await takeAddress()}`),
      '--token-file',
      workerToken,
    ]);

    const response = await fetch(plain);
    t.match(
      [response.status, await response.json()],
      [400, { code: 'wrongScheme', detail: new RegExp(`https://${api[0]}`) }],
      'curl gets the explanation too',
    );

    const rejectedWorkers = [
      [stranger, 'certificateUntrusted'] as const,
      [managerToken, 'permissionDenied'] as const,
    ].map(async ([token, code], index) => {
      const { code: exit, stderr } = await cli(t, [
        'worker',
        '--node',
        `x${index}`,
        '--managers',
        api.join(','),
        '--token-file',
        token,
      ]);
      t.match(
        [exit, stderr],
        [1, new RegExp(`\\nerror \\[${code}\\]: the managers reject this worker`)],
      );
    });
    await Promise.all(rejectedWorkers);

    // A login stores the token and all managers. A refused login must not replace them.
    const loggedIn = { env: { XDG_CONFIG_HOME: join(folder, 'config') } };
    const login = (token: string) =>
      cli(t, ['login', api[2] as string, '--context', 'here', '--token-file', token], loggedIn);
    t.match(await login(join(folder, 'admin')), {
      code: 0,
      stdout: /role admin; 3 managers stored/,
    });
    t.match(await login(workerToken), {
      code: 1,
      stderr: /error \[permissionDenied\]: worker has the role worker, and this needs read/,
    });

    // A rotation adds a second CA, and the cluster keeps working.
    t.match(await cli(t, ['ca', 'rotate'], admin), { code: 0, stdout: /\nno .*\nyes / });
    const getRing = (id: number): string => readFileSync(join(data(id), 'keys', 'ring'), 'utf8');
    const newest = JSON.parse(
      (await cli(t, ['ca', '--json'], admin)).stdout.trim().split('\n').at(-1) as string,
    ) as { certificate: string };
    await waitFor('every manager to have a certificate from the new certificate authority', () =>
      [1, 2, 3].every(
        (id) =>
          getRing(id).includes(JSON.stringify(newest.certificate).slice(1, -1)) &&
          (getRing(id).match(/"cas"/g) ?? []).length === 1,
      ),
    );
    await expectTaskRuns('with a different certificate authority');

    third.process.kill('SIGTERM');
    await third.done;
    t.match(
      await cli(t, ['status'], loggedIn),
      { code: 0 },
      'the manager that was named at login is down, the others are remembered',
    );
    t.match(
      await cli(t, ['tokens'], loggedIn),
      { code: 0, stdout: /admin/ },
      'the token of the first login is still there',
    );
    let running = await start(3, ['--initial-cluster', initialCluster]);
    await expectTaskRuns('after a restart');

    // A manager that joins anew is a new server, and the certificate of the old one must not be
    // used for it.
    for (const how of ['join --rejoin', 'all but the keys deleted']) {
      running.process.kill('SIGTERM');
      await running.done;
      t.match(await cli(t, ['managers', 'remove', 'm3'], admin), { code: 0 });
      const usesRejoin = how === 'join --rejoin';
      if (!usesRejoin)
        for (const name of readdirSync(data(3)))
          if (name !== 'keys') rmSync(join(data(3), name), { recursive: true });
      t.match(
        await cli(t, [
          'join',
          api[0] as string,
          ...(usesRejoin ? ['--rejoin'] : []),
          '--data-dir',
          data(3),
          '--token-file',
          managerToken,
        ]),
        { code: 0 },
      );
      t.equal(
        existsSync(join(data(3), 'keys', 'ring')),
        !usesRejoin,
        'join --rejoin also moves the old certificate authorities aside',
      );
      running = await start(3);
      await waitFor(
        `m3 to vote after: ${how}`,
        async () =>
          /"name":"m3".*"role":"(follower|leader)"/.test(
            (await cli(t, ['managers', '--json'], admin)).stdout,
          ),
        running.stderr,
      );
    }
    t.match(await cli(t, ['managers'], admin), { code: 0, stdout: /m1 .*\nm[23] .*\nm[23] / });

    // Removing the old CA needs a newer token, and --force while a worker still depends on that CA.
    t.match(await cli(t, ['ca', 'prune'], admin), {
      code: 2,
      stderr: /your token names a CA that would be removed/,
    });
    const newer = {
      managers,
      env: { QUORATE_TOKEN_FILE: await createTokenFile('admin', 'newer') },
    };
    t.match(await cli(t, ['ca', 'prune'], newer), { code: 5, stderr: /caInUse.* nodes / });
    t.match(await cli(t, ['ca', 'prune', '--force'], newer), { code: 0 });
    t.match(
      await worker.done,
      { code: 1, stderr: /\nerror \[certificateUntrusted\]: the managers reject this worker/ },
      'it trusts only the old certificate authority',
    );

    // Whoever can reach the leader's data directory can get a new admin token.
    const leaderLine =
      (await cli(t, ['managers', '--json'], newer)).stdout
        .split('\n')
        .find((line) => line.includes('"role":"leader"')) ?? '';
    const reset = await cli(t, [
      'tokens',
      'reset',
      '--data-dir',
      join(folder, /"name":"(m\d)"/.exec(leaderLine)?.[1] ?? ''),
    ]);
    t.equal(reset.code, 0, reset.stderr);
    t.match(
      await cli(t, ['tokens'], {
        managers,
        env: { QUORATE_TOKEN_FILE: file('reset', reset.stdout) },
      }),
      { code: 0 },
      'access without a token still works',
    );

    for (const { process } of [second, third, worker])
      t.notMatch(process.spawnargs.join(' '), /quorate_/, 'no token appears in the process list');
    for (const { stderr } of [second, third, worker])
      t.notMatch(stderr(), /[a-z0-9]{40}|PRIVATE/, 'nor in a log');
  },
);
