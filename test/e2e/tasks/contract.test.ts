/**
 * Every way in which an attempt can end, on every executor, with real workers. Each ending has its
 * outcome, and its output is still there after the worker has restarted.
 *
 * A task has one of the behaviours in contract-behaviours.ts, and first logs `begun`. Three
 * behaviours run until `letFinish`, and differ when they are asked to stop: `obeys` logs `saved`
 * and exits with 0, `cleansUp` logs `cleaning` and keeps waiting, and `ignores` does nothing. An
 * attempt with the outcome `released` is "free", because it does not count toward `maxAttempts`.
 */
import { chmodSync, existsSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Child } from '../../../src/cli/lib/processes/children.ts';
import type { TaskRequest } from '../../../src/protocol/schemas/task-requests.ts';
import type { TaskView } from '../../../src/protocol/schemas/tasks.ts';
import { systemClock } from '../../../src/shared/clock.ts';
import { IMAGE, PrivateEngine } from '../../support/containers/private-engine.ts';
import { TestCluster, temporary } from '../../support/e2e/cluster.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { packageRoot } from '../../support/package-root.ts';
import { NEEDS_PYTHON, PYTHON } from '../../support/python.ts';
import { waitFor } from '../../support/wait.ts';
import { type BehaviourName, NON_RETRYABLE_EXIT_CODE, toArgv } from './contract-behaviours.ts';

/** `handler` runs on the worker's main thread, and `thread` runs the same code in a thread. */
const EXECUTORS = ['program', 'container', 'handler', 'thread', 'python'] as const;
type Options = Partial<TaskRequest>;

/** One worker with one executor, and the tasks that it has run. */
class Subject {
  readonly executor: (typeof EXECUTORS)[number];
  readonly client: TestCluster['client'];
  /** The expected output of all attempts, by task. */
  readonly logs = new Map<string, string | RegExp>();
  readonly #t: Test;
  readonly #local: TestCluster['local'];
  readonly #folder: string;
  readonly #args: readonly string[];
  #count = 0;

  constructor(t: Test, cluster: TestCluster, executor: Subject['executor'], args: string[]) {
    this.#t = t;
    this.executor = executor;
    this.client = cluster.client;
    this.#local = cluster.local;
    this.#folder = temporary(t);
    chmodSync(this.#folder, 0o777);
    const secrets = temporary(t);
    writeFileSync(join(secrets, 'TOKEN'), 'a-long-secret-value', { mode: 0o600 });
    this.#args = [
      ...['--handlers', join(import.meta.dirname, 'contract-behaviours.ts')],
      ...args,
      ...['--label', `executor=${executor}`, '--secrets', secrets, '--drain-timeout', '0s'],
    ];
  }

  get worker(): Child {
    return this.#local.workers.get(this.executor) as Child;
  }

  startWorker = () => this.#local.startWorker(this.executor, this.#args).ready;
  stopWorker = () => this.#local.stopOne(this.worker);
  killWorker = () => this.#local.kill(this.worker);
  letFinish = (id: string) => writeFileSync(join(this.#folder, `${id}.go`), '');
  hasBegun = (id: string) => existsSync(join(this.#folder, id));

  async submit(name: BehaviourName, options: Options = {}): Promise<string> {
    const id = `${this.executor}-${name}-${++this.#count}`;
    await this.client.submit({
      id,
      run: this.#toRun(name, join(this.#folder, id)),
      constraints: [{ label: 'executor', operator: 'in', values: [this.executor] }],
      maxAttempts: 2,
      backoff: { delay: 1 },
      stopTimeout: '10m',
      nonRetryableExitCodes: [NON_RETRYABLE_EXIT_CODE],
      ...options,
    });
    return id;
  }

  /** Resolves when the code of the task runs. */
  async begin(name: BehaviourName, options: Options = {}): Promise<string> {
    const id = await this.submit(name, options);
    await this.untilLogged(id, 'begun');
    return id;
  }

  /** Runs a task into a time limit. The limit is doubled until the code starts in time. */
  async runIntoTimeLimit(limit: (ms: number) => Options): Promise<string> {
    for (let ms = 400; ; ms *= 2) {
      const id = await this.submit('obeys', { ...limit(ms), stopTimeout: '30s' }).catch((error) => {
        if (error.code !== 'deadlineExceeded') throw error;
        return null;
      });
      if (id === null) continue;
      const { result } = await this.until(id, ({ finishedAt }) => finishedAt !== null);
      // A container whose init is still starting misses the signal, and is killed.
      if (this.hasBegun(id) && result?.exitCode !== 137) return id;
    }
  }

  async readLog(id: string): Promise<string> {
    let text = '';
    for await (const { bytes } of this.client.logs(id, { after: { epoch: 0, from: 0 } }))
      text += bytes;
    return text;
  }

  untilLogged(id: string, text: string): Promise<unknown> {
    return waitFor(`${id} to log ${text}`, async () => (await this.readLog(id)).includes(text));
  }

  until(id: string, holds: (task: TaskView) => boolean): Promise<TaskView> {
    return waitFor(`${id}: ${holds}`, async () => {
      const task = await this.client.getTask(id);
      return holds(task) ? task : null;
    });
  }

  /**
   * Waits for the task to finish. `ending` is its state and then the outcome of each attempt, as in
   * `succeeded: lost succeeded`. `log` has a word for each line, and is checked at the very end.
   */
  async expect(id: string, ending: string, log: string): Promise<void> {
    const { state, attempts } = await this.until(id, ({ finishedAt }) => finishedAt !== null);
    this.#t.equal(`${state}: ${attempts.map(({ outcome }) => outcome).join(' ')}`, ending, id);
    this.logs.set(id, log.replace(/(\S+) ?/g, '$1\n'));
  }

  #toRun(name: BehaviourName, path: string): TaskRequest['run'] {
    if (this.executor === 'program') return { type: 'exec', argv: toArgv(name, path) };
    if (this.executor !== 'container')
      return { type: 'handler', name: 'behave', input: { name, path } };
    const mounts = [{ source: this.#folder, target: this.#folder }];
    return {
      type: 'container',
      image: IMAGE,
      network: 'none',
      mounts,
      command: toArgv(name, path),
    };
  }
}

/** These run in order on the same worker. The last ones restart it, before the logs are checked. */
const ENDINGS: Record<string, (subject: Subject, t: Test) => Promise<void>> = {
  async 'it fails, and is retried'(subject) {
    await subject.expect(await subject.submit('fails'), 'failed: failed failed', 'begun begun');
  },

  async 'it succeeds'(subject) {
    await subject.expect(
      await subject.submit('logsSecret', { secrets: ['TOKEN'] }),
      'succeeded: succeeded',
      'begun ***',
    );
  },

  async 'it fails for good'(subject) {
    await subject.expect(await subject.submit('failsForGood'), 'failed: failed', 'begun');
  },

  async 'its node cannot start it'(subject) {
    const runs: Record<string, TaskRequest['run']> = {
      program: { type: 'exec', argv: ['/absent'] },
      container: { type: 'container', image: IMAGE, mounts: [{ source: '/absent', target: '/a' }] },
    };
    const run = runs[subject.executor] ?? { type: 'handler', name: 'rejectsInput' };
    await subject.expect(
      await subject.submit('succeeds', { run, maxAttempts: 1 }),
      'failed: failed',
      '',
    );
  },

  async 'a handler postpones it, or returns a secret'(subject) {
    if (subject.executor === 'program' || subject.executor === 'container') return;
    const options = { secrets: ['TOKEN'] };
    await subject.expect(
      await subject.submit('postponesOnce', { ...options, maxAttempts: 1 }),
      'succeeded: postponed succeeded',
      'begun begun',
    );
    await subject.expect(await subject.submit('returnsSecret', options), 'failed: failed', 'begun');
  },

  async 'it crashes'(subject) {
    await subject.expect(
      await subject.submit('crashes', { maxAttempts: 1 }),
      'failed: failed',
      'begun',
    );
  },

  async 'it is cancelled, and keeps its key while it cleans up'(subject, t) {
    const unique = subject.executor;
    const id = await subject.begin('cleansUp', { unique });

    await subject.client.cancel(id);
    await subject.untilLogged(id, 'cleaning');
    await t.rejects(subject.submit('succeeds', { unique }), { code: 'uniqueConflict' });
    subject.letFinish(id);
    await subject.expect(id, 'cancelled: cancelled', 'begun cleaning');
  },

  async 'it is replaced'(subject) {
    const unique = { key: subject.executor, onConflict: 'replace' } as const;
    const id = await subject.begin('obeys', { unique });
    await subject.expect(
      await subject.submit('succeeds', { unique }),
      'succeeded: succeeded',
      'begun',
    );
    await subject.expect(id, 'cancelled: cancelled', 'begun saved');
  },

  async 'it times out'(subject) {
    const id = await subject.runIntoTimeLimit((timeout) => ({ timeout, maxAttempts: 1 }));
    await subject.expect(id, 'failed: timedOut', 'begun saved');
  },

  async 'it misses its deadline'(subject) {
    const id = await subject.runIntoTimeLimit((ms) => ({
      deadline: Math.round(systemClock.wallMs() + ms),
    }));
    await subject.expect(id, 'failed: timedOut', 'begun saved');
  },

  async 'it does not stop: it is killed, or else stuck'(subject) {
    const id = await subject.begin('ignores', { stopTimeout: 10 });
    await subject.client.cancel(id);
    if (subject.executor === 'handler') {
      await subject.until(id, ({ state, stuckAt }) => state === 'running' && Boolean(stuckAt));
      subject.letFinish(id);
    }
    await subject.expect(id, 'cancelled: cancelled', 'begun');
    // Python also prints where the handler was stuck.
    if (subject.executor === 'python')
      subject.logs.set(id, /^begun\nCurrent thread .* in behave\n/s);
  },

  async 'it is cancelled by force'(subject) {
    const id = await subject.begin('cleansUp');
    await subject.client.cancel(id, { force: true });
    await subject.expect(id, 'cancelled: cancelled', 'begun cleaning');
    await subject.untilLogged(id, 'cleaning');
    subject.letFinish(id);
  },

  async 'it is preempted, and runs again for free whether it exits with 0 or is killed'(subject) {
    const options = { preemptible: true, priority: -1 };
    const givesUp = await subject.begin('obeys', options);
    const finishes = await subject.begin('ignores', options);
    // A handler on the main thread cannot be killed.
    const dies =
      subject.executor === 'handler'
        ? []
        : [await subject.begin('ignores', { ...options, stopTimeout: 10 })];

    // The urgent task needs every slot, so it preempts all the others.
    const { slots } = (await subject.client.nodes.get(subject.executor)).capacity;
    const urgent = await subject.submit('succeeds', { resources: { slots } });
    for (const id of [givesUp, ...dies])
      await subject.until(id, ({ state }) => state === 'pending');
    for (const id of [givesUp, ...dies, finishes]) subject.letFinish(id);

    await subject.expect(urgent, 'succeeded: succeeded', 'begun');
    await subject.expect(finishes, 'succeeded: succeeded', 'begun');
    await subject.expect(givesUp, 'succeeded: released succeeded', 'begun saved begun');
    for (const id of dies) await subject.expect(id, 'succeeded: released succeeded', 'begun begun');
  },

  async 'its node is removed'(subject) {
    const id = await subject.begin('obeys', { maxAttempts: 1 });
    await subject.client.nodes.delete(subject.executor);
    await subject.expect(id, 'failed: lost', 'begun saved');
    await subject.untilLogged(id, 'saved');
  },

  async 'it exits its process'(subject) {
    const id = await subject.submit('exitsProcess', { maxAttempts: 1 });
    // On the main thread, the exit ends the worker too.
    if (subject.executor === 'handler')
      await subject.worker.exited.then(subject.killWorker).then(subject.startWorker);
    await subject.expect(id, 'failed: failed', 'begun');
  },

  async 'its worker is killed: it is lost, or adopted'(subject) {
    const id = await subject.begin('ignores');
    await subject.killWorker();
    subject.letFinish(id);
    await subject.startWorker();
    if (subject.executor === 'container') await subject.expect(id, 'succeeded: succeeded', 'begun');
    else await subject.expect(id, 'succeeded: lost succeeded', 'begun begun');
  },

  async 'its worker stops: finished work counts, other work runs again for free'(subject) {
    const finishes = await subject.begin('ignores');
    const givesUp = await subject.begin('obeys');
    const tooSlow = await subject.begin('ignores', { stopTimeout: 10 });
    const once = await subject.begin('obeys', { maxAttempts: 1 });

    const stopped = subject.stopWorker();
    for (const id of [givesUp, tooSlow])
      await subject.until(id, ({ state }) => state === 'pending');
    for (const id of [finishes, givesUp, tooSlow]) subject.letFinish(id);
    await stopped;
    await subject.startWorker();

    await subject.expect(finishes, 'succeeded: succeeded', 'begun');
    await subject.expect(once, 'failed: lost', 'begun saved');
    await subject.expect(givesUp, 'succeeded: released succeeded', 'begun saved begun');
    await subject.expect(tooSlow, 'succeeded: released succeeded', 'begun begun');
  },
};

t.setTimeout(0);

t.test('how attempts end', { timeout: 0 }, async (t) => {
  // No node is lost because a restart takes long.
  const managerArgs = ['--lease', '2m'];
  const cluster = await TestCluster.start(t, { managers: 1, workers: [], managerArgs });
  t.jobs = EXECUTORS.length;

  for (const executor of EXECUTORS) {
    const skip =
      (executor === 'container' && PrivateEngine.missing()) ||
      (executor === 'python' && NEEDS_PYTHON.skip);
    void t.test(executor, { skip, timeout: 0 }, async (t) => {
      const args = executor === 'thread' ? ['--threads', '4'] : [];
      if (executor === 'program') args.push('--allow', 'exec');
      if (executor === 'python')
        args.push(
          '--python',
          PYTHON,
          '--processes',
          '4',
          '--handlers',
          join(packageRoot(), 'test/e2e/tasks/contract-behaviours.py'),
        );
      const engine = executor === 'container' ? await PrivateEngine.start() : null;
      if (engine !== null) {
        t.teardown(() => engine.close());
        args.push('--allow', 'container', '--docker-host', engine.socket);
      }

      const subject = new Subject(t, cluster, executor, args);
      await subject.startWorker();

      for (const [name, run] of Object.entries(ENDINGS)) {
        t.comment(name);
        await run(subject, t);
      }

      for (const [id, log] of subject.logs) t.match(await subject.readLog(id), log, `log of ${id}`);
      t.ok((await subject.stopWorker()).clean);
      if (engine !== null) t.equal(engine.docker('ps', '-aq'), '', 'no container is left');
    });
  }
});
