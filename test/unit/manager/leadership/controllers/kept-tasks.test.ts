/** The results that a failure keeps for its retry, after retention has removed their tasks. */

import { countKept } from '../../../../../src/cluster/queries/tasks/retention.ts';
import { findTask } from '../../../../../src/cluster/queries/views.ts';
import { findRemains } from '../../../../../src/cluster/state/tasks/finished.ts';
import { computeKeptAlerts } from '../../../../../src/manager/alerts/capacity.ts';
import { taskRetentionController } from '../../../../../src/manager/leadership/controllers/retention.ts';
import { DEFAULT_LIMITS } from '../../../../../src/manager/shared/config.ts';
import { countTasks } from '../../../../../src/manager/summaries/queues.ts';
import { EVERYTHING, toScope } from '../../../../../src/model/access/scope.ts';
import { taskId } from '../../../../../src/model/ids.ts';
import { RetryStory, startChildren } from '../../../../support/cluster/retry-story.ts';
import { add, array, cancel, deleteTask, job, retry } from '../../../../support/cluster/story.ts';
import t from '../../../../support/exact-tap.ts';

const WINDOW_MS = DEFAULT_LIMITS.retryWindowMs;
const HOUR_MS = 3_600_000;
const MONTH_MS = 720 * HOUR_MS;

/** A story with a leader that applies retention. */
class Retained extends RetryStory {
  reads = 0;
  purges = 0;
  readonly #host;
  readonly #controller;

  constructor(maxFinishedTasks = DEFAULT_LIMITS.maxFinishedTasks) {
    super();
    const lookup = (key: string) => {
      this.reads++;
      return this.follower.finished(key);
    };
    const config = { limits: { ...DEFAULT_LIMITS, maxFinishedTasks } };
    this.#host = { flags: () => [], lookup, config };
    this.#controller = taskRetentionController({ host: this.#host } as never);
  }

  /** Lets this much time pass, and then makes two passes. */
  sweep(ms: number): this {
    for (const waitMs of [ms, 5000]) {
      const now = { cluster: this.wait(waitMs).at, monotonic: this.at };
      const { state } = this.follower;
      state.finished.cache.packs.clear();
      for (const { commands } of this.#controller.reconcile(state, now)) {
        this.purges++;
        this.apply(...commands);
      }
    }
    return this;
  }

  /** Runs an array whose first element fails. */
  failArray(id: string, size: number): this {
    this.accepts(add(array(id, size))).drain(`${id}:0`);
    return this;
  }

  get kept(): number {
    return countKept(this.restarted.state);
  }

  get alerts(): string[] {
    const leadership = { host: { ...this.#host, state: this.state } };
    return computeKeptAlerts(leadership as never).map(({ code }) => code);
  }

  has(id: string): boolean {
    return findTask(this.state, taskId(id), this.leader.finished) !== null;
  }
}

t.test('kept results are counted, are not written again, and serve a late retry', async (t) => {
  const cluster = new Retained().failArray('a', 4).sweep(MONTH_MS);
  t.match(countTasks(cluster.state, EVERYTHING), { succeeded: 0, failed: 1, kept: 3 });
  t.equal(countTasks(cluster.state, toScope(['other'])).kept, undefined);

  const { purges } = cluster;
  for (let hour = 0; hour < 3; hour++) cluster.sweep(HOUR_MS);
  t.equal(cluster.purges, purges);

  cluster.accepts(retry('a'), add(job('sum', {}, 'a'))).sweep(HOUR_MS);
  cluster.run('a:0').end('a:0', 'succeeded').sweep(HOUR_MS).sweep(HOUR_MS);
  const reader = { state: cluster.state, lookup: cluster.leader.finished };
  t.equal(findRemains(reader, taskId('a:3'))?.status.state, 'succeeded');

  cluster.run('sum').end('sum', 'succeeded').sweep(0);
  t.equal(cluster.kept, 3, 'a user has some time to retry a dependent');
  t.equal(cluster.sweep(WINDOW_MS).kept, 0);
});

t.test('a pack of kept results is read only when something has changed', async (t) => {
  const cluster = new Retained().failArray('a', 4).sweep(MONTH_MS);
  // The newest pack is always in memory, so a later task must close the pack of the array.
  cluster.start('later', { run: { type: 'exec', argv: ['x'.repeat(40_000)] } });
  cluster.end('later', 'failed').start('last').end('last', 'failed').sweep(0);

  cluster.reads = 0;
  t.equal(cluster.sweep(HOUR_MS).reads, 0);
  t.equal(cluster.accepts(deleteTask('a')).sweep(0).sweep(WINDOW_MS).kept, 0);
});

t.test('children are kept for a failed parent, until it forgets them', async (t) => {
  const cluster = new Retained().start('a');
  cluster.append('a', startChildren('a', 'w', job(':0'), job(':1'))).drain();
  t.equal(cluster.sweep(MONTH_MS).sweep(HOUR_MS).kept, 3, 'while the parent runs');
  t.equal(cluster.end('a', 'failed').sweep(MONTH_MS).sweep(HOUR_MS).kept, 3);

  cluster.accepts({ ...retry('a'), fresh: true });
  t.equal(cluster.sweep(0).sweep(WINDOW_MS).kept, 0);
});

t.test('a dependency is kept for as long as its dependent waits', async (t) => {
  const cluster = new Retained().start('a').end('a', 'succeeded');
  cluster.accepts(add(job('b', {}, 'a')));
  t.equal(cluster.sweep(MONTH_MS).sweep(HOUR_MS).kept, 1);
  t.equal(cluster.accepts(cancel('b')).sweep(0).sweep(WINDOW_MS).kept, 0);
});

t.test('kept results displace successes, but not the tenth of failures', async (t) => {
  const cluster = new Retained(20).failArray('a', 10).sweep(MONTH_MS);
  t.same([cluster.kept, cluster.alerts], [9, []]);

  const ids = Array.from({ length: 12 }, (_, index) => `good${index}`);
  cluster.accepts(...ids.map((id) => add(job(id)))).drain();
  cluster.sweep(WINDOW_MS).sweep(2 * HOUR_MS);
  t.match(cluster.state.counts, { succeeded: 9, failed: 1 });
  t.ok(cluster.has('a'));
});

t.test('after an hour of alert, the oldest failure goes with its results', async (t) => {
  const cluster = new Retained(40).failArray('old', 19).failArray('new', 20).sweep(MONTH_MS);
  t.same([cluster.kept, cluster.alerts], [37, ['manyResultsKept']]);
  t.ok(cluster.sweep(HOUR_MS / 2).has('old'));

  cluster
    .sweep(HOUR_MS)
    .sweep(WINDOW_MS)
    .sweep(2 * HOUR_MS);
  t.same([cluster.has('old'), cluster.has('new'), cluster.kept], [false, true, 19]);
  t.same(cluster.alerts, []);
});
