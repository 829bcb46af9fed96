/**
 * Tasks in containers of a real engine, on a real worker of a real cluster. The subtests run in
 * order, and share the worker n1 and the folder `data`, which containers mount at /in.
 */
import { execSync, spawnSync } from 'node:child_process';
import {
  appendFileSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { TaskRequest } from '../../../src/protocol/schemas/task-requests.ts';
import type { TaskView } from '../../../src/protocol/schemas/tasks.ts';
import { systemClock } from '../../../src/shared/clock.ts';
import { DockerClient } from '../../../src/worker/executors/docker/client.ts';
import { findDockerSocket } from '../../../src/worker/executors/docker/docker-config.ts';
import { pullImage } from '../../../src/worker/executors/docker/images/pull.ts';
import {
  ENGINE,
  HAS_CONTAINERD_STORE,
  IMAGE,
  PrivateEngine,
} from '../../support/containers/private-engine.ts';
import { childrenOf } from '../../support/e2e/children.ts';
import t from '../../support/exact-tap.ts';
import { LocalCluster } from '../../support/local-cluster.ts';
import { createWait } from '../../support/wait.ts';

t.setTimeout(600_000);
const missing = PrivateEngine.missing();

type Container = Extract<TaskRequest['run'], { type: 'container' }>;
const WAIT = { timeout: 120_000 };

t.test('tasks in containers', { skip: missing ?? false }, async (t) => {
  const folder = mkdtempSync(join(tmpdir(), 'quorate-containers-'));
  mkdirSync(join(folder, 'secrets'));
  writeFileSync(join(folder, 'secrets', 'TOKEN'), 'a-value\n', { mode: 0o600 });
  writeFileSync(join(folder, 'secrets', 'LONG_TOKEN'), 'a-much-longer-value\n', { mode: 0o600 });
  // For `docker login` and the worker.
  process.env['DOCKER_CONFIG'] = join(folder, 'docker');
  process.env['PATH'] = `${folder}:${process.env['PATH']}`;

  const engine = await PrivateEngine.start();
  const cluster = await LocalCluster.start({
    managers: 1,
    // The node must not be lost because its worker is slow to restart.
    managerArgs: ['--lease', '2m'],
    workers: ['n1'],
    directory: folder,
    workerArgs: [
      '--docker-host',
      engine.socket,
      '--drain-timeout',
      '0s',
      '--device',
      'fpga=c',
      '--secrets',
      join(folder, 'secrets'),
    ],
  });
  t.teardown(async () => {
    await cluster.close();
    engine.close();
    rmSync(folder, { recursive: true, force: true });
  });
  const { client } = cluster;

  const task = (
    id: string,
    run: Partial<Container>,
    more: Partial<TaskRequest> = {},
  ): TaskRequest & { id: string } => ({
    id,
    run: { type: 'container', image: IMAGE, network: 'none', ...run },
    maxAttempts: 1,
    ...more,
  });
  /**
   * A task that runs a script. `more` has options of the task, and `run` those of its container.
   */
  const sh = (
    id: string,
    script: string,
    more: Partial<TaskRequest> = {},
    run: Partial<Container> = {},
  ) => task(id, { command: ['sh', '-c', script], ...run }, more);

  const until = createWait({ withinMs: WAIT.timeout, everyMs: 50 });

  const isRunning = async (id: string): Promise<boolean> =>
    (await client.getTask(id)).state === 'running' &&
    engine.docker('ps', '-q', '-f', `label=quorate.task=${id}`) !== '';

  /** Reads a task's log as Latin-1, so that each byte is one character. */
  const readLog = async (id: string) => {
    const log = { stdout: '', stderr: '' };
    for await (const { stream, bytes } of client.logs(id)) log[stream] += bytes.toString('latin1');
    return log;
  };
  const onHost = (script: string): string =>
    execSync(script, { encoding: 'latin1', maxBuffer: 1 << 24 });
  const waitUntilNoContainers = () =>
    until('no container is left', () => engine.docker('ps', '-aq') === '');

  await t.test('a container gets its index, and the results of its dependencies', async (t) => {
    await client.submit(sh('source', 'echo one'));
    const script = 'echo $QUORATE_ARRAY_INDEX; cat $QUORATE_RESULTS_FILE';
    await client.submit(sh('reader', script, { dependsOn: ['source'], array: { from: 7, to: 7 } }));
    t.match((await client.waitFor('reader:7', WAIT)).result, {
      output: /^7\n\{"id":"source","state":"succeeded",.*"output":"one\\n","error":null\}\n$/,
    });

    // A task fails if a result that it needs has been deleted.
    await client.waitFor('reader', WAIT);
    await client.deleteTask('reader:7');
    await client.submit(sh('too-late', 'true', { dependsOn: ['reader'] }));
    t.match((await client.waitFor('too-late', WAIT)).result, {
      errors: [{ code: 'resultPurged' }],
    });
    await waitUntilNoContainers();
  });

  await t.test('a container leaves a value in a file, and later ones get variables', async (t) => {
    const write = (script: string) => `f=$QUORATE_VALUE_FILE; ${script}`;
    const show =
      'echo $QUORATE_RESULT_BUILD_TAG $QUORATE_WORKFLOW_ID $QUORATE_WORKFLOW_MEMBER $QUORATE_ARRAY_SIZE';
    const tasks = [
      sh('build', write(`echo '{"tag":"v1"}' > $f`), {}, { user: '1234' }),
      sh(
        'use',
        show,
        { dependsOn: ['build'], array: { matrix: { IMAGE: [IMAGE] } } },
        { image: `\${IMAGE}` },
      ),
      sh('removed', write('rm $f')),
      sh('link', write('rm $f; echo 1 > /other; ln -s /other $f')),
      sh('fifo', write('rm $f; mkfifo $f')),
      sh('directory', write('rm $f; mkdir $f; echo 1 > $f/inner')),
      sh('huge', write('head -c 30000000 /dev/zero > $f')),
      sh('leak', write('echo \\"$LONG_TOKEN\\" > $f'), { secrets: ['LONG_TOKEN'] }),
    ];

    await client.workflows.submit({ id: 'values', tasks });
    await client.waitFor('values', WAIT);

    const resultOf = async (name: string) => (await client.getTask(`values:${name}`)).result;
    t.equal((await resultOf('use:0'))?.output, 'v1 values use 1\n');
    t.match(await resultOf('removed'), { value: null, error: null });
    for (const name of ['link', 'fifo', 'directory'])
      t.match(await resultOf(name), { value: null, error: /^invalidValue: .* not a regular file/ });
    t.match(await resultOf('huge'), { value: null, error: /^invalidValue: .* 30000000 bytes/ });
    t.match(await resultOf('leak'), { value: null, error: /^secretInResult: / });
    await waitUntilNoContainers();
  });

  await t.test('the environment, output and exit status of a container', async (t) => {
    mkdirSync(join(folder, 'data'));
    writeFileSync(join(folder, 'data', 'file'), 'from the node\n');
    const mounts = [{ source: join(folder, 'data'), target: '/in', readOnly: true }];
    const base = engine.docker('create', '--entrypoint', 'ls', IMAGE, '/absent');
    engine.docker('commit', base, 'with-entrypoint');
    engine.docker('rm', base);

    const started = performance.now();

    // Each case has a task, the part of the finished task to compare, and the expected value.
    const cases: [TaskRequest & { id: string }, (view: TaskView) => unknown, unknown][] = [
      [
        task('own', {}),
        ({ state, result }) => [state, result?.exitCode, result?.output],
        ['succeeded', 0, 'the own command\n'],
      ],
      [
        sh(
          'ends',
          'echo out $QUORATE_TASK_ID $A; sleep 0.2; echo err >&2; exit 3',
          {},
          { env: { A: 'b c', QUORATE_TASK_ID: 'forged' } },
        ),
        ({ state, result }) => [
          state,
          result?.exitCode,
          result?.output,
          result?.outputSegments,
          result?.error,
        ],
        // The segments are 13 bytes of stdout and 4 of stderr.
        ['failed', 3, 'out ends b c\nerr\n', [13, 4], 'exited with code 3'],
      ],
      [
        sh(
          'reads',
          'id -u; pwd; cat /in/file; touch /in/new 2>/dev/null || echo read only',
          {},
          { mounts, user: '1000:1000', cwd: '/tmp' },
        ),
        ({ result }) => result?.output,
        '1000\n/tmp\nfrom the node\nread only\n',
      ],
      [
        sh('eats', 'tail /dev/zero', { resources: { memoryMiB: 64 } }),
        ({ state, result }) => [
          state,
          result?.errors[0]?.code,
          /^outOfMemory: it took more than the 64 MiB/.test(result?.error ?? ''),
        ],
        ['failed', 'outOfMemory', true],
      ],
      [
        sh('pipeline', 'tail /dev/zero | cat', { resources: { memoryMiB: 64 } }),
        ({ result }) => result?.errors[0]?.code,
        'outOfMemory',
      ],
      [
        sh(
          'unlimited',
          'cd /sys/fs/cgroup; cat /proc/self/oom_score_adj pids.max pids/pids.max memory.max memory/memory.limit_in_bytes 2>/dev/null',
        ),
        // Even without resources, it is first in line for the OOM killer, and has limits for
        // processes and memory. The script tries the files of both versions of control groups.
        ({ result }) => /^1000\n4096\n\d{9,14}\n$/.test(result?.output ?? ''),
        true,
      ],
      [
        sh('given', 'echo $QUORATE_DEVICE_FPGA; [ "$TOKEN" = a-value ] && echo knows it', {
          devices: { fpga: 1 },
          secrets: ['TOKEN'],
        }),
        ({ result }) => result?.output,
        'c\nknows it\n',
      ],
      [
        task('absent', { image: 'absent:1', pull: 'never' }),
        ({ state, result }) => [state, result?.errors[0]?.code, result?.nonRetryable],
        ['failed', 'imageNotFound', true],
      ],
      [
        task('unreachable', { image: 'registry.invalid/a/b:1' }),
        ({ result }) => [
          result?.errors[0]?.code,
          /^imagePullFailed: image registry.invalid\/a\/b:1 could not be pulled: /.test(
            result?.error ?? '',
          ),
        ],
        ['imagePullFailed', true],
      ],
      [
        task('nothing', { command: ['no-such-program'] }),
        ({ result }) => [
          result?.exitCode,
          /exec no-such-program failed/.test(result?.output ?? ''),
        ],
        [127, true],
      ],
      [
        task('nowhere', { mounts: [{ source: join(folder, 'absent'), target: '/x' }] }),
        ({ result }) => result?.errors[0]?.code,
        'mountMissing',
      ],
      [
        task('entrypoint', { image: 'with-entrypoint', entrypoint: ['sh', '-c', 'echo $0'] }),
        ({ result }) => result?.output,
        'sh\n',
      ],
      [
        sh(
          'no-entrypoint',
          'cat /proc/mounts',
          {},
          { image: 'with-entrypoint', entrypoint: [], shmSizeMiB: 200 },
        ),
        ({ result }) => /dev.shm .*size=(\w+)/.exec(result?.output ?? '')?.[1],
        '204800k',
      ],
      [
        task('stalled', { image: `${await engine.startSilentRegistry()}/a`, pullTimeout: '300ms' }),
        ({ result }) => [result?.errors[0]?.code, result?.nonRetryable],
        ['imagePullTimeout', false],
      ],
    ];

    await client.submitMany(cases.map(([request]) => request));
    for (const [{ id }, select, expected] of cases)
      t.strictSame(select(await client.waitFor(id, WAIT)), expected, id);
    t.comment(`${cases.length} tasks in ${Math.round(performance.now() - started)} ms`);

    await t.rejects(client.submit(task('x', { image: 'Alpine' })), {
      code: 'invalidRequest',
      message: /run\.image: "Alpine" is not a valid image name: it must be lowercase/,
    });
    await waitUntilNoContainers();
  });

  await t.test('a container writes the same bytes as a program', async (t) => {
    const script = 'seq 200000; seq 1000 | gzip';
    await client.submit(sh('bytes', script, { logRetention: '1h' }));
    await client.waitFor('bytes', WAIT);
    t.ok((await readLog('bytes')).stdout === onHost(script));
  });

  await t.test("the engine of Docker's current context is found", async (t) => {
    engine.docker('context', 'create', 'other', '--docker', 'host=unix:///other.sock');
    const { DOCKER_CONFIG } = process.env;
    t.equal(findDockerSocket({ DOCKER_CONFIG, DOCKER_CONTEXT: 'other' }), '/other.sock');
  });

  const noRegistry =
    spawnSync('docker-registry', ['--version']).error !== undefined &&
    'docker-registry is not installed';
  await t.test(
    'images are pulled with the credentials of `docker login`',
    { skip: noRegistry },
    async (t) => {
      // Each length of base64 padding, and the characters in which its two alphabets differ.
      const passwords = { a: 'secret', b: 'secret1', c: 'secret12', d: 'ü:???>>>~~~"' };
      const registry = await engine.startRegistry(passwords);
      const image = `${registry}/team/app`;
      const pull = async (id: string, name = image): Promise<TaskView> => {
        await client.submit(task(id, { image: name, pull: 'always' }));
        return client.waitFor(id, WAIT);
      };

      engine.docker('login', '-u', 'a', '-p', passwords.a, registry);
      engine.docker('tag', IMAGE, image);
      const digest = /sha256:\w{64}/.exec(engine.docker('push', image));
      engine.docker('rmi', image);

      for (const [user, password] of Object.entries(passwords)) {
        engine.docker('login', '-u', user, '-p', password, registry);
        t.match(
          await pull(`login-${user}`),
          { state: 'succeeded', result: { error: null } },
          password,
        );
      }
      t.match(await pull('digest', `${image}:latest@${digest}`), { state: 'succeeded' });
      t.match(await pull('unknown-tag', `${image}:none`), {
        state: 'failed',
        result: { error: /^imageNotFound/ },
      });

      // A pull reports its progress. `pullHere` pulls in this process, without the worker.
      const messages: (string | null)[] = [];
      const pullHere = (name: string): Promise<void> =>
        pullImage(name, {
          docker: new DockerClient(engine.socket),
          clock: systemClock,
          timeoutMs: 0,
          signal: new AbortController().signal,
          progress: (_, message) => messages.push(message),
        });
      execSync(`tar -C ${folder} -c data | docker import - ${image}:new`, { env: engine.env });
      engine.docker('push', `${image}:new`);
      engine.docker('rmi', `${image}:new`);
      await pullHere(`${image}:new`);
      // Podman and the containerd store name no sizes in so short a download.
      if (ENGINE === 'podman' || HAS_CONTAINERD_STORE)
        t.equal(messages[0], `pulling the image ${image}:new`);
      else t.match(messages[1], /^pulling the image .*: [\d.]+ of [\d.]+ MiB$/);

      // With each form of Docker's configuration, the worker can pull exactly if `docker pull` can.
      writeFileSync(
        join(folder, 'docker-credential-test'),
        `#!/bin/sh\n[ "$1 $(cat)" = "get ${registry}" ] && echo '{"Username":"a","Secret":"secret"}'`,
        { mode: 0o755 },
      );
      const [right, wrong] = [{ auth: btoa('a:secret') }, { auth: btoa('a:wrong') }];
      for (const [config, expected] of [
        [{ auths: { [`https://${registry}`]: right } }, true],
        [{ auths: { [`http://${registry}/v2/`]: right } }, true],
        [{ auths: { [registry]: { username: 'a', password: 'secret' } } }, true],
        [{ auths: { [registry]: wrong }, credsStore: 'test' }, true],
        [{ credHelpers: { [registry]: 'test' }, credsStore: 'absent' }, true],
        [
          { auths: { [registry]: right }, credHelpers: { [registry]: '' }, credsStore: 'absent' },
          true,
        ],
        [{ credsStore: 'absent' }, false],
        [{ auths: { '127.0.0.1': right } }, false],
      ] as const) {
        writeFileSync(join(folder, 'docker', 'config.json'), JSON.stringify(config));
        const hasPulled = await pullHere(image).then(
          () => true,
          () => false,
        );
        t.equal(hasPulled, expected, JSON.stringify(config));
        // After Podman's refusal, the docker command would ask for a password.
        if (ENGINE === 'docker' || expected)
          t.equal(spawnSync('docker', ['pull', image], { env: engine.env }).status === 0, expected);
      }

      t.match(await pull('logged-out'), {
        state: 'failed',
        result: {
          error: ENGINE === 'docker' ? /no basic auth credentials/ : /authentication required/,
        },
      });
      await waitUntilNoContainers();
    },
  );

  /**
   * Kills the worker, and pauses its reaper until `test` ends. The reaper removes a dead worker's
   * containers after ten seconds, which is too short for a restart on a busy machine.
   */
  const killWorkerForRestart = async (test: typeof t): Promise<void> => {
    const [reaper] = childrenOf(cluster.workers.get('n1')?.pid as number, 'container-reaper');
    process.kill(reaper as number, 'SIGSTOP');
    test.teardown(() => void process.kill(reaper as number, 'SIGCONT'));
    await cluster.kill(cluster.workers.get('n1') as never);
  };

  await t.test('a worker that is killed and restarted adopts its containers', async (t) => {
    const run = { mounts: [{ source: join(folder, 'data'), target: '/in' }] };
    const gate = (name: string): string => `until [ -e /in/${name} ]; do sleep 0.1; done`;
    const binary = 'seq 1000 | gzip; head -c 40000 /dev/zero; echo; seq 1000; printf open';
    // While the worker is dead, one container waits, one exits, and one overflows its log.
    await client.submitMany([
      sh('goes-on', `${binary}; ${gate('go')}; ${binary}`, {}, run),
      sh('ends-alone', `echo alone; ${gate('killed')}; exit 7`, {}, run),
      sh(
        'rotates',
        `echo first; ${gate('killed')}; head -c 34000000 /dev/zero; echo; touch /in/full; ${gate('go')}; echo last`,
        { logRetention: '1h' },
        run,
      ),
    ]);
    for (const id of ['goes-on', 'ends-alone', 'rotates'])
      await until(`${id} has written`, async () => (await readLog(id)).stdout !== '');
    const getName = (id: string): string =>
      engine.docker('ps', '-f', `label=quorate.task=${id}`, '--format', '{{.Names}}');
    const name = getName('goes-on');

    await killWorkerForRestart(t);
    writeFileSync(join(folder, 'data', 'killed'), '');
    await until('the log is full', () => existsSync(join(folder, 'data', 'full')));
    await until(
      'one ends without its worker',
      () => engine.docker('ps', '-q', '-f', 'label=quorate.task=ends-alone') === '',
    );

    await cluster.startWorker('n1').ready;
    // The dead worker's reaper finds containers by name, so the new worker renames them.
    t.not(getName('goes-on'), name, 'the guard of the dead worker no longer applies to it');
    writeFileSync(join(folder, 'data', 'go'), '');

    const view = await client.waitFor('goes-on', WAIT);
    t.match(view, { state: 'succeeded', attempt: 1 });
    const { stdout, stderr } = await readLog('goes-on');
    t.same([stdout.length, stderr], [onHost(binary).length * 2, '']);
    t.ok(stdout === onHost(binary).repeat(2), 'with the exact bytes');

    t.match(await client.waitFor('rotates', WAIT), { result: { output: /last\n/ } });
    let head = '';
    for await (const { bytes } of client.logs('rotates')) {
      head += bytes.subarray(0, 200);
      if (head.length > 100) break;
    }
    t.match(
      head,
      /^first\n\n\[quorate: output may be missing/,
      'the stored log stays, and the gap is marked',
    );

    t.equal(view.attempts.length, 1, 'under the same epoch');
    t.match(await client.waitFor('ends-alone', WAIT), {
      state: 'failed',
      attempt: 1,
      result: { output: 'alone\n', exitCode: 7 },
    });
    await waitUntilNoContainers();
  });

  const onPodman = { skip: ENGINE !== 'podman' && 'it runs with the other TEST_ENGINE' };
  /** Runs `script`, then waits until `finish` is called, and exits with 0. */
  const startHeld = async (id: string, script: string, more: Partial<TaskRequest> = {}) => {
    const mounts = [{ source: mkdtempSync(join(folder, 'gate-')), target: '/in' }] as const;
    const wait = 'echo held; until [ -e /in/go ]; do sleep 0.1; done';
    await client.submit(sh(id, `${script}; ${wait}`, more, { mounts: [...mounts] }));
    await until('it is held', async () => (await readLog(id)).stdout !== '');
    return {
      container: engine.docker('ps', '-q', '--no-trunc', '-f', `label=quorate.task=${id}`),
      finish: (): Promise<TaskView> => {
        writeFileSync(join(mounts[0].source, 'go'), '');
        return client.waitFor(id, WAIT);
      },
    };
  };

  await t.test('a line that Podman has half written is not copied yet', onPodman, async (t) => {
    const { container, finish } = await startHeld('half', 'true');
    const path = engine.docker('inspect', '-f', '{{.LogPath}}', container);
    // This is the prefix of a line in Podman's log file.
    const head = `${new Date().toISOString().slice(0, -1)}000000Z stdout F`;

    await killWorkerForRestart(t);
    appendFileSync(path, `${head} one\n${head} t`);
    await cluster.startWorker('n1').ready;
    await until('it is followed', async () => (await readLog('half')).stdout.includes('one'));

    appendFileSync(path, `wo\n${head} three\n`);
    await finish();
    t.same(await readLog('half'), { stdout: 'held\none\ntwo\nthree\n', stderr: '' });
  });

  await t.test('a container that Podman has half removed blocks nothing', onPodman, async (t) => {
    const { container, finish } = await startHeld('beside-remains', 'true');
    const key = engine.docker(
      'inspect',
      '-f',
      '{{index .Config.Labels "quorate.worker"}}',
      container,
    );

    await killWorkerForRestart(t);
    await engine.addHalfRemoved('--name', 'quorate-1.gone', '--label', `quorate.worker=${key}`);
    t.throws(() => engine.docker('ps', '-a'), { message: /container not known/ });

    await cluster.startWorker('n1').ready;
    t.match(await finish(), { state: 'succeeded', attempts: [{ outcome: 'succeeded' }] });
    await waitUntilNoContainers();
  });

  await t.test('a kill for lack of memory counts if Podman misses it', onPodman, async (t) => {
    const bystander = await startHeld('bystander', 'true');
    const resources = { memoryMiB: 32 };
    const victim = await startHeld('missed', 'tail /dev/zero | cat', { resources });

    // Podman learns of the kill from this file, which it does not read before version 5.
    const marker = join(engine.folder, 'exec', 'persist', victim.container, 'oom');
    await until('the kill is noted', () => existsSync(marker));
    rmSync(marker);

    t.match((await victim.finish()).result, { error: /^outOfMemory: it took more than the 32/ });
    t.equal((await bystander.finish()).state, 'succeeded');
  });

  await t.test(
    'a restart of the engine costs a task no attempt, even if it ends the container',
    async (t) => {
      // This program exits cleanly on SIGTERM without having done its work.
      await client.submit(
        sh(
          'again',
          'trap "exit 0" TERM; until [ -e /in/second ]; do sleep 0.1; done',
          { maxAttempts: 2 },
          { mounts: [{ source: join(folder, 'data'), target: '/in' }] },
        ),
      );
      await until('it runs', () => isRunning('again'));

      await engine.end('SIGTERM');
      await until(
        'no containers are offered',
        async () => (await client.nodes.get('n1')).capabilities?.containers === false,
      );
      await client.submit(task('waits', {}));
      t.match(await client.explain('waits'), {
        nodes: [{ nodeId: 'n1', reasons: [{ code: 'noContainers' }] }],
      });

      writeFileSync(join(folder, 'data', 'second'), '');
      await engine.begin();
      const view = await client.waitFor('again', WAIT);
      t.match(view, { state: 'succeeded', attempt: 1 });
      t.strictSame(
        view.attempts.map(({ outcome }) => outcome),
        // The containers of Podman do not depend on its service.
        ENGINE === 'docker' ? ['released', 'succeeded'] : ['succeeded'],
      );
      t.match(await client.waitFor('waits', WAIT), { state: 'succeeded' });
    },
  );

  await t.test('the instances of a service never write to one mount at once', async (t) => {
    const source = join(folder, 'database');
    mkdirSync(source);
    // Like a database, it goes on writing for a while after its stop signal.
    const script = (name: string): string =>
      `trap 'sleep 2; echo stop ${name} >> /data/log; exit' TERM; echo start ${name} >> /data/log; while :; do sleep 0.1; done`;
    const apply = (name: string) =>
      client.services.upsert('db', {
        image: IMAGE,
        network: 'none',
        command: ['sh', '-c', script(name)],
        mounts: [{ source, target: '/data' }],
        stopTimeout: '1m',
        update: { minHealthyTime: 0 },
      });

    for (const change of [
      () => apply('a'),
      () => apply('b'),
      () => client.services.rollback('db'),
      () => client.services.restart('db'),
    ]) {
      await change();
      await client.services.waitFor('db', WAIT);
    }
    await client.services.delete('db');
    await until('it is removed', async () => (await client.services.list()).length === 0);

    // The four changes ran a, b, a and a, and each instance stopped before the next one started.
    t.equal(
      readFileSync(join(source, 'log'), 'utf8'),
      [...'abaa'].map((name) => `start ${name}\nstop ${name}\n`).join(''),
    );
  });

  await t.test('a task survives a crash of the engine', async (t) => {
    await client.submit(
      sh(
        'crash',
        ENGINE === 'docker'
          ? '[ -e /in/third ] || sleep 1000'
          : 'until [ -e /in/third ]; do sleep 0.1; done',
        { maxAttempts: 2 },
        { mounts: [{ source: join(folder, 'data'), target: '/in' }] },
      ),
    );
    await until('it runs', () => isRunning('crash'));

    await engine.end('SIGKILL');
    writeFileSync(join(folder, 'data', 'third'), '');
    await engine.begin();
    t.match(await client.waitFor('crash', WAIT), { state: 'succeeded', attempt: 1 });
  });

  await t.test(
    'the containers of a killed worker that does not return are removed, except instances',
    async (t) => {
      await client.services.upsert('kept', {
        image: IMAGE,
        network: 'none',
        command: ['sleep', '1000'],
        update: { minHealthyTime: 0 },
      });
      await client.services.waitFor('kept', WAIT);
      const instance = engine.docker('ps', '-q');

      await client.submit(sh('orphan', 'sleep 100'));
      await until('it runs', () => isRunning('orphan'));
      if (ENGINE === 'podman') {
        const name = engine.docker(
          'ps',
          '--format',
          '{{.Names}}',
          '-f',
          'label=quorate.task=orphan',
        );
        await engine.addHalfRemoved('--name', name.replace(/\d+/, '1'));
      }

      await cluster.kill(cluster.workers.get('n1') as never);
      t.not(engine.docker('ps', '-q'), instance, 'it keeps running at first');
      t.not(engine.reapers().length, 0);
      await until('the reaper exits', () => engine.reapers().length === 0);
      t.same([engine.docker('ps', '-aq'), engine.docker('ps', '-q')], [instance, instance]);
    },
  );
});
