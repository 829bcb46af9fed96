/** When the next attempt of a task, or the next try of a step, may start. */
import type { Postponement } from '../../../src/model/tasks/attempts.ts';
import { item, submit } from '../../support/cluster/replicas.ts';
import { RetryStory, succeeded } from '../../support/cluster/retry-story.ts';
import {
  A,
  type Entry,
  type Options,
  program,
  putService,
  retry,
  setQueue,
} from '../../support/cluster/story.ts';
import t from '../../support/exact-tap.ts';

const BACKOFF = { maxAttempts: 5, backoff: { delay: 100, maxDelay: 10_000, jitter: 0 } };

const start = (options: Options = {}) => new RetryStory().start('a', { ...BACKOFF, ...options });

/** How long the pending task `a` must still wait. */
const getWaitMs = (cluster: RetryStory): number =>
  Math.max(0, cluster.task('a').status.backoffUntil - cluster.at);

/** Loses the node on which `a` is running, and brings the node back. Returns the backoff. */
function lose(cluster: RetryStory): number {
  cluster.accepts(cluster.lossOf()).register('n', { incarnation: `${cluster.index}` });
  return getWaitMs(cluster);
}

t.test('only repeated losses back off, and they end at maxLostAttempts', async (t) => {
  const cluster = start({ maxLostAttempts: 2 });
  t.equal(lose(cluster), 0);
  t.equal(lose(cluster.run('a')), 200);

  lose(cluster.pass(200).run('a'));
  t.equal(cluster.stateOf('a'), 'failed');
});

t.test('a loss is no repeat after a new step, and losses count from a manual retry', async (t) => {
  const progressing = start();
  lose(progressing);
  t.equal(lose(progressing.run('a').append('a', succeeded('pay'))), 0);

  const losingTwice = start();
  losingTwice.end('a', 'failed').accepts(retry('a'));
  lose(losingTwice.run('a'));
  t.equal(lose(losingTwice.run('a')), 200, 'both losses came in the moment of the retry');
});

t.test('the first loss after a manual retry is no repeat of an earlier loss', async (t) => {
  const cluster = start({ maxLostAttempts: 1 });
  lose(cluster);
  lose(cluster.run('a'));
  t.equal(cluster.stateOf('a'), 'failed');

  t.equal(lose(cluster.pass(1).accepts(retry('a')).run('a')), 0);
  t.equal(cluster.stateOf('a'), 'pending');
});

t.test('a loss does not lengthen the backoff after a failure', async (t) => {
  const cluster = start();
  lose(cluster);
  cluster.run('a').report('a', 'failed');
  t.equal(getWaitMs(cluster), 100);
});

t.test('in a full state, a task keeps only its last attempt, with a short reason', async (t) => {
  const error = 'x'.repeat(500);
  const cluster = start();
  cluster.report('a', 'failed', { error });
  cluster.pass(100).run('a').report('a', 'failed', { error });
  t.match(cluster.task('a').status.attempts, [{ reason: error }, { reason: error }]);

  cluster.pass(200).run('a').fill(0.5).report('a', 'failed', { error });
  t.match(cluster.task('a').status.attempts, [{ attempt: 3, reason: error.slice(0, 100) }]);
});

t.test('progress outlasts an attempt only if the task continues from its steps', async (t) => {
  for (const hasSteps of [true, false]) {
    const cluster = start();
    if (hasSteps) cluster.append('a', succeeded('pay'));
    const progress = { fraction: 0.5, message: null };
    const running = item('a', cluster.task('a').status.epoch, 'running');
    cluster.accepts(cluster.reportOf({ ...running, progress } as typeof running));

    cluster.report('a', 'failed');
    t.equal(cluster.task('a').status.progress?.fraction, hasSteps ? 0.5 : undefined);
  }
});

t.test('a postponement holds the task, its group or its queue', async (t) => {
  /** Returns the tasks that still run. `a` and `mate` are in `group`, and `other` is not. */
  function postpone(group: string, scope: Partial<Postponement>): string {
    const cluster = new RetryStory().accepts(
      setQueue('work', { perGroup: { concurrency: 9, rateLimit: null } }),
    );
    cluster
      .start('a', { group })
      .accepts(submit('mate', { group }), submit('other', { group: 'x' }));
    const released = item('a', cluster.task('a').status.epoch, 'released');
    const hints = { postpone: { delay: 50, queue: false, ...scope } };
    const ran = cluster.accepts(cluster.reportOf({ ...released, ...hints })).drain();

    t.equal(cluster.pass(49).drain(), '');
    t.match(cluster.pass(1).drain(), /^a\b/);
    return ran;
  }

  t.equal(postpone('g', {}), 'mate other');
  t.equal(postpone('g', { group: true }), 'other');
  t.equal(postpone('g', { queue: true }), '');
  t.equal(postpone('', { group: true }), 'mate other', 'tasks without a group are no group');
});

const backoff = (fields: Partial<Entry> = {}): Entry => ({
  kind: 'backoff',
  name: 'pay',
  error: '503',
  tries: 1,
  delay: 100,
  totalDelay: 100,
  ...fields,
});

const listWaits = (cluster: RetryStory) => cluster.state.histories.listWaits(A);
const getLength = (cluster: RetryStory) => cluster.task('a').status.history?.length;

t.test("a manual retry ends a step's backoff, but no sleep and no delay", async (t) => {
  const cluster = start().append('a', backoff(), { kind: 'sleep', name: 'nap', delay: 100 });
  cluster.accepts(submit('later', { delay: 100 }), retry('later'), retry('a'));

  t.match(listWaits(cluster), [{ kind: 'sleep' }]);
  t.equal(cluster.drain(), '');
});

/** A running task `a` that has used up the one start that its queue or group has in `perMs`. */
function startLimited(perMs: number, holder: 'queue' | 'group' = 'queue') {
  const rateLimit = { max: 1, per: perMs, burst: 1 };
  const perGroup = { concurrency: null, rateLimit };
  const settings = holder === 'queue' ? { rateLimit } : { perGroup };
  return new RetryStory().accepts(setQueue('work', settings)).start('a', { group: 'g' });
}

for (const [holder, line] of [
  ['queue', /^work$/],
  ['group', /^work\/./],
] as const)
  t.test(`the next try of a step waits for the rate limit of its ${holder}`, async (t) => {
    const cluster = startLimited(500, holder).append('a', backoff());
    t.match(listWaits(cluster.pass(499)), [{ line: { id: line, isHeld: false } }]);
    t.same(listWaits(cluster.pass(1)), []);

    cluster.accepts(submit('b', { group: 'g' }));
    t.equal(cluster.pass(499).drain(), '');
    t.equal(cluster.pass(1).drain(), 'b');
  });

t.test('a backoff is not paced if its worker does not ask, or its task has left', async (t) => {
  const { totalDelay: _, ...unpaced } = backoff();
  t.same(listWaits(startLimited(500).append('a', unpaced).pass(100)), []);

  const suspended = startLimited(500);
  suspended.suspend('a', [backoff()]);
  t.same(listWaits(suspended.pass(100)), []);
});

t.test('an attempt is told once if a limit holds its step for over a minute', async (t) => {
  t.equal(getLength(startLimited(60_000).append('a', backoff()).pass(100)), 1);
  t.equal(getLength(startLimited(60_001).append('a', backoff())), 2);

  // The hold begins during the backoff, because another step is told to leave the queue alone.
  const cluster = start().append('a', backoff());
  cluster.append('a', backoff({ name: 'ship', delay: 61_000, postpone: 'queue' }));
  const before = getLength(cluster) as number;
  t.equal(getLength(cluster.pass(100)), before + 1);

  t.equal(getLength(cluster.pass(1000).pass(1000)), before + 1);
  t.match(listWaits(cluster)[0]?.line, { id: 'work held', isHeld: true });
});

t.test('jitter shortens a backoff by at most its share', async (t) => {
  const cluster = start({ backoff: { delay: 10_000, maxDelay: 10_000, jitter: 0.5 } });
  cluster.report('a', 'failed');
  const waitMs = getWaitMs(cluster);
  t.ok(waitMs > 5000 && waitMs < 10_000, `${waitMs} ms`);
});

t.test('a migration is repeated after a loss, although it has only one attempt', async (t) => {
  const beforeRollout = program({ maxAttempts: 1 });
  const cluster = new RetryStory().accepts(putService('db', {}, { beforeRollout }));
  cluster.accepts(cluster.reconcileOf('db', { hasHoldAction: true }));
  const migration = cluster.state.services.byId.get('db')?.beforeRolloutTaskId as string;

  cluster.run(migration).accepts(cluster.lossOf());
  t.equal(cluster.stateOf(migration), 'pending');
});
