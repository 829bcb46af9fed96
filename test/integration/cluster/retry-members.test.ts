/**
 * What the retry of a workflow, or of one member, runs again (docs/guides/workflows.md).
 * `drain` runs all that can run, lets the named tasks fail, and returns the ids in their order.
 */
import type { CommandOf } from '../../../src/model/command.ts';
import { taskId } from '../../../src/model/ids.ts';
import type { FullSpec } from '../../../src/model/task.ts';
import { getTally, RETRY_GRACE_MS } from '../../../src/model/workflow.ts';
import { submit } from '../../support/cluster/replicas.ts';
import { after, RetryStory, succeeded, withContents } from '../../support/cluster/retry-story.ts';
import {
  add,
  array,
  cancel,
  job,
  type Options,
  putSchedule,
  retry,
  S,
  SKIPS_OVERLAP,
  setQueue,
  trigger,
  withLinks,
  workflow,
} from '../../support/cluster/story.ts';
import t from '../../support/exact-tap.ts';

const ALLOWED = { allowFailure: true };
/** A new story begins at 1,000,000. */
const SHORT_DEADLINE = { deadline: 1_000_010 };
const withDependents = (id: string) => ({ ...retry(id), dependents: true }) as const;

const start = (...members: FullSpec[]) => new RetryStory().accepts(add(workflow('w', ...members)));
const cleanup = (spec: FullSpec, of = ':build') => after(spec, of, 'finished');
const pipeline = (build: Options = {}) => [
  job(':build', build),
  job(':lint'),
  job(':test', {}, ':build'),
  cleanup(job(':clean'), ':test'),
];

interface Case {
  readonly members: FullSpec[];
  readonly failing: string[];
  /** Each retry is applied to a cluster of its own, and runs the members beside it. */
  readonly retries: [retries: CommandOf<'retry'>[], runs: string][];
}

const CASES: Record<string, Case> = {
  'a retried member takes its followers along, but not its failed siblings': {
    members: pipeline(),
    failing: ['w:build', 'w:lint'],
    retries: [
      [[retry('w:build')], 'build test clean'],
      [[withDependents('w:build')], 'build test clean'],
      [[retry('w:lint')], 'lint'],
      [[retry('w')], 'build lint test clean'],
      [[retry('w:build'), retry('w')], 'build lint test clean'],
      [[retry('w'), retry('w:test')], 'build lint test clean'],
    ],
  },
  'a retried workflow keeps what has succeeded before the failure': {
    members: pipeline(),
    failing: ['w:test'],
    retries: [[[retry('w')], 'test clean']],
  },
  'what has succeeded after an allowed failure runs again only with dependents': {
    members: pipeline(ALLOWED),
    failing: ['w:build'],
    retries: [
      [[retry('w:build')], 'build'],
      [[retry('w')], 'build'],
      [[withDependents('w:build')], 'build test clean'],
      [[withDependents('w')], 'build test clean'],
      [[withDependents('w'), retry('w')], 'build test clean'],
      [[retry('w'), withDependents('w')], 'build test clean'],
    ],
  },
  'what has failed after an allowed failure runs again with it': {
    members: pipeline(ALLOWED),
    failing: ['w:build', 'w:test'],
    retries: [[[retry('w:build')], 'build test clean']],
  },
  'the followers of an outdated member run again, even if its failure was allowed': {
    members: [job(':build'), cleanup(job(':clean', ALLOWED)), job(':report', {}, ':clean')],
    failing: ['w:build', 'w:clean'],
    retries: [[[retry('w:build')], 'build clean report']],
  },
  'an array repeats its failed elements, and an outdated array all of them': {
    members: [array(':build', 2), cleanup(array(':clean', 2))],
    failing: ['w:build:1'],
    retries: [
      [[retry('w')], 'build:1 clean:0 clean:1'],
      [[retry('w:build:1')], 'build:1 clean:0 clean:1'],
    ],
  },
};

for (const [title, { members, failing, retries }] of Object.entries(CASES))
  t.test(title, async (t) => {
    for (const [commands, runs] of retries) {
      const cluster = start(...members);
      cluster.drain(...failing);

      const ran = cluster.accepts(...commands).drain();
      t.equal(ran.replaceAll('w:', ''), runs, JSON.stringify(commands));
      t.equal(getTally(cluster.task('w')).notRetried, 0);
    }
  });

t.test('a member that failFast has cancelled runs again only with dependents', async (t) => {
  for (const [command, runs] of [
    [retry('w:build'), 'w:build'],
    [withDependents('w:build'), 'w:build w:lint'],
  ] as const) {
    const spec = withContents(workflow('w', job(':lint'), job(':build')), { failFast: true });
    const cluster = new RetryStory().accepts(add(spec)).run('w:build').end('w:build', 'failed');
    t.equal(cluster.accepts(command).drain(), runs);
  }
});

t.test('a skipped member is reopened only if one of its dependencies is', async (t) => {
  const onFailure = (spec: FullSpec) => after(spec, ':ok', 'failed');
  const cluster = start(
    job(':ok'),
    job(':build', ALLOWED),
    onFailure(job(':alert')),
    onFailure(job(':report', {}, ':build')),
  );
  cluster.drain('w:build');

  cluster.accepts(retry('w'));
  t.equal(cluster.task('w:alert').status.retriedAt, 0);
  t.equal(cluster.task('w:report').status.retriedAt, cluster.at);
});

t.test('a skipped workflow runs all of its members', async (t) => {
  const spec = after(workflow('w', job(':a'), array(':b', 1)), 'check', 'failed');
  const cluster = new RetryStory().accepts(submit('check'), add(spec), cancel('check'));
  t.equal(cluster.drain(), '');

  cluster.accepts(retry('check'), retry('w'));
  t.equal(cluster.drain('check'), 'check w:a w:b:0');
});

t.test(
  'a running follower ends before the retried member starts, and then runs again',
  async (t) => {
    const cluster = start(job(':build'), cleanup(job(':clean')));
    cluster.run('w:build').end('w:build', 'failed').run('w:clean').accepts(retry('w:build'));

    t.equal(cluster.drain(), '');
    t.equal(cluster.end('w:clean', 'succeeded').drain(), 'w:build w:clean');
  },
);

t.test('a running member that is not outdated holds up no retry', async (t) => {
  const cluster = start(job(':slow'), job(':build')).run('w:slow').run('w:build');
  cluster.end('w:build', 'failed').accepts(retry('w'));
  t.equal(cluster.drain(), 'w:build');
});

t.test('an unfinished array passes a retry on only if the retry concerns it', async (t) => {
  const cluster = start(job(':build'), array(':test', 2)).run('w:build').run('w:test:0');
  cluster.run('w:test:1').end('w:build', 'failed').end('w:test:0', 'failed');

  t.equal(cluster.accepts(retry('w:build')).drain(), 'w:build');
  t.equal(cluster.accepts(retry('w')).drain(), 'w:test:0');
});

t.test('the retry of a workflow waits for an array that is being cancelled', async (t) => {
  const cluster = start(array(':test', 1), job(':later', { delay: 1e6 })).run('w:test:0');
  cluster.accepts(cancel('w:test')).accepts(retry('w'));

  t.equal(cluster.end('w:test:0', 'cancelled').drain(), 'w:test:0');
});

t.test('an array that is being cancelled holds up only the retries that concern it', async (t) => {
  const cluster = start(job(':build'), array(':other', 1), job(':test', {}, ':build'));
  cluster.run('w:other:0').accepts(cancel('w:other')).run('w:build').end('w:build', 'failed');
  t.equal(cluster.accepts(retry('w:build')).drain(), 'w:build w:test');
});

t.test('an outdated follower forgets its steps', async (t) => {
  const cluster = start(job(':build'), cleanup(job(':clean')));
  cluster.run('w:build').end('w:build', 'failed').run('w:clean');
  cluster.append('w:clean', succeeded('list the files')).end('w:clean', 'succeeded');

  cluster.accepts(retry('w:build'));
  t.match(cluster.task('w:clean').status, { history: null, generation: 1 });
});

t.test(
  'an outdated follower forgets its steps even while it waits for its own retry',
  async (t) => {
    const cluster = start(job(':build'), cleanup(job(':clean')));
    cluster.run('w:build').end('w:build', 'failed').run('w:clean');
    cluster.append('w:clean', succeeded('list the files')).end('w:clean', 'failed');

    cluster.accepts(retry('w:clean')).accepts(retry('w:build'));
    t.match(cluster.task('w:clean').status, { history: null, generation: 1 });
    t.equal(cluster.drain(), 'w:build w:clean');
  },
);

t.test('a member that cannot run again is counted, and its followers fail at once', async (t) => {
  const cluster = start(job(':build', SHORT_DEADLINE), job(':test', {}, ':build'), job(':lint'));
  cluster.drain('w:build', 'w:lint');

  t.equal(cluster.pass(10).accepts(retry('w')).drain(), 'w:lint');
  t.match(cluster.task('w').status, { state: 'failed', result: { value: { notRetried: 1 } } });
});

t.test('members wait a minute for the retry of a dependency outside the workflow', async (t) => {
  for (const ending of ['failed', 'cancelled'] as const) {
    const cluster = new RetryStory().start('fetch');
    cluster.accepts(add(workflow('w', job(':build', {}, 'fetch'))));
    if (ending === 'cancelled') cluster.accepts(cancel('fetch'));
    cluster.end('fetch', ending).accepts(retry('w'));

    t.equal(cluster.pass(RETRY_GRACE_MS - 1).stateOf('w:build'), 'pending');
    t.equal(cluster.accepts(retry('fetch')).drain(), 'fetch w:build');
  }
});

t.test('a follower waits for a retried member behind members that stay finished', async (t) => {
  const cluster = start(
    job(':build', ALLOWED),
    job(':test', {}, ':build'),
    job(':sign', {}, ':test'),
    job(':publish', { queue: 'paused' }, ':sign'),
  );
  cluster.accepts({ type: 'pause', queue: 'paused' }).drain('w:build');

  cluster.accepts(retry('w:build'), { type: 'resume', queue: 'paused' });
  t.equal(cluster.drain(), 'w:build w:publish');
  t.ok(cluster.task('w:publish').status.epoch > cluster.task('w:build').status.epoch);
});

t.test('such a follower does not wait if it is ahead of that member in their group', async (t) => {
  const GROUPED = { queue: 'ordered', group: 'g' };
  const members = [
    job(':build', { ...ALLOWED, ...GROUPED }),
    job(':test', {}, ':build'),
    job(':publish', GROUPED, ':test'),
  ];
  const cluster = new RetryStory();
  cluster.accepts(setQueue('ordered', { ordered: true }), add(workflow('w', ...members)));
  cluster.run('w:build').end('w:build', 'failed').run('w:test').end('w:test', 'succeeded');

  t.equal(cluster.accepts(retry('w:build')).drain(), 'w:publish w:build');
});

t.test('only a member with `ignore` is retried while another task holds its key', async (t) => {
  for (const onConflict of ['ignore', 'reject'] as const) {
    const keyed = { unique: { key: 'k', onConflict } };
    const cluster = start(job(':build', keyed)).accepts(
      submit('plain', { unique: { key: 'p', onConflict } }),
    );
    cluster.drain('w:build', 'plain');
    cluster.accepts(submit('holder', keyed), submit('other', { unique: { key: 'p' } }));

    cluster.refuses(retry('plain'), { code: 'uniqueConflict' });
    if (onConflict === 'reject') cluster.refuses(retry('w:build'), { code: 'uniqueConflict' });
    else t.equal(cluster.accepts(retry('w:build')).drain(), 'holder other');
  }
});

t.test(
  'a retried member takes its key only when it is ready, and a plain task at once',
  async (t) => {
    const unique = { key: 'k' };
    const cluster = start(job(':build'), job(':test', { unique }, ':build'));
    cluster.drain('w:build');
    cluster.accepts(retry('w')).accepts(submit('holder', { unique }), cancel('holder'));

    const plain = withLinks(job('plain', { unique }), { dependsOn: [taskId('w:build')] });
    cluster.accepts(add(plain), cancel('plain')).accepts(retry('plain'));
    t.match(cluster.apply(submit('late', { unique })), [{ code: 'uniqueConflict' }]);
  },
);

t.test('a workflow is not retried while failFast is stopping its members', async () => {
  const spec = withContents(workflow('w', job(':lint'), job(':build')), { failFast: true });
  const cluster = new RetryStory().accepts(add(spec)).run('w:lint').run('w:build');
  cluster.end('w:build', 'failed');
  cluster.refuses(retry('w'), { code: 'retryRejected', reason: /it is stopping its tasks/ });
});

t.test('an outdated array that is being cancelled ends first, and then runs again', async (t) => {
  const cluster = start(job(':build'), cleanup(array(':clean', 1)));
  cluster.run('w:build').end('w:build', 'failed').run('w:clean:0');
  cluster.accepts(cancel('w:clean')).accepts(retry('w:build'));
  t.equal(cluster.end('w:clean:0', 'cancelled').drain(), 'w:build w:clean:0');
});

t.test('the retry of a dependency outside the workflow outdates no member', async (t) => {
  const members = [job(':build'), cleanup(job(':report'), 'fetch')];
  const cluster = new RetryStory().accepts(submit('fetch'), add(workflow('w', ...members)));
  cluster.drain('fetch', 'w:build');
  t.equal(cluster.accepts(retry('w'), retry('fetch')).drain(), 'fetch w:build');
});

t.test('a follower that has joined the holder of its key waits for the retry', async (t) => {
  const keyed = { unique: { key: 'k', onConflict: 'ignore' } } as const;
  const cluster = new RetryStory().start('holder', keyed);
  cluster.accepts(add(workflow('w', job(':build'), cleanup(job(':clean', keyed)))));
  cluster.drain('w:build');

  cluster.accepts(retry('w:build')).end('holder', 'succeeded');
  t.equal(cluster.drain(), 'w:build w:clean');
});

t.test('a full queue refuses the retry of a job, but not that of its workflow', async (t) => {
  const cluster = start(job(':build', { queue: 'other' }));
  cluster.drain('w:build');
  cluster.accepts(setQueue('work', { maxPending: 1 }), submit('waiting', { delay: 1e6 }));
  t.equal(cluster.accepts(retry('w')).drain(), 'w:build');
});

t.test('the retry of a run ignores a later schedule that has only reused the id', async (t) => {
  const cluster = new RetryStory().accepts(putSchedule(), trigger('old'), cancel('old'));
  cluster.wait(1).accepts({ type: 'removeSchedule', id: S }, putSchedule(SKIPS_OVERLAP));
  cluster.accepts(trigger('new'), retry('old'));
  t.equal(cluster.stateOf('old'), 'pending');
});

t.test('a retried task may wait for a task whose group does not run in order', async (t) => {
  const cluster = new RetryStory().accepts(
    setQueue('ordered', { ordered: true }),
    submit('first', { group: 'g' }),
    submit('second', { group: 'g' }),
    submit('done'),
    add(job('a', {}, 'second', 'done')),
    add(after(job('waiter', { delay: 1e6 }), 'a', 'finished')),
  );
  cluster.run('done').end('done', 'succeeded').accepts(cancel('a'), retry('a'));
  t.equal(cluster.drain(), 'first second a');
});
