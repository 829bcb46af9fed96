/**
 * Founds, joins (in both ways) and uses a TLS cluster from the command line, and rotates its
 * certificate authority.
 */
import { existsSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { freePort } from '../../../src/cli/lib/children.js';
import t from '../../exact-tap.js';
import { type CliCall, cli, startCli, temporary, waitFor } from '../cluster.js';

t.setTimeout(400_000);

t.test(
  "three managers and a worker use the cluster's own certificate authority, which is then rotated",
  async (t) => {
    const folder = temporary(t);
    const taken = new Set<number>();
    const port = async (): Promise<string> => `127.0.0.1:${await freePort(taken, null)}`;
    const api = [await port(), await port(), await port()];
    const expect = api.map((address, at) => `m${at + 1}=${address}`).join(',');
    const data = (at: number): string => join(folder, `m${at}`);
    const file = (name: string, text: string): string => {
      writeFileSync(join(folder, name), text, { mode: 0o600 });
      return join(folder, name);
    };
    const peers = [await port(), await port(), await port()];
    const start = async (at: number, more: readonly string[] = []): Promise<CliCall> => {
      const flags = [
        '--data-dir',
        data(at),
        '--name',
        `m${at}`,
        '--tls',
        '--listen',
        api[at - 1] as string,
        '--listen-peer',
        peers[at - 1] as string,
        '--json',
      ];
      const manager = startCli(t, ['manager', ...flags, ...more]);
      await waitFor(`manager ${at}`, () => manager.stdout().includes('"ready"'), manager.stderr);
      return manager;
    };
    const managers = api.map((address) => `https://${address}`);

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
    const make = async (role: string, name = role): Promise<string> => {
      const out = join(folder, name);
      t.match(await cli(t, ['tokens', 'create', name, '--role', role, '--out', out], admin), {
        code: 0,
      });
      return out;
    };
    const [lead, work] = [await make('manager'), await make('worker')];

    t.match(await cli(t, ['join', api[0] as string, '--data-dir', data(2), '--token-file', lead]), {
      code: 0,
    });
    const second = await start(2);
    const third = await start(3, ['--initial-cluster', expect, '--token-file', lead]);
    const worker = startCli(t, [
      'worker',
      '--node',
      'n1',
      '--managers',
      managers[1] as string,
      '--data-dir',
      join(folder, 'w'),
      '--token-file',
      work,
      '--json',
    ]);
    await waitFor('the worker', () => worker.stdout().includes('"ready"'), worker.stderr);
    const works = async (what: string): Promise<boolean> =>
      t.match(await cli(t, ['run', '--quiet', '--', 'echo', what], admin), {
        code: 0,
        stdout: `${what}\n`,
      });
    await works('over TLS');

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
    // None of these errors is transient, so none is retried.
    const rejected = async (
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
      await rejected('certificateUntrusted', 1, [...verb, '--request-timeout', '1h'], {
        QUORATE_TOKEN_FILE: stranger,
      });
    await rejected('certificateUntrusted', 1, ['tasks', '--request-timeout', '1h']);
    await rejected('wrongScheme', 2, ['tasks', '--request-timeout', '1h', '--managers', plain]);
    await rejected('permissionDenied', 1, [
      'join',
      api[0] as string,
      ...blank,
      '--token-file',
      work,
    ]);
    await rejected('certificateUntrusted', 1, [
      'join',
      api[0] as string,
      ...blank,
      '--token-file',
      stranger,
    ]);
    await rejected('wrongScheme', 2, ['join', api[0] as string, ...blank]);
    await rejected('permissionDenied', 1, [
      'manager',
      ...blank,
      '--name',
      'm4',
      '--tls',
      '--listen',
      await port(),
      '--initial-cluster',
      expect.replace(/m3=.*/, `m4=${await port()}`),
      '--token-file',
      work,
    ]);
    const response = await fetch(plain);
    t.match(
      [response.status, await response.json()],
      [400, { code: 'wrongScheme', detail: new RegExp(`https://${api[0]}`) }],
      'curl gets the explanation too',
    );
    const lost = [
      [stranger, 'certificateUntrusted'] as const,
      [lead, 'permissionDenied'] as const,
    ].map(async ([token, code], at) => {
      const { code: exit, stderr } = await cli(t, [
        'worker',
        '--node',
        `x${at}`,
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
    await Promise.all(lost);

    const me = { env: { XDG_CONFIG_HOME: join(folder, 'config') } };
    const login = (token: string) =>
      cli(t, ['login', api[2] as string, '--context', 'here', '--token-file', token], me);
    t.match(await login(join(folder, 'admin')), {
      code: 0,
      stdout: /role admin; 3 managers stored/,
    });
    t.match(await login(work), {
      code: 1,
      stderr: /error \[permissionDenied\]: worker has the role worker, and this needs read/,
    });

    t.match(await cli(t, ['ca', 'rotate'], admin), { code: 0, stdout: /\nno .*\nyes / });
    const getRing = (at: number): string => readFileSync(join(data(at), 'keys', 'ring'), 'utf8');
    const newest = JSON.parse(
      (await cli(t, ['ca', '--json'], admin)).stdout.trim().split('\n').at(-1) as string,
    ) as { certificate: string };
    await waitFor('every manager to have a certificate from the new certificate authority', () =>
      [1, 2, 3].every(
        (at) =>
          getRing(at).includes(JSON.stringify(newest.certificate).slice(1, -1)) &&
          (getRing(at).match(/"cas"/g) ?? []).length === 1,
      ),
    );
    await works('with a different certificate authority');
    third.process.kill('SIGTERM');
    await third.done;
    t.match(
      await cli(t, ['status'], me),
      { code: 0 },
      'the manager that was named at login is down, the others are remembered',
    );
    t.match(
      await cli(t, ['tokens'], me),
      { code: 0, stdout: /admin/ },
      'the token of the first login is still there',
    );
    let running = await start(3, ['--initial-cluster', expect]);
    await works('after a restart');

    // A manager that joins anew is a new server, and the certificate of the old one must not be
    // used for it.
    for (const how of ['join --rejoin', 'all but the keys deleted']) {
      running.process.kill('SIGTERM');
      await running.done;
      t.match(await cli(t, ['managers', 'remove', 'm3'], admin), { code: 0 });
      const again = how === 'join --rejoin';
      if (!again)
        for (const name of readdirSync(data(3)))
          if (name !== 'keys') rmSync(join(data(3), name), { recursive: true });
      t.match(
        await cli(t, [
          'join',
          api[0] as string,
          ...(again ? ['--rejoin'] : []),
          '--data-dir',
          data(3),
          '--token-file',
          lead,
        ]),
        { code: 0 },
      );
      t.equal(
        existsSync(join(data(3), 'keys', 'ring')),
        !again,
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

    t.match(await cli(t, ['ca', 'prune'], admin), {
      code: 2,
      stderr: /your token names a CA that would be removed/,
    });
    const newer = { managers, env: { QUORATE_TOKEN_FILE: await make('admin', 'newer') } };
    t.match(await cli(t, ['ca', 'prune'], newer), { code: 5, stderr: /caInUse.* nodes / });
    t.match(await cli(t, ['ca', 'prune', '--force'], newer), { code: 0 });
    t.match(
      await worker.done,
      { code: 1, stderr: /\nerror \[certificateUntrusted\]: the managers reject this worker/ },
      'it trusts only the old certificate authority',
    );
    const leads =
      (await cli(t, ['managers', '--json'], newer)).stdout
        .split('\n')
        .find((line) => line.includes('"role":"leader"')) ?? '';
    const reset = await cli(t, [
      'tokens',
      'reset',
      '--data-dir',
      join(folder, /"name":"(m\d)"/.exec(leads)?.[1] ?? ''),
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
