/**
 * What the retry of a limited caller may set in motion (docs/operations/tls.md#retries), on the
 * state alone. The team has the queue `work`. retry-rights.test.ts has real tokens and workers.
 */
import type { CommandOf } from '../../../../src/model/command.ts';
import { MAX_WRITE_ENTRIES } from '../../../../src/model/steps/history.ts';
import type { FullSpec, WorkflowSpec } from '../../../../src/model/task.ts';
import {
  after,
  begun,
  failed,
  RetryStory,
  startChildren,
  withContents,
} from '../../../support/cluster/retry-story.ts';
import {
  add,
  array,
  cancel,
  deleteTask,
  type Entry,
  job,
  type Options,
  PROGRAM,
  retry,
  times,
  workflow,
} from '../../../support/cluster/story.ts';
import t from '../../../support/exact-tap.ts';

const SCOPE = ['work'];
const FOREIGN = { queue: 'other' };
const ALLOWED = { allowFailure: true };
const USES_FOREIGN = { uses: [{ queue: 'other', run: PROGRAM }] };
const FAIL_FAST = { ...USES_FOREIGN, failFast: true } as const;
const REPEATS = 'repeat another task of workflow w';
const REVIVES = 'revive a cancelled task of workflow w';
const RUNS_CHILDREN = 'run its children in other queues again';

/** Applies the team's retry, and returns the effect that is forbidden, or else the outcome's code. */
function tryRetry(cluster: RetryStory, id: string, choices: Partial<CommandOf<'retry'>> = {}) {
  const [outcome] = cluster.apply({ ...retry(id), scope: SCOPE, ...choices });
  return outcome?.code === 'retryDenied' ? outcome.effect : outcome?.code;
}

/** An admin's workflow `w`, in which the team's member `w:own` has just failed. */
function afterOwnFailed(own: Options, others: FullSpec[]): RetryStory {
  const spec = workflow('w', job(':own', own), ...others);
  const cluster = new RetryStory().accepts(add(withContents(spec, USES_FOREIGN)));
  return cluster.run('w:own').end('w:own', 'failed');
}

const FOLLOWER = job(':next', FOREIGN, ':own');
const CLEANUP = after(job(':next', FOREIGN), ':own', 'finished');

t.test('a follower may continue, but not run again or return from a cancel', async (t) => {
  t.equal(tryRetry(afterOwnFailed({}, [FOLLOWER]), 'w:own'), 'ok');
  t.equal(tryRetry(afterOwnFailed({}, [CLEANUP]), 'w:own'), 'ok');
  t.equal(tryRetry(afterOwnFailed({}, [CLEANUP]).run('w:next'), 'w:own'), REPEATS);

  const withCancel = afterOwnFailed({}, [CLEANUP, job(':busy')]).accepts(cancel('w:next'));
  t.equal(tryRetry(withCancel, 'w:own'), REVIVES);
});

t.test('a follower of a follower counts too', async (t) => {
  const cluster = afterOwnFailed({}, [FOLLOWER, after(job(':last', FOREIGN), ':next', 'finished')]);
  t.equal(cluster.drain(), 'w:last');
  t.equal(tryRetry(cluster, 'w:own'), REPEATS);
});

t.test('an array has run once its first element has begun', async (t) => {
  const cleanups = after(array(':next', 2, FOREIGN), ':own', 'finished');
  t.equal(tryRetry(afterOwnFailed({}, [cleanups]), 'w:own'), 'ok');

  const cluster = afterOwnFailed({}, [cleanups]).run('w:next:0');
  t.equal(tryRetry(cluster, 'w:own'), REPEATS);
  t.equal(tryRetry(cluster.end('w:next:0', 'succeeded'), 'w:own'), REPEATS);
});

t.test('after an allowed failure, only a failed follower or `dependents` repeats', async (t) => {
  const afterFollowerRan = () => afterOwnFailed(ALLOWED, [FOLLOWER]).run('w:next');

  t.equal(tryRetry(afterFollowerRan(), 'w:own'), 'ok');
  t.equal(tryRetry(afterFollowerRan().end('w:next', 'succeeded'), 'w:own'), 'ok');
  t.equal(tryRetry(afterFollowerRan().end('w:next', 'failed'), 'w:own'), REPEATS);
  t.equal(tryRetry(afterFollowerRan(), 'w:own', { dependents: true }), REPEATS);
});

t.test('a cleanup repeats if a follower that never ran is reopened before it', async (t) => {
  const blocked = job(':next', FOREIGN, ':own', ':gate');
  const last = after(job(':last', FOREIGN), ':next', 'finished');
  const cluster = afterOwnFailed(ALLOWED, [job(':gate'), blocked, last]);

  t.equal(cluster.drain('w:gate'), 'w:gate w:last');
  t.equal(tryRetry(cluster, 'w:own'), REPEATS);
});

t.test('with failFast, `dependents` also reaches the members beside the task', async (t) => {
  const DEPENDENTS = { dependents: true } as const;

  /** The other team's member ends in this way, and then the team's member fails. */
  function afterOther(ending: 'failed' | 'succeeded', contents: Partial<WorkflowSpec> = FAIL_FAST) {
    const spec = workflow('w', job(':own'), job(':beside', { ...FOREIGN, ...ALLOWED }));
    const cluster = new RetryStory().accepts(add(withContents(spec, contents))).run('w:own');
    return cluster.run('w:beside').end('w:beside', ending).end('w:own', 'failed');
  }

  t.equal(tryRetry(afterOther('failed'), 'w:own', DEPENDENTS), REPEATS);
  t.equal(tryRetry(afterOther('failed'), 'w:own'), 'ok');
  t.equal(tryRetry(afterOther('failed', USES_FOREIGN), 'w:own', DEPENDENTS), 'ok');
  t.equal(tryRetry(afterOther('succeeded'), 'w:own', DEPENDENTS), 'ok');

  const spec = withContents(workflow('w', job(':own'), job(':beside', FOREIGN)), FAIL_FAST);
  const start = () => new RetryStory().accepts(add(spec)).run('w:own');
  const stopped = start().run('w:beside').end('w:own', 'failed').end('w:beside', 'cancelled');
  t.equal(tryRetry(stopped, 'w:own', DEPENDENTS), REPEATS);
  t.equal(tryRetry(start().end('w:own', 'failed'), 'w:own', DEPENDENTS), 'ok', 'it never ran');
});

t.test('the role submit does not repeat a program in its own queue', async (t) => {
  const spec = workflow(
    'w',
    job(':own'),
    after(job(':next', { run: PROGRAM }), ':own', 'finished'),
  );
  const cluster = new RetryStory();
  cluster.accepts(add(withContents(spec, { uses: [{ queue: 'work', run: PROGRAM }] })));
  cluster.drain('w:own');

  t.equal(tryRetry(cluster, 'w:own', { handlersOnly: true } as object), REPEATS);
  t.equal(tryRetry(cluster, 'w:own'), 'ok');
});

t.test('the members of two workflows are judged apart within one batch', async (t) => {
  const cluster = afterOwnFailed({}, [CLEANUP]);
  cluster.accepts(add(withContents(workflow('v', job(':own'), FOLLOWER), USES_FOREIGN)));
  cluster.drain('v:own');

  const retries = ['v:own', 'w:own'].map((id) => ({ ...retry(id), scope: SCOPE }));
  t.match(cluster.apply(...retries), [{ code: 'ok' }, { code: 'retryDenied' }]);
});

/** The entry with which `owner` starts one child in another team's queue. */
function startForeignChild(owner: string): Entry {
  const entry = startChildren(owner, 'k', job(':0', FOREIGN));
  const { links } = entry.children as Required<NonNullable<Entry['children']>>;
  const withUses = { ...links, workflow: { ...links?.workflow, ...USES_FOREIGN } };
  return { ...entry, children: { ...entry.children, links: withUses } } as Entry;
}

/** An admin's task `a` in the team's queue, whose child in another queue has ended in this way. */
function afterChild(ending: 'failed' | 'succeeded'): RetryStory {
  const cluster = new RetryStory().start('a').append('a', startForeignChild('a'));
  return cluster.run('k:0').end('k:0', ending);
}

t.test(
  "a plain retry must not reach another team's failed child, nor a fresh one any",
  async (t) => {
    const FRESH = { fresh: true };
    const stories = {
      failed: () => afterChild('failed').end('a', 'failed'),
      caught: () =>
        afterChild('failed').append('a', begun('mail'), failed('mail')).end('a', 'failed'),
      succeeded: () => afterChild('succeeded').end('a', 'failed'),
      unawaited: () =>
        new RetryStory().start('a').append('a', startForeignChild('a')).end('a', 'failed'),
      none: () => new RetryStory().start('a').append('a', failed('pay')).end('a', 'failed'),
    };
    const listDenied = (choices = {}) =>
      Object.entries(stories)
        .filter(([, create]) => tryRetry(create(), 'a', choices) === RUNS_CHILDREN)
        .map(([name]) => name);

    t.same(listDenied(), ['failed', 'unawaited']);
    t.same(listDenied(FRESH), ['failed', 'caught', 'succeeded', 'unawaited']);
    t.equal(
      tryRetry(afterChild('failed'), 'a'),
      'ok',
      'the retry of a running task reopens nothing',
    );
  },
);

t.test(
  "the team's workflow is searched for children, except below what has succeeded",
  async (t) => {
    for (const [ending, expected] of [
      ['failed', RUNS_CHILDREN],
      ['succeeded', 'ok'],
    ] as const) {
      const cluster = new RetryStory().accepts(add(workflow('w', job(':parent'), job(':other'))));
      cluster.run('w:parent').append('w:parent', startForeignChild('w:parent'));
      cluster.run('k:0').end('k:0', 'failed').end('w:parent', ending).drain('w:other');
      t.equal(tryRetry(cluster, 'w'), expected);
    }
  },
);

t.test('a repeated request for an unfinished member repeats nothing', async (t) => {
  const cluster = afterOwnFailed({}, [CLEANUP]).run('w:next').accepts(retry('w:own'));
  t.equal(tryRetry(cluster, 'w:own'), 'ok');
});

t.test('a deleted member or workflow is no reason to deny a retry', async (t) => {
  const spec = workflow('w', job(':own'), FOLLOWER, job(':beside', FOREIGN));
  const failAll = (): RetryStory => {
    const cluster = new RetryStory().accepts(add(withContents(spec, FAIL_FAST)));
    return cluster.run('w:own').end('w:own', 'failed');
  };

  for (const choices of [{}, { dependents: true }] as const)
    t.equal(tryRetry(failAll().accepts(deleteTask('w:next')), 'w:own', choices), 'ok');
  t.equal(tryRetry(failAll().accepts(deleteTask('w')), 'w:own'), 'retryRejected');
});

t.test('a search for children reads at most 2,000 tasks and steps', async (t) => {
  function tryFreshRetry(entries: Entry[]) {
    const cluster = new RetryStory().start('a');
    for (let index = 0; index < entries.length; index += MAX_WRITE_ENTRIES)
      cluster.append('a', ...entries.slice(index, index + MAX_WRITE_ENTRIES));
    return tryRetry(cluster.end('a', 'failed'), 'a', { fresh: true });
  }
  const steps = (count: number) => times(count, (index) => begun(`${index}`));

  t.equal(tryFreshRetry([failed('pay'), ...steps(1999)]), 'ok');
  t.match(tryFreshRetry([failed('pay'), ...steps(2000)]), /reach over 2000 tasks and steps/);
  t.equal(tryFreshRetry(steps(2001)), 'ok', 'without an error or a wait, there are no children');
});
