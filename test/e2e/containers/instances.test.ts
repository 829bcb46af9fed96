/** The containers of services on a real engine, which two workers share. */
import { spawnSync } from 'node:child_process';
import {
  appendFileSync,
  mkdirSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';
import type { Child } from '../../../src/cli/lib/processes/children.ts';
import type { ServiceDefinition } from '../../../src/protocol/schemas/services.ts';
import { IMAGE, PrivateEngine } from '../../support/containers/private-engine.ts';
import { TestCluster, temporary } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(0);

const NO_REGISTRY =
  spawnSync('docker-registry', ['--version']).error !== undefined &&
  'docker-registry is not installed';

t.test(
  'instances in containers',
  { skip: PrivateEngine.missing() ?? false, timeout: 0 },
  async (t) => {
    const folder = temporary(t);
    const at = (...names: string[]): string => join(folder, ...names);
    mkdirSync(at('secrets'));
    writeFileSync(at('secrets', 'TOKEN'), 'the-first-value', { mode: 0o600 });
    process.env['DOCKER_CONFIG'] = at('docker');

    const engine = await PrivateEngine.start();
    t.teardown(() => engine.close());
    const cluster = await TestCluster.start(t, {
      managers: 1,
      managerArgs: ['--lease', '2m'],
      workers: [],
      workerArgs: ['--docker-host', engine.socket, '--secrets', at('secrets')],
    });
    const { client, local } = cluster;

    const startWorker = (node: string, ...args: string[]) =>
      local.startWorker(node, ['--label', `name=${node}`, ...args]).ready;
    const stopWorker = (node: string, signal: NodeJS.Signals) =>
      local.stopOne(local.workers.get(node) as Child, 120_000, signal);
    await Promise.all([startWorker('w1', '--device', 'fpga=a,b'), startWorker('w2')]);

    const IDLE = 'while :; do sleep 0.1; done';
    /** A service that runs `script` on the worker `node`. */
    const sh = (node: string, script: string, more: ServiceDefinition = {}): ServiceDefinition => ({
      image: IMAGE,
      network: 'none',
      command: ['sh', '-c', script],
      constraints: [{ label: 'name', operator: 'in', values: [node] }],
      update: { minHealthyTime: 0 },
      ...more,
    });
    /** Creates the folder `name`, and mounts it at /data. */
    const mount = (name: string): ServiceDefinition => {
      mkdirSync(at(name), { recursive: true });
      return { mounts: [{ source: at(name), target: '/data' }] };
    };

    let seen = '';
    const getInstance = async (id: string) => {
      const { instances } = await client.services.get(id);
      seen = JSON.stringify(instances);
      return instances[0];
    };
    const untilState = (id: string, state: string) =>
      waitFor(
        `${id} to be ${state}`,
        async () => (await getInstance(id))?.state === state,
        () => seen,
      );
    const untilWaiting = (id: string, message: RegExp) =>
      waitFor(`${id} to wait`, async () => message.test((await getInstance(id))?.message ?? ''));

    const listRunning = (): string => engine.docker('ps', '-q');
    const readLog = async (id: string): Promise<string> => {
      let text = '';
      for await (const { bytes } of client.logs(id)) text += bytes;
      return text;
    };
    /** Reads a file, which is created empty if no container has written it yet. */
    const read = (...names: string[]): string => {
      appendFileSync(at(...names), '');
      return readFileSync(at(...names), 'utf8');
    };

    const removeAll = async (): Promise<void> => {
      for (const { id } of await client.services.list()) await client.services.delete(id);
      await waitFor('the removal', async () => (await client.services.list()).length === 0);
      await waitFor('the containers to go', () => engine.docker('ps', '-aq') === '');
    };

    await t.test(
      'a container outlives its worker, with its variables, device and health check',
      async (t) => {
        // The test steers the container with files: `talk` makes it print its secret, `sick` fails
        // its health check, and `crash` ends it.
        const script = `echo start $A $QUORATE_DEVICE_FPGA >> /data/log; echo early $TOKEN
      until [ -e /data/crash ]; do [ -e /data/talk ] && echo $TOKEN; sleep 0.1; done
      rm /data/crash; exit 3`;
        await client.services.upsert(
          'kept',
          sh('w1', script, {
            ...mount('kept'),
            env: { A: 'b=c' },
            devices: { fpga: 1 },
            secrets: ['TOKEN'],
            healthCheck: {
              command: ['sh', '-c', '! [ -e /data/sick ]'],
              interval: 200,
              timeout: '30s',
            },
          }),
        );
        const { id = '' } = (await client.services.waitFor('kept')).instances[0] ?? {};
        const container = listRunning();
        t.notMatch(
          engine.docker('inspect', '-f', '{{.Config.Labels}}', container),
          /b=c|first-value/,
        );

        await waitFor('its first line', async () => (await readLog(id)) !== '');

        // The container is adopted after a stop and after a kill, although its secret is gone.
        rmSync(at('secrets', 'TOKEN'));
        t.match(await stopWorker('w1', 'SIGTERM'), { clean: true });
        await startWorker('w1', '--device', 'fpga=a,b');
        await cluster.killWorker('w1');
        await startWorker('w1', '--device', 'fpga=a,b');
        t.equal(listRunning(), container);
        t.match(await client.services.get('kept'), {
          failureCount: 0,
          instances: [{ id, state: 'healthy' }],
        });

        // The log continues without a gap, and the new worker still masks the secret.
        writeFileSync(at('kept', 'talk'), '');
        await waitFor('further output', async () => (await readLog(id)) !== 'early ***\n');
        t.match(await readLog(id), /^early \*\*\*\n(\*\*\*\n)+$/);

        const run = { type: 'exec', argv: ['sh', '-c', 'echo $QUORATE_DEVICE_FPGA'] } as const;
        await client.submit({ id: 'beside', run, devices: { fpga: 1 } });
        t.match(
          await client.waitFor('beside'),
          { result: { output: 'b\n' } },
          'it keeps its device',
        );

        // It also continues the health check.
        writeFileSync(at('kept', 'sick'), '');
        await untilState('kept', 'unhealthy');
        rmSync(at('kept', 'sick'));
        await untilState('kept', 'healthy');

        // The container crashes while there is no manager.
        await cluster.killLeader();
        writeFileSync(at('kept', 'crash'), '');
        await waitFor('a restart in place', () => read('kept', 'log').split('\n').length > 2);
        await waitFor('it to run', () => listRunning() !== '');
        await cluster.restart(1);
        t.equal(read('kept', 'log'), 'start b=c a\n'.repeat(2), 'with its variables');
        await waitFor(
          'the report',
          async () => (await client.services.get('kept')).failureCount > 0,
        );
        await untilState('kept', 'healthy');
        t.match(await readLog(id), /restarted in place: exited with code 3/);

        // One more restart of the worker keeps the log.
        await stopWorker('w1', 'SIGTERM');
        await startWorker('w1', '--device', 'fpga=a,b');
        await waitFor('the note about the restart', async () =>
          /the worker restarted/.test(await readLog(id)),
        );
        t.match(await readLog(id), /restarted in place/, 'the log of earlier containers stays');
        await removeAll();
      },
    );

    /** Like a database, it goes on writing for a while after its stop signal. */
    const writer = (name: string): string =>
      `trap 'sleep 1; echo stop ${name} >> /journal/log; exit' TERM; echo start ${name} >> /journal/log; ${IDLE}`;
    /**
     * A service that claims the directory `source`, and notes its start and stop in the journal.
     */
    const writing = (node: string, name: string, source: string): ServiceDefinition =>
      sh(node, writer(name), {
        mounts: [
          { source, target: '/data' },
          { source: at('journal'), target: '/journal', shared: true },
        ],
      });
    mkdirSync(at('journal'));
    mkdirSync(at('db', 'wal'), { recursive: true });
    symlinkSync(at('db'), at('link'));

    await t.test(
      'one instance at a time writes to a directory, on any path and worker',
      async (t) => {
        await client.apply({
          services: {
            a: writing('w1', 'a', at('db')),
            b: writing('w2', 'b', at('link')),
            c: writing('w1', 'c', at('link', 'wal')),
            d: writing('w2', 'd', at('db', 'wal')),
          },
        });

        // All four paths overlap. Whichever service starts, the others wait until it is deleted.
        const order: string[] = [];
        for (const left = new Set('abcd'); left.size > 0;) {
          const holder = await waitFor('the next writer', () =>
            [...left].find((name) => read('journal', 'log').includes(`start ${name}`)),
          );
          left.delete(holder);
          order.push(holder);
          for (const id of left) await untilWaiting(id, /^it waits for \w:\d+.*, which writes to /);
          await client.services.delete(holder);
        }

        await removeAll();
        t.equal(
          read('journal', 'log'),
          order.map((name) => `start ${name}\nstop ${name}\n`).join(''),
        );
        rmSync(at('journal', 'log'));
      },
    );

    await t.test('a writer keeps its directory while its worker is down', async (t) => {
      await client.services.upsert('a', writing('w1', 'a', at('db')));
      await client.services.waitFor('a');

      await cluster.killWorker('w1');
      await client.services.delete('a');
      await client.services.upsert('b', writing('w2', 'b', at('link')));
      await untilWaiting('b', /container \w{12}/);

      await startWorker('w1');
      await client.services.waitFor('b');
      await removeAll();
      t.equal(read('journal', 'log'), 'start a\nstop a\nstart b\nstop b\n');
      rmSync(at('journal', 'log'));
    });

    await t.test("an image's HEALTHCHECK counts, and the init can be turned off", async (t) => {
      const base = engine.docker('create', IMAGE);
      const check = 'HEALTHCHECK --interval=200ms --retries=1 CMD ! [ -e /data/sick ]';
      engine.docker('commit', '--change', check, base, 'checked');
      engine.docker('rm', base);

      const script = `trap exit TERM; echo $$ > /data/pid; ${IDLE}`;
      await client.apply({
        services: {
          checked: sh('w1', script, { image: 'checked', init: false, ...mount('checked') }),
          unchecked: sh('w1', `touch /data/sick; ${script}`, {
            image: 'checked',
            healthCheck: { disable: true },
            ...mount('unchecked'),
          }),
        },
      });
      for (const id of ['checked', 'unchecked']) await client.services.waitFor(id);
      // Only without the init is the script process 1.
      t.same([read('checked', 'pid') === '1\n', read('unchecked', 'pid') === '1\n'], [true, false]);

      writeFileSync(at('checked', 'sick'), '');
      await untilState('checked', 'unhealthy');
      t.match(await getInstance('checked'), { message: '/bin/sh: exited with code 1' });
      t.match(await getInstance('unchecked'), { state: 'healthy' });
      await removeAll();
    });

    // The next subtest starts the registry and sets `image`, which the subtest after it uses too.
    let image = '';
    const release = (name: string): void => {
      const base = engine.docker('create', IMAGE);
      engine.docker('commit', '--change', `ENV RELEASE=${name}`, base, image);
      engine.docker('rm', base);
      engine.docker('push', image);
    };

    await t.test('a version keeps its image if the tag moves', { skip: NO_REGISTRY }, async (t) => {
      const registry = await engine.startRegistry({ a: 'secret' });
      engine.docker('login', '-u', 'a', '-p', 'secret', registry);
      image = `${registry}/app:latest`;
      release('first');
      await client.services.upsert(
        'app',
        sh('w1', `echo $RELEASE; ${IDLE}`, { image, pull: 'always' }),
      );
      await client.services.waitFor('app');

      release('second');
      await client.services.scale('app', 2);
      const { instances } = await client.services.waitFor('app');
      t.same(await Promise.all(instances.map(({ id }) => readLog(id))), ['first\n', 'first\n']);
      await removeAll();
    });

    await t.test(
      'a restart without a manager keeps the image too',
      { skip: NO_REGISTRY },
      async (t) => {
        release('first');
        const script = `echo $RELEASE >> /data/log; ${IDLE}`;
        await client.services.upsert(
          'app',
          sh('w1', script, { image, pull: 'always', ...mount('app') }),
        );
        await client.services.waitFor('app');
        await t.rejects(client.nodes.drain('w1', { wait: true }), {
          code: 'drainIncomplete',
          message: /service app cannot move, because its data \(.*app\) is on this node/,
        });
        await client.nodes.undrain('w1');

        // The container dies and the tag moves, while both the worker and the manager are down.
        await stopWorker('w1', 'SIGTERM');
        await cluster.killLeader();
        engine.docker('kill', listRunning().trim());
        release('second');
        const started = startWorker('w1');
        await waitFor('a restart in place', () => read('app', 'log').split('\n').length > 2);
        t.equal(read('app', 'log'), 'first\nfirst\n');

        await cluster.restart(1);
        await started;
        await removeAll();
      },
    );

    await t.test('SIGINT stops a worker for good, with its containers', async (t) => {
      await client.services.upsert('a', writing('w1', 'a', at('db')));
      await client.services.waitFor('a');

      await stopWorker('w1', 'SIGTERM');
      await startWorker('w1', '--drain-timeout', '0s');
      t.match(await stopWorker('w1', 'SIGINT'), { clean: true });
      t.same([engine.docker('ps', '-aq'), read('journal', 'log')], ['', 'start a\nstop a\n']);
      await t.rejects(client.nodes.get('w1'), { code: 'nodeNotFound' });
    });
  },
);
