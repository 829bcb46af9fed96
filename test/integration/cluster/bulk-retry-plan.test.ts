/**
 * Which tasks a retry by filter selects, in which order, and what it decides just before each
 * command. The test names the matches itself. manager/api/bulk.test.ts has whole requests.
 */
import { ANY_TASK } from '../../../src/cluster/queries/tasks/list.ts';
import { findTask } from '../../../src/cluster/queries/views.ts';
import { findSlot } from '../../../src/cluster/state/tasks/finished.ts';
import type { Target } from '../../../src/manager/api/handlers/bulk/change.ts';
import type { Selection } from '../../../src/manager/api/handlers/bulk/selection.ts';
import { planRetry } from '../../../src/manager/api/handlers/run-again/retry-by-filter.ts';
import { ANONYMOUS } from '../../../src/manager/shared/roles.ts';
import { toScope } from '../../../src/model/access/scope.ts';
import { type TaskId, taskId } from '../../../src/model/ids.ts';
import type { Task, TaskState } from '../../../src/model/task.ts';
import { QuorateError } from '../../../src/protocol/errors.ts';
import { submit } from '../../support/cluster/replicas.ts';
import { begun, RetryStory } from '../../support/cluster/retry-story.ts';
import {
  add,
  array,
  cancel,
  children,
  deleteTask,
  job,
  retry,
  setQueue,
  times,
  workflow,
} from '../../support/cluster/story.ts';
import t from '../../support/exact-tap.ts';

/** The counters of the state when the first call of a bulk retry arrives. */
function getStart({ state }: RetryStory) {
  const { revision, queuedSeq, finishedSeq, nowMs } = state;
  return { revision, queuedSeq, finishedSeq, at: nowMs };
}

interface Request {
  /** The ids that the filter matches, separated by spaces. */
  readonly matches: string;
  /** The jobs among which dependents are searched. */
  readonly jobs?: string;
  readonly options?: Parameters<typeof planRetry>[0];
  readonly queue?: string;
  readonly scope?: string[];
  /** The search is repeated for a call that began at this point. */
  readonly resumes?: ReturnType<typeof getStart>;
}

function createSelection(cluster: RetryStory, request: Request): Selection {
  const { matches, jobs = '', queue = null, scope, resumes } = request;
  const { state } = cluster;
  const { finished } = cluster.leader;
  const find = (id: TaskId) => findTask(state, id, finished);
  const list = (ids: string) => ids.split(' ').flatMap((id) => find(taskId(id)) ?? []);
  const visitAll = (tasks: Task[], visit: (task: Task) => void) => {
    for (const task of tasks) visit(task);
    return [];
  };

  return {
    replica: { state, finished, clusterMs: () => cluster.at },
    caller: scope ? { ...ANONYMOUS, role: 'execute', queues: scope } : null,
    start: resumes ?? getStart(cluster),
    query: { ...ANY_TASK, state: 'failed', queue, scope: toScope(scope) },
    find,
    findFinishedSlot: (id: TaskId) => findSlot(state.finished, id, finished),
    visitMatches: (_: unknown, visit: (task: Task) => void) => visitAll(list(matches), visit),
    visitJobs: (wanted: TaskState, visit: (task: Task) => void) =>
      visitAll(
        list(jobs).filter(({ status }) => status.state === wanted),
        visit,
      ),
  } as unknown as Selection;
}

/** `pauses` counts how often the search has let the leader do other work. */
async function plan(cluster: RetryStory, request: Request) {
  const found: string[] = [];
  const selection = createSelection(cluster, request);
  const isResumed = request.resumes !== undefined;
  const search = planRetry(request.options ?? {})(selection, ({ id }) => found.push(id), isResumed);

  for (let pauses = 0; ; pauses++) {
    const step = await search.next();
    if (!step.done) continue;
    const targets = [...(step.value.targets as Generator<Target>)];
    const leftOut = Object.fromEntries(step.value.leftOut ?? []);
    return { found, targets, leftOut, pauses, ids: targets.map(({ id }) => id).join(' ') };
  }
}

t.test('each task is retried once, in the order of the submits', async (t) => {
  const cluster = new RetryStory().accepts(submit('a')).accepts(submit('b'), submit('c'));
  cluster.accepts(cancel('a'), retry('a')).drain('a', 'b', 'c');

  t.match(await plan(cluster, { matches: 'c b a c' }), { ids: 'a b c', found: ['c', 'b', 'a'] });
});

t.test('a repeated search leaves out what has failed since the first call', async (t) => {
  const cluster = new RetryStory().start('a').start('b').end('a', 'failed');
  const resumes = getStart(cluster);
  t.equal((await plan(cluster.end('b', 'failed'), { matches: 'a b', resumes })).ids, 'a');
});

t.test('a task that was retried after the search is not retried again', async (t) => {
  const cluster = new RetryStory().accepts(submit('a'), submit('b'), submit('c'));
  cluster.drain('a', 'b', 'c');
  const { targets } = await plan(cluster, { matches: 'a b c', options: { fresh: true } });

  cluster.accepts(retry('a'), deleteTask('c')).drain('a');
  t.same(
    targets.map((target) => target.decide()),
    ['changed', { ...retry('b'), fresh: true }, { ...retry('c'), fresh: true }],
  );
});

t.test('a task that lacks room holds back only the later tasks of its ordered group', async (t) => {
  const cluster = new RetryStory().accepts(
    setQueue('ordered', { ordered: true }),
    ...['g1', 'g2', 'h1'].map((id) => submit(id, { queue: 'ordered', group: id.charAt(0) })),
    ...['u1', 'u2'].map((id) => submit(id, { group: 'u' })),
  );
  const matches = 'g1 g2 h1 u1 u2';
  cluster.accepts(...matches.split(' ').map(cancel));

  async function listHeldBack(code: QuorateError['code']): Promise<string[]> {
    const { targets } = await plan(cluster, { matches });
    const error = new QuorateError(code, '');
    for (const target of targets) if (/[gu]1/.test(target.id)) target.onRejected?.(error);
    return targets.filter((target) => target.decide() === error).map(({ id }) => id);
  }

  t.same(await listHeldBack('queueFull'), ['g1', 'g2']);
  t.same(await listHeldBack('stateFull'), ['g1', 'g2']);
  t.same(await listHeldBack('uniqueConflict'), []);
});

/** Starts a parent, whose child `of-ID:0` fails. */
const failChildOf = (cluster: RetryStory, id: string, queue = 'work') =>
  cluster
    .start(id, { queue })
    .append(id, children(id, `of-${id}`))
    .run(`of-${id}:0`)
    .end(`of-${id}:0`, 'failed');

t.test('a child is left out if its own parent has given up, or starts afresh', async (t) => {
  const cluster = failChildOf(failChildOf(new RetryStory(), 'waits'), 'gone');
  cluster.end('waits', 'failed').end('gone', 'succeeded');
  const matches = 'waits of-waits:0 of-gone:0';

  const plain = await plan(cluster, { matches });
  t.same(Object.keys(plain.leftOut), ['of-gone:0']);
  t.same(
    plain.targets.map((target) => target.decide()),
    [retry('waits'), { ...retry('of-waits:0'), unlessGivenUp: true }],
  );
  t.equal((await plan(cluster, { matches, options: { fresh: true } })).ids, 'waits');
});

t.test('a parent can still give up between the search and the command', async (t) => {
  const cluster = failChildOf(new RetryStory(), 'a').end('a', 'failed');
  const { targets } = await plan(cluster, { matches: 'of-a:0' });

  cluster.accepts({ ...retry('a'), fresh: true });
  t.match(targets[0]?.decide(), { code: 'retryRejected' });

  cluster.run('a').append('a', begun('pay'), children('a', 'new'));
  t.equal((await plan(cluster, { matches: 'of-a:0' })).ids, '', 'the parent has a new history');
});

t.test('the reason names the parent only to a caller who can see it', async (t) => {
  const cluster = failChildOf(new RetryStory(), 'a', 'other').end('a', 'succeeded');
  const explain = async (scope: string[]) =>
    (await plan(cluster, { matches: 'of-a:0', scope })).leftOut['of-a:0']?.message;

  t.match(await explain(['work', 'other']), /its ancestor a no longer/);
  t.match(await explain(['work']), /one of its ancestors no longer/);

  cluster.accepts(deleteTask('a'));
  t.match(await explain(['work', 'other']), /one of its ancestors no longer/);
});

t.test('a deadline counts even if the cluster has been idle since', async (t) => {
  const cluster = new RetryStory().start('a', { deadline: 1_000_010 }).end('a', 'failed');
  t.match((await plan(cluster.wait(10), { matches: 'a' })).leftOut, {
    a: { code: 'deadlineExceeded' },
  });
});

t.test('the search pauses after every twenty workflows', async (t) => {
  const cluster = new RetryStory().accepts(
    ...times(20, (index) => add(workflow(`w${index}`, job(':a'), job(':b')))),
    submit('plain'),
  );
  cluster.accepts(...times(20, (index) => cancel(`w${index}`)), cancel('plain'));
  const countPauses = async (workflows: number) => {
    const members = times(workflows, (index) => `w${index}:a w${index}:b`);
    return (await plan(cluster, { matches: `${members.join(' ')} plain` })).pauses;
  };

  t.same([await countPauses(19), await countPauses(20)], [0, 1]);
});

const DEPENDENTS = { options: { dependents: true }, jobs: 'a b a1 a2 b1' } as const;

/** `a` and `b` have failed, and `a1`, `a2` and `b1` because of them. Only `a` is in the queue `x`. */
function afterTwoCauses(): RetryStory {
  const cluster = new RetryStory().accepts(submit('b'), add(job('b1', {}, 'b')));
  cluster.accepts(submit('a', { queue: 'x' }), add(job('a1', {}, 'a')), add(job('a2', {}, 'a')));
  cluster.drain('a', 'b');
  return cluster;
}

t.test('`dependents` adds the tasks that have the same cause as a match', async (t) => {
  const cluster = afterTwoCauses();
  t.equal((await plan(cluster, { ...DEPENDENTS, matches: 'a', options: {} })).ids, 'a');
  t.equal((await plan(cluster, { ...DEPENDENTS, matches: 'a' })).ids, 'a a1 a2');
  t.equal((await plan(cluster, { ...DEPENDENTS, matches: 'a1' })).ids, 'a1 a2');

  cluster.accepts(deleteTask('a'));
  t.same((await plan(cluster, { ...DEPENDENTS, matches: 'a1' })).found, ['a1', 'a2']);
});

t.test('a repeated search finds the dependents of the causes that it has retried', async (t) => {
  async function resumeAfter(change: (cluster: RetryStory) => unknown): Promise<string[]> {
    const cluster = afterTwoCauses().accepts(submit('tail'));
    const resumes = getStart(cluster);
    change(cluster);
    return (await plan(cluster, { ...DEPENDENTS, matches: '', queue: 'x', resumes })).found;
  }

  t.same(await resumeAfter((cluster) => cluster.accepts(retry('a'), retry('b'))), ['a1', 'a2']);
  t.same(await resumeAfter(() => {}), []);
  t.same(
    await resumeAfter((cluster) => cluster.accepts(deleteTask('a'), submit('a', { queue: 'x' }))),
    [],
    'a new task has only reused the id',
  );
});

t.test("a cause's own workflow reopens its followers, so they are no targets", async (t) => {
  for (const [first, cause] of [
    [job(':first'), 'w:first'],
    [array(':first', 1), 'w:first:0'],
  ] as const) {
    const cluster = new RetryStory().accepts(add(workflow('w', first, job(':next', {}, ':first'))));
    cluster.accepts(add(job('outside', {}, 'w'))).drain(cause);

    const request = { ...DEPENDENTS, matches: cause, jobs: 'w:next outside' };
    t.equal((await plan(cluster, request)).ids, `${cause} outside`);
  }
});

t.test('a repeated search tells the causes at its very start from later ones', async (t) => {
  const cluster = new RetryStory().accepts(submit('a'), add(job('a1', {}, 'a')), cancel('a'));
  const resume = async (resumes: ReturnType<typeof getStart>) =>
    (await plan(cluster, { ...DEPENDENTS, matches: '', resumes })).found;

  const beforeRetry = getStart(cluster);
  cluster.accepts(retry('a'));
  t.same(await resume(beforeRetry), ['a1']);
  t.same(await resume(getStart(cluster)), [], 'somebody else had retried the cause just before');
});
