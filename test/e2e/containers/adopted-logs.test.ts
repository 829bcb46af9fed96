/** The logs and figures of containers, read from a real Docker without a cluster around it. */
import { existsSync, mkdtempSync, readdirSync, renameSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { RUN_OPTIONS } from '../../../src/model/task.ts';
import { systemClock, waitAtMost } from '../../../src/shared/clock.ts';
import { silentLogger } from '../../../src/shared/logger.ts';
import { tryReadFile } from '../../../src/shared/try-read.ts';
import { DockerClient } from '../../../src/worker/executors/docker/client.ts';
import { ContainerMeter } from '../../../src/worker/executors/docker/container-meter.ts';
import { ContainerOutput, LOG_CONFIG } from '../../../src/worker/executors/docker/logs/output.ts';
import type { AttemptOutput } from '../../../src/worker/executors/output.ts';
import { SecretMask } from '../../../src/worker/executors/secret-mask.ts';
import { TaskLogs } from '../../../src/worker/tasks/logs.ts';
import { IMAGE, PrivateEngine } from '../../support/containers/private-engine.ts';
import { temporary } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { WAIT_MS, waitFor } from '../../support/wait.ts';

t.setTimeout(0);
const skip = PrivateEngine.missing('docker') ?? false;
const ASSIGNMENT = {
  ...RUN_OPTIONS,
  taskId: 'task',
  epoch: 1,
  attempt: 1,
  logRetention: 60_000,
  run: { type: 'container', image: IMAGE },
} as const;

/** A container that runs the scripts that a test gives it, and the worker that copies its output. */
class ScriptedContainer {
  readonly docker: DockerClient;
  readonly #folder: string;
  id = '';
  #worker!: { logs: TaskLogs; output: AttemptOutput; copier: ContainerOutput };
  #copied: Promise<void> = Promise.resolve();
  #phase: 'noWorker' | 'workerRuns' | 'closed' = 'noWorker';

  constructor(engine: PrivateEngine, folder: string) {
    this.docker = new DockerClient(engine.socket);
    this.#folder = mkdtempSync(join(folder, 'subject-'));
  }

  async start(logConfig: object = LOG_CONFIG): Promise<this> {
    this.id = await this.docker.containers.create('', {
      Image: IMAGE,
      WorkingDir: '/in',
      Cmd: ['sh', '-c', 'while :; do if [ -e next ]; then . ./next; rm next; fi; sleep 0.1; done'],
      HostConfig: { NetworkMode: 'none', Binds: [`${this.#folder}:/in`], LogConfig: logConfig },
    });
    this.#copied = (await this.#startWorker().attach(this.id)).copied;
    await this.docker.containers.start(this.id);
    return this;
  }

  #startWorker(secrets: Record<string, string> = { PASSWORD: 'swordfish' }): ContainerOutput {
    // If one of several parallel stories fails, the other stories go on after the teardown.
    if (this.#phase === 'closed') throw new Error('the test has ended');

    const logs = new TaskLogs(systemClock, silentLogger);
    logs.storeIn(join(this.#folder, 'logs'));
    const output = logs.begin(ASSIGNMENT);
    output.mask(new SecretMask(secrets));
    this.#worker = { logs, output, copier: new ContainerOutput(this.docker, output, systemClock) };
    this.#phase = 'workerRuns';
    return this.#worker.copier;
  }

  /** A worker that was left running would keep the process alive with the timer of its logs. */
  close(): void {
    this.stopWorker();
    this.#phase = 'closed';
    this.docker.close();
  }

  stopWorker(): void {
    if (this.#phase !== 'workerRuns') return;

    this.#phase = 'noWorker';
    this.#worker.copier.close();
    this.#worker.logs.end(ASSIGNMENT, /* succeeded */ false);
    this.#worker.logs.close();
  }

  restartWorker(secrets?: Record<string, string>): void {
    this.#copied = this.#startWorker(secrets).resume(this.id);
  }

  /** The container runs the file `next`, and deletes it. The rename makes the file appear whole. */
  #send(script: string): void {
    writeFileSync(join(this.#folder, 'draft'), script);
    renameSync(join(this.#folder, 'draft'), join(this.#folder, 'next'));
  }

  async run(script: string): Promise<void> {
    this.#send(script);
    await waitFor(script, () => !existsSync(join(this.#folder, 'next')));
  }

  async waitForText(text: string): Promise<void> {
    await waitFor(text, async () =>
      Object.values(await this.#read()).some((stream) => stream.includes(text)),
    );
  }

  async exit(script: string): Promise<void> {
    this.#send(`${script}\nexit`);
    await this.#waitForEngine("the container's exit", this.docker.exits.wait(this.id));
  }

  /**
   * The engine's streams have no timeout. If a stream never ends, the test will fail with the name of
   * the step, instead of blocking the whole file until the runner kills it without any details.
   */
  async #waitForEngine(what: string, work: Promise<void>): Promise<void> {
    if (await waitAtMost(systemClock, WAIT_MS, work)) return;
    const { State } = await this.docker.containers.inspect(this.id);
    throw new Error(`waited too long for ${what}. The container is ${State.Status}`);
  }

  /** Lets the container exit, and returns the stored log and the output of the result. */
  async finish(script = '') {
    await this.exit(script);
    await this.#waitForEngine('the end of the output', this.#copied);
    const all = { ...(await this.#read()), result: this.#worker.output.result().output };
    this.close();
    return all;
  }

  /** Both streams in the order of the log, as a reader sees them. */
  async readInOrder(): Promise<string> {
    return (await this.#worker.output.read(0, 0, systemClock)).output;
  }

  async #read() {
    const log = { stdout: '', stderr: '' };
    const { output } = this.#worker;
    for (let from = 0; from < output.total;) {
      const page = await output.read(from, 0, systemClock);
      let offset = 0;
      const { length } = page.output;
      // The segments are lengths, which alternate between stdout and stderr.
      const segments = page.outputSegments.length > 0 ? page.outputSegments : [length];
      for (const [index, bytes] of segments.entries()) {
        log[index % 2 === 0 ? 'stdout' : 'stderr'] += page.output.slice(offset, offset + bytes);
        offset += bytes;
      }
      from = page.to;
    }
    return log;
  }
}

/** The output of `seq`. */
const numberLines = (to: number): string =>
  Array.from({ length: to }, (_, index) => `${index + 1}\n`).join('');

t.test('containers of a real Docker', { skip, timeout: 0 }, async (t) => {
  const engine = await PrivateEngine.start({ kind: 'docker' });
  t.teardown(() => engine.close());
  const folder = temporary(t);
  const start = (logConfig?: object) => {
    const container = new ScriptedContainer(engine, folder);
    t.teardown(() => container.close());
    return container.start(logConfig);
  };

  await t.test('no line is lost or repeated while a program keeps writing', async (t) => {
    /**
     * A loop writes `line` to both streams, and finally prints how often. Meanwhile, the worker
     * restarts twice, and the markers `aa` and `bb` show that it copies again.
     */
    const check = async (name: string, line: string, expect: (lines: number) => string) => {
      const container = await start();
      const loop = `n=0; until [ -e stop ]; do n=$((n+1)); echo ${line}; echo ${line} >&2; sleep 0.02; done`;
      await container.run(`echo first; (${loop}; echo $n) &`);
      await container.waitForText('first');

      for (const round of ['a', 'b']) {
        await container.run('sleep 0.3');
        container.stopWorker();
        await container.run('sleep 0.3');
        container.restartWorker();
        await container.run(`echo ${round}${round}`);
        await container.waitForText(round + round);
      }

      const { stdout, stderr } = await container.finish('touch stop; wait');
      const lines = Number(stdout.trimEnd().split('\n').at(-1));
      t.equal(stderr, expect(lines), name);
      t.equal(stdout.replace('aa\n', '').replace('bb\n', ''), `first\n${expect(lines)}${lines}\n`);
    };

    await Promise.all([
      check('numbered lines', '$n', numberLines),
      check('equal lines', 'equal', (lines) => 'equal\n'.repeat(lines)),
    ]);
  });

  await t.test('a log is continued within lines and secrets', async (t) => {
    const container = await start();
    // The worker stops in the middle of the secret `swordfish`, so only its rest can be masked.
    await container.run('seq 10000; echo is swordfish; printf "half of swo"');
    await container.waitForText('half of');
    container.stopWorker();
    await container.run('echo rdfish; seq 300; printf "begun " >&2');
    container.restartWorker();
    await container.waitForText('***\n1\n');
    const { stdout, stderr, result } = await container.finish('echo and ended >&2; printf last');

    t.ok(stdout.startsWith(numberLines(10_000)), 'the stored lines stay');
    t.equal(
      stdout.slice(numberLines(10_000).length),
      `is ***\nhalf of swo***\n${numberLines(300)}last`,
    );
    t.equal(stderr, 'begun and ended\n');
    t.match(result, /^10000$/m, 'the result has output from before the restart');
  });

  await t.test('a log is continued if the container has exited meanwhile', async (t) => {
    const container = await start();
    await container.run('seq 10000; echo seen; printf half');
    await container.waitForText('half');
    container.stopWorker();
    await container.exit('echo " a line"; seq 300; printf last >&2');
    container.restartWorker();
    const { stdout, stderr } = await container.finish();

    t.ok(
      stdout === `${numberLines(10_000)}seen\nhalf a line\n${numberLines(300)}`,
      'stdout is complete',
    );
    t.equal(stderr, 'last');
  });

  await t.test('a progress bar, whose line does not end, is continued', async (t) => {
    /** Docker logs such a line in parts of 16 KiB, which are about 3,500 of these steps. */
    const draw = (from: number, to: number): string => `printf '%s\\r' $(seq ${from} ${to})`;
    /** The worker sees `seenSteps`, is away until step `unseenSteps`, and then sees the rest. */
    const check = async (name: string, seenSteps: number, unseenSteps: number, steps: number) => {
      const container = await start();
      await container.run(`echo first; echo here >&2; sleep 0.1; ${draw(1, seenSteps)}`);
      await container.waitForText(`\r${seenSteps}\r`);
      container.stopWorker();
      await container.run(`${draw(seenSteps + 1, unseenSteps)}; echo away >&2`);
      container.restartWorker();
      await container.waitForText('away');
      await container.run(draw(unseenSteps + 1, steps));
      if (steps > 10_000) await container.waitForText('\r10000\r');
      const { stdout, stderr } = await container.finish('echo; echo last');

      t.ok(stdout === `first\n${numberLines(steps).replaceAll('\n', '\r')}\nlast\n`, name);
      t.equal(stderr, 'here\naway\n', 'no gap is marked');
    };

    await Promise.all([
      check('the bar appears while the program runs', 100, 200, 20_000),
      check('a part was logged while the worker was away', 100, 5000, 20_000),
      check('a part was logged before the worker left', 5000, 5100, 20_000),
    ]);
  });

  await t.test('a long line in which the program exits may lack its line feed', async (t) => {
    const container = await start();
    container.stopWorker();
    await container.exit("printf '%s ' $(seq 5000)");
    container.restartWorker();
    const { stdout, stderr } = await container.finish();

    t.ok(stdout === numberLines(5000).replaceAll('\n', ' '), 'stdout is complete');
    t.match(stderr, /does not show whether the last line ended with a line feed/);
  });

  await t.test('the positions of readers stay valid', async (t) => {
    const container = await start();
    // The engine logs these two lines in the other order, because the first one ends last.
    await container.run('printf begun');
    await container.waitForText('begun');
    await container.run('echo error >&2');
    await container.waitForText('error');
    container.stopWorker();
    await container.run('echo " and ended"');
    container.restartWorker();
    await container.waitForText('ended');

    t.equal(await container.readInOrder(), 'begunerror\n and ended\n');
  });

  await t.test('a secret that the new worker does not know stays masked', async (t) => {
    const container = await start();
    await container.run('echo is swordfish; sleep 0.3; echo seen');
    await container.waitForText('seen');
    container.stopWorker();
    await container.exit('sleep 0.3; echo away');
    container.restartWorker({});
    const { stdout, stderr } = await container.finish();

    t.match(stdout, /^is \*\*\*\n(seen\n)+away\n$/);
    t.match(stderr, /output may be missing/);
  });

  await t.test('the stored lines stay if the engine has dropped them', async (t) => {
    // With so small a limit, 10,000 lines make Docker rotate the log.
    const container = await start({
      ...LOG_CONFIG,
      Config: { ...LOG_CONFIG.Config, 'max-size': '64k' },
    });
    await container.run('seq 10000; sleep 0.3; echo seen');
    await container.waitForText('seen');
    container.stopWorker();
    await container.run('sleep 0.3; echo away');
    container.restartWorker();
    await container.waitForText('away');
    const { stdout, stderr } = await container.finish('echo last');

    t.ok(stdout.startsWith(`${numberLines(10_000)}seen\n`), 'the stored lines stay');
    t.match(stdout, /\naway\nlast\n$/);
    t.match(stderr, /output may be missing/);
  });

  await t.test("a control group gives the same figures as the engine's statistics", async (t) => {
    const container = await start();
    const { docker, id } = container;
    await container.run('big=$(seq 500000); seq 500000 > /tmp/cached');
    engine.docker('pause', id);

    const hidden = await new ContainerMeter(docker.containers, id).measure();
    t.ok((hidden?.cpuMs ?? 0) > 0, 'the engine answers for a process in another namespace');

    // The test's engine has its own pids. With the real pid, the meter can read the control group.
    const Pid = Number(
      readdirSync('/proc').find((pid) => tryReadFile(`/proc/${pid}/cgroup`)?.includes(id)),
    );
    const visible = new ContainerMeter(
      {
        inspect: () =>
          docker.containers.inspect(id).then((all) => ({ ...all, State: { ...all.State, Pid } })),
        measure: () => Promise.reject(new Error('the engine was asked')),
      },
      id,
    );
    // The kernel updates its memory counters in batches, so two readings can differ for a moment.
    await waitFor('equal figures', async () => {
      const [ours, theirs] = [await visible.measure(), await docker.containers.measure(id)];
      return ours !== null && JSON.stringify(ours) === JSON.stringify(theirs);
    });
    t.pass('all figures are equal');

    engine.docker('unpause', id);
    await container.finish();
  });
});
