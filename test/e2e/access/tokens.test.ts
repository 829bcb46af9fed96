/** Founds, joins and uses a cluster that requires tokens, from the command line. */
import { readFileSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { freePort } from '../../../src/cli/lib/processes/children.ts';
import { cli, startCli, temporary } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(300_000);

t.test(
  'init creates the first token, which is used to add a worker, a second manager and users with fewer rights',
  async (t) => {
    const folder = temporary(t);
    const taken = new Set<number>();
    const [first, second] = [await freePort(taken, null), await freePort(taken, null)];
    const peer = async (): Promise<string> => `127.0.0.1:${await freePort(taken, null)}`;
    const managers = [`http://127.0.0.1:${first}`];
    const data = join(folder, 'm1');

    // Found the cluster. Only the token that `init` prints gives access.
    const prepared = await cli(t, ['init', '--data-dir', data, '--json']);
    // These managers have no TLS, so the token must not name a CA.
    const adminToken = (JSON.parse(prepared.stdout).adminToken as string).replace(/_[^_]+$/, '');
    const admin = join(folder, 'admin');
    writeFileSync(admin, `${adminToken}\n`);

    const manager = startCli(t, [
      'manager',
      '--data-dir',
      data,
      '--name',
      'm1',
      '--tokens',
      '--listen',
      `127.0.0.1:${first}`,
      '--listen-peer',
      await peer(),
      '--json',
    ]);
    await waitFor('the first manager', () => manager.stdout().includes('"ready"'), manager.stderr);
    const withToken = (file: string) => ({ managers, env: { QUORATE_TOKEN_FILE: file } });
    t.match(await cli(t, ['status'], { managers }), { code: 1, stderr: /^error \[tokenMissing\]/ });
    const listed = await waitFor('the first token', async () => {
      const result = await cli(t, ['tokens'], withToken(admin));
      return result.code === 0 ? result : null;
    });
    t.match(listed.stdout, /first +admin/);

    const createTokenFile = async (role: string): Promise<string> => {
      const out = join(folder, role);
      t.match(
        await cli(
          t,
          ['tokens', 'create', `a-${role}`, '--role', role, '--out', out],
          withToken(admin),
        ),
        { code: 0, stderr: '' },
      );
      t.equal(statSync(out).mode & 0o777, 0o600, 'readable only by its owner');
      return out;
    };
    const [workerToken, managerToken, readToken, executeToken] = [
      await createTokenFile('worker'),
      await createTokenFile('manager'),
      await createTokenFile('read'),
      await createTokenFile('execute'),
    ];

    t.match(
      await cli(
        t,
        ['tokens', 'create', 'unseen', '--role', 'read', '--out', workerToken],
        withToken(admin),
      ),
      { code: 2, stderr: /exists already/ },
    );
    t.notMatch(
      (await cli(t, ['tokens'], withToken(admin))).stdout,
      /unseen/,
      'no token is created if it cannot be written',
    );

    // A worker joins. The roles execute and admin may run a program, and the role read may not.
    const worker = startCli(t, [
      'worker',
      '--node',
      'n1',
      '--managers',
      managers[0] as string,
      '--data-dir',
      join(folder, 'w'),
      '--token-file',
      workerToken,
      '--json',
    ]);
    await waitFor('the worker', () => worker.stdout().includes('"ready"'), worker.stderr);
    t.match(await cli(t, ['run', '--', 'echo', 'hello'], withToken(executeToken)), {
      code: 0,
      stdout: 'hello\n',
    });
    t.match(await cli(t, ['run', '--', 'echo', 'hello'], withToken(readToken)), {
      code: 1,
      stderr: /permissionDenied/,
    });
    t.match(
      await cli(t, ['run', '--', 'echo', 'hello'], {
        managers,
        env: { QUORATE_TOKEN: adminToken },
      }),
      { code: 0 },
    );

    // A second manager can join only with a token for managers.
    const other = join(folder, 'm2');
    const joinArgs = ['join', `127.0.0.1:${first}`, '--data-dir', other];
    t.match(await cli(t, joinArgs), {
      code: 1,
      stderr: /^error \[tokenMissing\]: the cluster at \S+ asks for a token of the role manager/,
    });
    t.match(await cli(t, [...joinArgs, '--token-file', workerToken]), {
      code: 1,
      stderr:
        /^error \[permissionDenied\]: token a-worker has the role worker; to join it needs the role manager/,
    });
    t.match(
      await cli(t, [
        'tasks',
        '--managers',
        `https://127.0.0.1:${first}`,
        '--request-timeout',
        '1h',
      ]),
      {
        code: 2,
        stderr: /^error \[wrongScheme\]: .*use http:/,
      },
    );

    t.match(await cli(t, [...joinArgs, '--token-file', managerToken]), { code: 0 });
    const secondManager = startCli(t, [
      'manager',
      '--data-dir',
      other,
      '--name',
      'm2',
      '--tokens',
      '--listen',
      `127.0.0.1:${second}`,
      '--listen-peer',
      await peer(),
      '--json',
    ]);
    await waitFor(
      'the second manager',
      () => secondManager.stdout().includes('"ready"'),
      secondManager.stderr,
    );
    t.match(
      await cli(t, ['nodes', '--managers', `http://127.0.0.1:${second}`], withToken(readToken)),
      {
        code: 0,
        stdout: /n1/,
      },
    );

    // Access to the data directory gives a new admin token, which then revokes the worker's token.
    const reset = await cli(t, ['tokens', 'reset', '--data-dir', data]);
    t.equal(reset.code, 0, reset.stderr);
    const newAdmin = join(folder, 'new');
    writeFileSync(newAdmin, reset.stdout);
    t.match(await cli(t, ['tokens', 'revoke', 'a-worker'], withToken(newAdmin)), { code: 0 });
    t.match(await worker.done, {
      code: 1,
      stderr: /\nerror \[tokenInvalid\]: the managers reject this worker: [^\n]*revoked/,
    });

    for (const { process } of [manager, secondManager, worker])
      t.notMatch(process.spawnargs.join(' '), /quorate_/, 'no token appears in the process list');
    for (const { stderr } of [manager, secondManager, worker])
      t.notMatch(stderr(), /[a-z0-9]{40}/, 'nor in a log');
  },
);

t.test('quorate login remembers a cluster, and never sends its token to another', async (t) => {
  const folder = temporary(t);
  const port = await freePort(new Set(), null);
  const [data, admin] = [join(folder, 'm1'), join(folder, 'admin')];
  t.match(await cli(t, ['init', '--data-dir', data, '--out', admin]), { code: 0 });
  writeFileSync(admin, readFileSync(admin, 'utf8').replace(/_[^_]+$/, ''));
  const manager = startCli(t, [
    'manager',
    '--data-dir',
    data,
    '--name',
    'm1',
    '--tokens',
    '--listen',
    `127.0.0.1:${port}`,
    '--json',
  ]);
  await waitFor('the manager', () => manager.stdout().includes('"ready"'), manager.stderr);

  const env = { XDG_CONFIG_HOME: join(folder, 'config') };
  const address = `http://127.0.0.1:${port}`;
  await waitFor(
    'the first token',
    async () =>
      (await cli(t, ['login', address, '--context', 'here', '--token-file', admin], { env }))
        .code === 0,
  );
  t.equal(statSync(join(folder, 'config/quorate/contexts.json')).mode & 0o777, 0o600);

  t.match(await cli(t, ['tokens'], { env }), { code: 0, stdout: /first/ });
  // Under another host name, the same manager counts as another cluster.
  t.match(await cli(t, ['tokens', '--managers', `http://localhost:${port}`], { env }), {
    code: 1,
    stderr: /tokenMissing/,
  });
  t.match(await cli(t, ['login'], { env }), { code: 0, stdout: /here +yes/ });

  t.match(await cli(t, ['logout', 'here'], { env }), { code: 0 });
  t.match(await cli(t, ['login', '--context', 'here'], { env }), {
    code: 2,
    stderr: /no context is called here/,
  });
});
