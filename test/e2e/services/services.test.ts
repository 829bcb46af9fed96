/** Services through the command line, with real programs. traefik.long.ts adds load and containers. */
import { copyFileSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { CLI } from '../../support/command.ts';
import { TestCluster, temporary } from '../../support/e2e/cluster.ts';
import { BLOCKS } from '../../support/e2e/pages.ts';
import t from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(0);

/**
 * This server responds with its variable VERSION, but the version `exits` fails at its start. It
 * becomes unhealthy when SICK_DIR has a file with its instance's id, and exits on /crash.
 */
const SERVER = join(import.meta.dirname, '../../support/e2e/instance-server.ts');

// The subtests share two workers, and several of them continue with the service `api`.
t.test('services on real workers', { timeout: 0 }, async (t) => {
  const cluster = await TestCluster.start(t, { managers: 1, workerArgs: ['--allow', 'exec'] });
  const { client } = cluster;
  const folder = temporary(t);

  const apply = (text: string, ...flags: string[]) => {
    writeFileSync(join(folder, 'shop.yaml'), text);
    return cluster.cli('apply', join(folder, 'shop.yaml'), ...flags);
  };
  const api = (version: string): string => `services:
  api:
    command: [${process.execPath}, ${SERVER}]
    env: { VERSION: ${version}, SICK_DIR: ${folder} }
    replicas: 2
    ports: [http]
    healthCheck: { http: /healthz, interval: 200ms }
    shutdownDelay: 0s
    update: { minHealthyTime: 200ms, maxSurge: 2, maxFailures: 0 }
`;
  const fetchVersions = async (): Promise<string[]> =>
    Promise.all(
      (await client.services.listEndpoints('api')).map(async ({ host, ports }) =>
        (await fetch(`http://${host}:${ports['http']}/`)).text(),
      ),
    );

  await t.test('the examples of the guide are valid, and its shop needs containers', async (t) => {
    const [web, shop] = BLOCKS.filter(({ page }) => page === 'docs/guides/services.md');
    t.match(await apply(web?.text as string, '--dry-run'), {
      code: 0,
      stdout: /^\+ service hello\.web/,
    });
    t.match(await apply(shop?.text as string, '--dry-run'), {
      code: 1,
      stdout:
        /\+ queue sendEmail.*\+ service shop\.db.*\+ service shop\.api.*does not fit.*\+ schedule shop\.cleanup/s,
    });
    t.same(await client.services.list(), []);
  });

  await t.test('an error names line and field, and nothing is applied', async (t) => {
    for (const [from, to, expected] of [
      ['replicas: 2', 'replicas: two', /shop\.yaml:5: services\.api\.replicas/],
      ['replicas: 2', 'replica: 2', /shop\.yaml:5: services\.api.*replica/],
      ['200ms }', 'soon }', /shop\.yaml:7: services\.api\.healthCheck\.interval/],
      ['ports: [http]', 'ports: [http, http]', /shop\.yaml:6: services\.api\.ports\[1\]/],
      ['replicas: 2', 'ports: []', /shop\.yaml:6: .*appears twice/],
    ] as const)
      t.match(await apply(`${api('1').replace(from, to)}queues: { q: {} }`), {
        code: 2,
        stderr: expected,
      });
    t.same([await client.services.list(), await client.queues.list()], [[], []]);
  });

  await t.test('apply starts it, and the same file changes nothing', async (t) => {
    t.match(await apply(api('1.10')), { code: 0, stdout: /^\+ service api/ });
    t.same(await fetchVersions(), ['1.10', '1.10']);

    const { revision } = await client.services.get('api');
    t.match(await apply(api('1.10')), {
      code: 0,
      stdout: '= service api (unchanged)\n    fits: 2 of 2 instances fit\n',
    });
    t.match(await client.services.get('api'), { revision });

    t.match((await cluster.cli('services')).stdout, /api +ready +2\/2 +1 +complete/);
    t.match((await cluster.cli('services', 'api')).stdout, /healthy +w\d .*http=127\.0\.0\.1:\d+/);
    t.match((await cluster.cli('services', 'logs', 'api')).stdout, /\| version 1\.10 starts/);
  });

  await t.test('commands for tasks select instances only on request', async (t) => {
    const cancel = async (...flags: string[]) =>
      (await cluster.cli('cancel', '--state', 'running', ...flags)).stderr;
    t.equal(await cancel(), '0 tasks cancelled, 0 rejected\n');
    t.equal(await cancel('--kind', 'instance', '--dry-run'), '2 tasks would be cancelled\n');
    t.equal(await cancel('--service', 'other', '--dry-run'), '0 tasks would be cancelled\n');
    t.same(await fetchVersions(), ['1.10', '1.10']);
  });

  await t.test('a version that exits is rolled back, with its output', async (t) => {
    const before = await client.services.listEndpoints('api');
    t.match(await apply(`${api('1.10')}    queue: other`), {
      stderr: /serviceConflict.*shop\.yaml:10: services\.api\.queue: .*queue api cannot change/,
    });
    t.match(await apply(api('exits')), {
      code: 1,
      stderr: /DATABASE_URL is not set.*error \[rolloutFailed\].*rolled back to version 1/s,
    });
    await t.rejects(client.services.waitFor('api'), { code: 'rolloutFailed' });

    t.match(await apply(api('1.10')), { code: 0 });
    t.match(await client.services.waitFor('api'), {
      rollout: { state: 'complete', failure: null },
    });
    t.strictSame(await client.services.listEndpoints('api'), before);
  });

  await t.test('an unhealthy instance is replaced, on another port', async (t) => {
    const [sick] = await client.services.listEndpoints('api');
    writeFileSync(join(folder, sick?.id as string), '');
    const endpoints = await waitFor('its replacement', async () => {
      const found = await client.services.listEndpoints('api');
      return found.length === 2 && found.every(({ id }) => id !== sick?.id) && found;
    });
    t.notOk(endpoints.some(({ ports }) => ports['http'] === sick?.ports['http']));

    const { failures } = await client.services.waitFor('api');
    t.match(failures.at(-1), { reason: /healthz: status 500/ });
  });

  await t.test('update, rollback, scale, restart and remove', async (t) => {
    t.match(await apply(api('2')), { code: 0, stdout: /~ service api \(replaces/ });
    t.same(await fetchVersions(), ['2', '2']);

    t.match(await cluster.cli('services', 'rollback', 'api'), { code: 0 });
    t.same(await fetchVersions(), ['1.10', '1.10']);

    t.match(await cluster.cli('services', 'scale', 'api', '1'), { code: 0 });
    const [before] = await client.services.listEndpoints('api');
    t.match(await cluster.cli('services', 'restart', 'api'), { code: 0 });
    t.same(await fetchVersions(), ['1.10']);
    t.not((await client.services.listEndpoints('api'))[0]?.id, before?.id);

    // `other` does not exist, which gives the exit code 4, but `api` is still removed.
    t.match(await cluster.cli('services', 'delete', 'api', 'other'), { code: 4 });
    await waitFor('its removal', async () => (await client.services.list()).length === 0);
  });

  await t.test(
    'applications keep their data apart, and can adopt the data of an unnamed file',
    async (t) => {
      // Each start appends the service's name to a file in the volume, and prints that file in one
      // line.
      const file = `x-common: &common { update: { minHealthyTime: 0s }, x-note: '\${UNSET}' }
services:
  my_db:
    <<: *common
    run: [sh, -c, 'cd "$QUORATE_VOLUME_DATA" && echo $QUORATE_SERVICE >> log && echo $(cat log). && exec sleep 999']
    volumes: [{ name: data }]
`;
      const readLog = async (name: string) => (await cluster.cli('services', 'logs', name)).stdout;

      t.match(await apply(file), { code: 0, stdout: /\+ volume data \(new and empty\)/ });

      // Another file may not change the service.
      const changed = file.replace('999', '998');
      writeFileSync(join(folder, 'other.yaml'), changed);
      t.match(await cluster.cli('apply', join(folder, 'other.yaml')), {
        stderr: /ownerConflict.*other\.yaml:3: .*shop\.yaml has applied it/,
      });

      // A named application must choose: blog gets a new volume, and shop adopts the existing one.
      t.match(await apply(`name: blog\n${file}`), { stderr: /ownerConflict.*--adopt/ });
      t.match(await apply(`name: blog\n${file}`, '--no-adopt'), { code: 0 });
      t.match(await apply(`name: shop\n${changed}`, '--adopt'), {
        code: 0,
        stdout: /~ volume data \(keeps its data\)/,
      });
      await waitFor('its old data', async () =>
        (await readLog('shop.my_db')).includes('| my_db my_db.'),
      );
      t.match((await cluster.cli('volumes')).stdout, /blog\.data +blog .*\ndata +shop /);

      // Only blog's service remains. Its short name is enough to read its log, but not to remove
      // it.
      t.match(await apply('name: shop\nqueues: { mail: {} }', '--prune'), {
        code: 0,
        stdout: /^- service my_db\n! volume data/m,
      });
      await waitFor('its removal', async () => (await client.services.list()).length === 1);
      t.match(await readLog('my_db'), /\| blog\.my_db\.\n/);
      t.match(await cluster.cli('services', 'delete', 'my_db'), {
        code: 2,
        stderr: /write blog\.my_db/,
      });
      await client.services.delete('blog.my_db');
      await waitFor('its removal', async () => (await client.services.list()).length === 0);
    },
  );

  await t.test('a check sends its headers', async (t) => {
    const healthCheck = { http: '/', headers: { Host: 'shop.example' } };
    const definition = {
      command: [process.execPath, SERVER],
      env: { REQUIRED_HOST: 'shop.example' },
      ports: ['http'],
      shutdownDelay: 0,
      update: { minHealthyTime: 0 },
    };
    await client.services.upsert('host', { ...definition, healthCheck });
    t.match(await client.services.waitFor('host'), { definition: { healthCheck } });

    for (const other of [{ headers: healthCheck.headers }, { http: '/', headers: { a: 'b\r\n' } }])
      await t.rejects(client.services.upsert('host', { ...definition, healthCheck: other }), {
        code: 'invalidRequest',
        message: /healthCheck\.headers/,
      });
    await client.services.delete('host');
  });

  await t.test('a program that crashes without managers is restarted on its port', async (t) => {
    await client.services.upsert('alone', {
      command: [process.execPath, SERVER],
      env: { VERSION: '1' },
      ports: ['http'],
      shutdownDelay: 0,
      update: { minHealthyTime: 0 },
    });
    await client.services.waitFor('alone');
    const before = await client.services.listEndpoints('alone');
    const url = `http://127.0.0.1:${before[0]?.ports['http']}`;

    await cluster.killLeader();
    await t.rejects(fetch(`${url}/crash`), { message: 'fetch failed' });
    await waitFor('a response', () =>
      fetch(url).then(
        ({ ok }) => ok,
        () => false,
      ),
    );

    await cluster.restart(1);
    await waitFor(
      'the report',
      async () => (await client.services.get('alone')).failureCount === 1,
    );
    await client.services.waitFor('alone');
    t.strictSame(await client.services.listEndpoints('alone'), before);
    await client.services.delete('alone');
  });

  await t.test('a program that cannot start is never healthy', async (t) => {
    await client.services.upsert('typo', { command: ['no-such-program'] });
    await t.rejects(client.services.waitFor('typo'), { code: 'rolloutFailed' });

    const { stdout } = await cluster.cli('audit', '--all', '--limit', '0', '--json');
    const healthy = stdout.split('\n').filter((line) => line.includes('instance.healthy'));
    t.match(healthy.join(), /api:\d+/);
    t.notMatch(healthy.join(), /typo/);
    await client.services.delete('typo');
  });

  await t.test('scale fails if the new instances crash after they were healthy', async (t) => {
    const broken = join(folder, 'broken');
    await client.services.upsert('loop', {
      command: ['sh', '-c', `test -e ${broken} && sleep 1 && exit 3; exec sleep 1000`],
      update: { minHealthyTime: '3s' },
    });
    await client.services.waitFor('loop');

    writeFileSync(broken, '');
    t.match(await cluster.cli('services', 'scale', 'loop', '2'), {
      code: 1,
      stderr: /rolloutFailed.*keep failing.*exited with code 3/,
    });
    await client.services.delete('loop');
  });

  await t.test('a command checks a global service, and is killed at its timeout', async (t) => {
    const ready = join(folder, 'ready');
    writeFileSync(ready, '');
    await client.services.upsert('agent', {
      command: ['sleep', '1000'],
      env: { READY: ready },
      mode: 'global',
      healthCheck: {
        command: ['sh', '-c', 'test -e $READY || sleep 1000'],
        interval: '100ms',
        failureThreshold: 1,
      },
      update: { minHealthyTime: 0 },
    });
    t.match(await client.services.waitFor('agent'), { counts: { healthy: 2 }, failureCount: 0 });

    rmSync(ready);
    const sick = await waitFor('a failed check', async () =>
      (await client.services.get('agent')).instances.find(({ state }) => state === 'unhealthy'),
    );
    t.match(sick.message, /no response within 2000 ms/);
  });
});

t.test('handler workers as a service, with the defaults', { timeout: 0 }, async (t) => {
  const [folder, secrets] = [temporary(t), temporary(t)];
  const cluster = await TestCluster.start(t, { managers: 1, workers: [] });
  const { client, local } = cluster;
  copyFileSync(local.tokenFile('worker'), join(secrets, 'QUORATE_TOKEN'));
  await local.startWorker('w1', ['--secrets', secrets, '--exec-user', `${process.getuid?.()}`])
    .ready;

  const handlers = join(folder, 'handlers.mjs');
  writeFileSync(
    handlers,
    `import { execFile } from 'node:child_process';
    import { promisify } from 'node:util';
    export default {
      wait: (ms) => new Promise((resolve) => setTimeout(resolve, ms).unref()),
      spawn: () => promisify(execFile)('sleep', ['12']),
    }`,
  );
  // Take the service from the documentation, and point it at this build and this cluster.
  const recipe = BLOCKS.find(({ text }) => text.includes('[quorate, worker'))?.text as string;
  writeFileSync(
    join(folder, 'workers.yaml'),
    recipe
      .replace('[quorate,', `[${process.execPath}, ${CLI},`)
      .replace(/--handlers, [^,\]]+/, `--handlers, ${handlers}`)
      .replace(/https:[^']+/, local.addresses.join())
      .replace(/replicas: \d+/, 'replicas: 1\n    update: { minHealthyTime: 0s }'),
  );
  t.match(await cluster.cli('apply', join(folder, 'workers.yaml')), { code: 0 });

  const submit = (id: string, input: number) =>
    client.submit({ id, run: { type: 'handler', name: 'wait', input }, maxAttempts: 2 });
  await client.submit({ id: 'child', run: { type: 'handler', name: 'spawn' } });
  await submit('short', 12_000);
  await submit('long', 3_600_000);
  await waitFor('the jobs', async () => (await client.getTask('long')).state === 'running');
  t.match(await client.nodes.get('mail.mailer-1'), {
    capabilities: { programs: false, containers: false },
  });

  // The restart lets both tasks of 12 seconds finish, and hands the long task to the new worker.
  t.match(await cluster.cli('services', 'restart', 'mailer'), { code: 0 });
  t.match(await client.waitFor('short'), { attempts: [{ outcome: 'succeeded' }] });
  t.match(await client.waitFor('child'), { attempts: [{ outcome: 'succeeded' }] });
  await waitFor('its next attempt', async () => (await client.getTask('long')).attempts.length > 1);
  t.match(await client.getTask('long'), { attempts: [{ outcome: 'released' }, { outcome: null }] });
  // The old worker removes its node only after it has released the task.
  await waitFor('the removal of the old node', async () =>
    (await client.nodes.list()).every(({ id }) => id !== 'mail.mailer-1'),
  );
  t.match(await client.nodes.list(), [
    { id: /^mail\.mailer-/, state: 'ready' },
    { id: 'w1', state: 'ready' },
  ]);
  t.match(await client.services.get('mail.mailer'), { failureCount: 0 });

  // The instance gets a grace period after its worker has died, and must not outlive the test.
  const workerPid = local.workers.get('w1')?.pid;
  await cluster.killWorker('w1');
  await waitFor('the removal of the scratch directory', () =>
    readdirSync(tmpdir()).every((name) => !name.includes(`-${workerPid}.`)),
  );
});
