/**
 * Every way in which an attempt can end, on every executor, with real workers. Each ending has its
 * outcome, and its output is still there after the worker has restarted.
 */
import { chmodSync, existsSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Child } from '../../../src/cli/lib/children.js';
import type { TaskRequest, TaskView } from '../../../src/protocol/schemas/tasks.js';
import { systemClock } from '../../../src/shared/clock.js';
import t, { type Test } from '../../exact-tap.js';
import { packageRoot } from '../../support/package-root.js';
import { IMAGE, PrivateEngine } from '../../support/private-engine.js';
import { NEEDS_PYTHON, PYTHON } from '../../support/python.js';
import { TestCluster, temporary, waitFor } from '../cluster.js';
import { type BehaviourName, NON_RETRYABLE_EXIT_CODE, toArgv } from './contract-behaviours.js';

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
      ...['--handlers', join(import.meta.dirname, 'contract-behaviours.js')],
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
  go = (id: string) => writeFileSync(join(this.#folder, `${id}.go`), '');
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

  /** Doubles a time limit until the code gets to run before it. */
  async outlast(limit: (ms: number) => Options): Promise<string> {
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

  /** `ending` is the task's state and its attempts' outcomes; `log` has a word for each line. */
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

const ENDINGS: Record<string, (s: Subject, t: Test) => Promise<void>> = {
  async 'it fails, and is retried'(s) {
    await s.expect(await s.submit('fails'), 'failed: failed failed', 'begun begun');
  },
  async 'it succeeds'(s) {
    await s.expect(
      await s.submit('logsSecret', { secrets: ['TOKEN'] }),
      'succeeded: succeeded',
      'begun ***',
    );
  },
  async 'it fails for good'(s) {
    await s.expect(await s.submit('failsForGood'), 'failed: failed', 'begun');
  },
  async 'its node cannot start it'(s) {
    const runs: Record<string, TaskRequest['run']> = {
      program: { type: 'exec', argv: ['/absent'] },
      container: { type: 'container', image: IMAGE, mounts: [{ source: '/absent', target: '/a' }] },
    };
    const run = runs[s.executor] ?? { type: 'handler', name: 'rejectsInput' };
    await s.expect(await s.submit('succeeds', { run, maxAttempts: 1 }), 'failed: failed', '');
  },
  async 'a handler postpones it, or returns a secret'(s) {
    if (s.executor === 'program' || s.executor === 'container') return;
    const options = { secrets: ['TOKEN'] };
    await s.expect(
      await s.submit('postponesOnce', { ...options, maxAttempts: 1 }),
      'succeeded: postponed succeeded',
      'begun begun',
    );
    await s.expect(await s.submit('returnsSecret', options), 'failed: failed', 'begun');
  },
  async 'it crashes'(s) {
    await s.expect(await s.submit('crashes', { maxAttempts: 1 }), 'failed: failed', 'begun');
  },
  async 'it is cancelled, and keeps its key while it cleans up'(s, t) {
    const unique = s.executor;
    const id = await s.begin('cleansUp', { unique });
    await s.client.cancel(id);
    await s.untilLogged(id, 'cleaning');
    await t.rejects(s.submit('succeeds', { unique }), { code: 'uniqueConflict' });
    s.go(id);
    await s.expect(id, 'cancelled: cancelled', 'begun cleaning');
  },
  async 'it is replaced'(s) {
    const unique = { key: s.executor, onConflict: 'replace' } as const;
    const id = await s.begin('obeys', { unique });
    await s.expect(await s.submit('succeeds', { unique }), 'succeeded: succeeded', 'begun');
    await s.expect(id, 'cancelled: cancelled', 'begun saved');
  },
  async 'it times out'(s) {
    const id = await s.outlast((timeout) => ({ timeout, maxAttempts: 1 }));
    await s.expect(id, 'failed: timedOut', 'begun saved');
  },
  async 'it misses its deadline'(s) {
    const id = await s.outlast((ms) => ({ deadline: Math.round(systemClock.wallMs() + ms) }));
    await s.expect(id, 'failed: timedOut', 'begun saved');
  },
  async 'it does not stop: it is killed, or else stuck'(s) {
    const id = await s.begin('ignores', { stopTimeout: 10 });
    await s.client.cancel(id);
    if (s.executor === 'handler') {
      await s.until(id, ({ state, stuckAt }) => state === 'running' && Boolean(stuckAt));
      s.go(id);
    }
    await s.expect(id, 'cancelled: cancelled', 'begun');
    if (s.executor === 'python') s.logs.set(id, /^begun\nCurrent thread .* in behave\n/s);
  },
  async 'it is cancelled by force'(s) {
    const id = await s.begin('cleansUp');
    await s.client.cancel(id, { force: true });
    await s.expect(id, 'cancelled: cancelled', 'begun cleaning');
    await s.untilLogged(id, 'cleaning');
    s.go(id);
  },
  async 'P1: it is preempted, and runs again for free whether it exits with 0 or is killed'(s) {
    const options = { preemptible: true, priority: -1 };
    const givesUp = await s.begin('obeys', options);
    const finishes = await s.begin('ignores', options);
    // A handler on the main thread cannot be killed.
    const dies =
      s.executor === 'handler' ? [] : [await s.begin('ignores', { ...options, stopTimeout: 10 })];
    const { slots } = (await s.client.nodes.get(s.executor)).capacity;
    const urgent = await s.submit('succeeds', { resources: { slots } });
    for (const id of [givesUp, ...dies]) await s.until(id, ({ state }) => state === 'pending');
    for (const id of [givesUp, ...dies, finishes]) s.go(id);
    await s.expect(urgent, 'succeeded: succeeded', 'begun');
    await s.expect(finishes, 'succeeded: succeeded', 'begun');
    await s.expect(givesUp, 'succeeded: released succeeded', 'begun saved begun');
    for (const id of dies) await s.expect(id, 'succeeded: released succeeded', 'begun begun');
  },
  async 'its node is removed'(s) {
    const id = await s.begin('obeys', { maxAttempts: 1 });
    await s.client.nodes.delete(s.executor);
    await s.expect(id, 'failed: lost', 'begun saved');
    await s.untilLogged(id, 'saved');
  },
  async 'it exits its process'(s) {
    const id = await s.submit('exitsProcess', { maxAttempts: 1 });
    if (s.executor === 'handler') await s.worker.exited.then(s.killWorker).then(s.startWorker);
    await s.expect(id, 'failed: failed', 'begun');
  },
  async 'its worker is killed: it is lost, or adopted'(s) {
    const id = await s.begin('ignores');
    await s.killWorker();
    s.go(id);
    await s.startWorker();
    if (s.executor === 'container') await s.expect(id, 'succeeded: succeeded', 'begun');
    else await s.expect(id, 'succeeded: lost succeeded', 'begun begun');
  },
  async 'its worker stops: finished work counts, other work runs again for free'(s) {
    const finishes = await s.begin('ignores');
    const givesUp = await s.begin('obeys');
    const tooSlow = await s.begin('ignores', { stopTimeout: 10 });
    const once = await s.begin('obeys', { maxAttempts: 1 });
    const stopped = s.stopWorker();
    for (const id of [givesUp, tooSlow]) await s.until(id, ({ state }) => state === 'pending');
    for (const id of [finishes, givesUp, tooSlow]) s.go(id);
    await stopped;
    await s.startWorker();
    await s.expect(finishes, 'succeeded: succeeded', 'begun');
    await s.expect(once, 'failed: lost', 'begun saved');
    await s.expect(givesUp, 'succeeded: released succeeded', 'begun saved begun');
    await s.expect(tooSlow, 'succeeded: released succeeded', 'begun begun');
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
