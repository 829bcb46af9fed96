/**
 * What the retry of a member may set in motion. An admin submits the workflow `w`, whose member
 * `own` is a handler of team A. Each story is played for a token that is limited to A's queues,
 * and for an unlimited token with the role `submit`, which may not run programs.
 */
import { taskId } from '../../../../src/model/ids.ts';
import t from '../../../support/exact-tap.ts';
import { handler, offering, program, startChildren } from '../../../support/manager/two-teams.ts';
import { callerOf, ServiceCluster } from '../../../support/services/service-cluster.ts';

const TEAM = callerOf('operate', ['a-*']);
const SUBMITTER = callerOf('submit');
const OWN = { id: 'own', run: handler('a-work'), maxAttempts: 1 };
const OTHER = { id: 'other', run: program('deploy'), queue: 'b-jobs', maxAttempts: 1 };
const AFTER_OWN = { dependsOn: ['own'] };
const AS_CLEANUP = { dependsOn: [{ id: 'own', on: 'finished' }] };
const ARRAY = { array: { from: 0, to: 0 } };

class Story {
  readonly cluster: ServiceCluster;

  constructor(cluster: ServiceCluster) {
    this.cluster = cluster;
  }

  static async open(tasks: readonly object[], fields: object = {}): Promise<Story> {
    const cluster = await ServiceCluster.withWorkers(0);
    await cluster.joinWith('w1', offering('a-work', 'b-work'));
    if (tasks.length > 0)
      await cluster.call('submitWorkflow', { body: { id: 'w', tasks, ...fields } });
    await cluster.elapse(200);
    return new Story(cluster);
  }

  async end(id: string, exitCode: number): Promise<void> {
    await this.cluster.exit(id, exitCode);
    await this.cluster.elapse(200);
  }

  async cancel(id: string): Promise<void> {
    await this.cluster.call('cancelTask', { params: { id }, body: { force: true } });
    await this.cluster.elapse(500);
  }

  /** Returns `ok`, or the message of the refusal. */
  async retry(id: string, caller: object, query: object = {}): Promise<string> {
    try {
      await this.cluster.call('retryTask', { params: { id }, query }, caller);
    } catch (error) {
      const { code, message } = error as { code: string; message: string };
      if (code !== 'permissionDenied') throw error;
      return message;
    }
    await this.cluster.elapse(200);
    return 'ok';
  }

  isRunning(id: string): boolean {
    return this.cluster.state.tasks.get(taskId(id))?.status.state === 'running';
  }
}

interface Case {
  readonly name: string;
  readonly tasks: readonly object[];
  readonly failFast?: true;
  readonly play: (story: Story) => Promise<void>;
  /** The task that is retried. The default is `w:own`. */
  readonly id?: string;
  readonly query?: object;
  readonly expected: RegExp;
}

const failOwn = (story: Story) => story.end('w:own', 1);
async function failOwnAndRunOther(story: Story): Promise<void> {
  await failOwn(story);
  await story.end('w:other', 0);
}

const OK = /^ok$/;
const REVIVES = /would revive the cancelled workflow w,/;
const REPEATS = /would repeat another task of workflow w,/;

const CASES: readonly Case[] = [
  {
    name: 'a follower that never ran',
    tasks: [OWN, { ...OTHER, ...AFTER_OWN }],
    play: failOwn,
    expected: OK,
  },
  {
    name: 'a member that has run, but is no follower',
    tasks: [OWN, OTHER],
    play: failOwnAndRunOther,
    expected: OK,
  },
  {
    name: 'a cancelled workflow',
    tasks: [OWN, { ...OTHER, ...AFTER_OWN }],
    play: (story) => story.cancel('w'),
    expected: REVIVES,
  },
  {
    name: 'a follower that an admin has cancelled',
    tasks: [OWN, { ...OTHER, ...AFTER_OWN }],
    async play(story) {
      await story.cancel('w:other');
      await failOwn(story);
    },
    expected: /would revive a cancelled task of workflow w,/,
  },
  {
    name: 'a cleanup that has run',
    tasks: [OWN, { ...OTHER, ...AS_CLEANUP }],
    play: failOwnAndRunOther,
    expected: REPEATS,
  },
  {
    name: 'a cleanup that is still running',
    tasks: [OWN, { ...OTHER, ...AS_CLEANUP }],
    play: failOwn,
    expected: REPEATS,
  },
  {
    name: 'an array of cleanups that is still running',
    tasks: [OWN, { ...OTHER, ...AS_CLEANUP, ...ARRAY }],
    play: failOwn,
    expected: REPEATS,
  },
  {
    name: 'a cleanup behind a follower that never ran',
    tasks: [
      OWN,
      { ...OWN, id: 'next', ...AFTER_OWN },
      { ...OTHER, dependsOn: [{ id: 'next', on: 'finished' }] },
    ],
    play: failOwnAndRunOther,
    expected: REPEATS,
  },
  {
    name: 'a follower that has run after an allowed failure, and stays as it is',
    tasks: [
      { ...OWN, allowFailure: true },
      { ...OTHER, ...AFTER_OWN },
    ],
    play: failOwnAndRunOther,
    expected: OK,
  },
  {
    name: 'the same follower, with dependents',
    tasks: [
      { ...OWN, allowFailure: true },
      { ...OTHER, ...AFTER_OWN },
    ],
    play: failOwnAndRunOther,
    query: { dependents: 'retry' },
    expected: REPEATS,
  },
  {
    name: 'a member that failFast has stopped, and that stays as it is',
    tasks: [OWN, OTHER],
    failFast: true,
    play: failOwn,
    expected: OK,
  },
  {
    name: 'the same member, with dependents',
    tasks: [OWN, OTHER],
    failFast: true,
    play: failOwn,
    query: { dependents: 'retry' },
    expected: REPEATS,
  },
  {
    name: 'an element of an array whose follower never ran',
    tasks: [
      { ...OWN, ...ARRAY },
      { ...OTHER, ...AFTER_OWN },
    ],
    play: (story) => story.end('w:own:0', 1),
    id: 'w:own:0',
    expected: OK,
  },
  {
    name: 'an element of an array in a cancelled workflow',
    tasks: [
      { ...OWN, ...ARRAY },
      { ...OTHER, ...AFTER_OWN },
    ],
    play: (story) => story.cancel('w'),
    id: 'w:own:0',
    expected: REVIVES,
  },
  {
    name: 'an element of an array whose cleanup has run',
    tasks: [
      { ...OWN, ...ARRAY },
      { ...OTHER, ...AS_CLEANUP },
    ],
    async play(story) {
      await story.end('w:own:0', 1);
      await story.end('w:other', 0);
    },
    id: 'w:own:0',
    expected: REPEATS,
  },
];

for (const { name, tasks, failFast, play, id = 'w:own', query, expected } of CASES)
  t.test(`a retry with ${name}`, async (t) => {
    for (const caller of [TEAM, SUBMITTER]) {
      const story = await Story.open(tasks, failFast && { failFast });
      await play(story);
      t.match(await story.retry(id, caller, query), expected);
      t.equal(story.isRunning(id), expected === OK);

      if (expected !== OK) t.equal(await story.retry(id, callerOf('execute'), query), 'ok');
    }
  });

t.test('a follower that never ran continues, and a repeated request is no error', async (t) => {
  const story = await Story.open([OWN, { ...OTHER, ...AFTER_OWN }]);
  await failOwn(story);
  t.same([await story.retry('w:own', TEAM), await story.retry('w:own', TEAM)], ['ok', 'ok']);

  await story.end('w:own', 0);
  t.ok(story.isRunning('w:other'));
});

t.test("a team revives and repeats a workflow that is all the team's", async (t) => {
  const story = await Story.open([OWN, { ...OWN, id: 'other', ...AS_CLEANUP }]);
  await failOwnAndRunOther(story);
  t.equal(await story.retry('w:own', TEAM), 'ok');

  await story.cancel('w');
  t.equal(await story.retry('w:own', SUBMITTER), 'ok');
});

t.test('the role submit does not repeat a scheduled program that has a secret', async (t) => {
  const story = await Story.open([]);
  const { cluster } = story;
  await cluster.call('setSecrets', { body: { application: 'a-app', values: { KEY: 'made-up' } } });
  const tasks = [OWN, { ...OTHER, ...AS_CLEANUP, secrets: ['KEY'] }];
  const schedules = { nightly: { every: '1d', workflow: { tasks } } };
  await cluster.call('apply', { body: { name: 'a-app', secrets: ['KEY'], schedules } });

  const run = await cluster.call('triggerSchedule', { params: { id: 'a-app.nightly' }, body: {} });
  await cluster.elapse(200);
  await story.end(`${run.id}:own`, 1);
  await story.end(`${run.id}:other`, 0);
  t.match(await story.retry(`${run.id}:own`, SUBMITTER), /would repeat another task/);
});

t.test('a bulk retry is refused for each such member', async (t) => {
  const story = await Story.open([OWN, { ...OTHER, ...AFTER_OWN }]);
  await story.cancel('w');

  const body = { filter: { queue: 'a-work', state: 'cancelled' }, dependents: true };
  t.match(await story.cluster.call('retryTasks', { body }, TEAM), {
    changed: 0,
    rejected: [{ id: 'w:own', code: 'permissionDenied' }],
  });
});

t.test('the dry run of a bulk retry foresees a refusal for lack of rights', async (t) => {
  const story = await Story.open([OWN, { ...OTHER, ...AFTER_OWN }]);
  await story.cancel('w');

  const body = { filter: { queue: 'a-work', state: 'cancelled' }, dryRun: true };
  t.match(await story.cluster.call('retryTasks', { body }, TEAM), {
    leftOut: ['w:own'],
    rejected: [{ id: 'w:own', code: 'permissionDenied' }],
  });
});

t.test('a retry is refused if its tasks are too many to search for children', async (t) => {
  const story = await Story.open([]);
  const { cluster } = story;
  const tasks = [{ ...OWN, run: handler('a-idle'), array: { from: 0, to: 2000 } }];
  await cluster.call('submitWorkflow', { body: { id: 'w', tasks } });
  await cluster.call('submitWorkflow', { body: { id: 'mine', tasks } }, TEAM);
  await cluster.elapse(1000);
  for (const id of ['w', 'mine']) await story.cancel(id);

  t.match(await story.retry('w', TEAM), /too many to search/);
  t.equal(await story.retry('w:own:7', TEAM), 'ok', 'one element is quickly checked');
  t.equal(await story.retry('mine', TEAM), 'ok', 'what the team has submitted needs no search');
});

t.test('a team retries its own workflow, however many members it has', async (t) => {
  const story = await Story.open([]);
  const idle = { run: handler('a-idle') };
  const tasks = Array.from({ length: 2001 }, (_, index) => ({ ...idle, id: `m${index}` }));
  await story.cluster.call('submitWorkflow', { body: { id: 'w', tasks } }, TEAM);
  await story.cancel('w');
  t.equal(await story.retry('w', TEAM), 'ok');
});

t.test('the dependents of a task are not a way into a workflow', async (t) => {
  const story = await Story.open([]);
  await story.cluster.call('submitTask', { body: { ...OWN, id: 'first' } });
  const tasks = [
    { ...OWN, dependsOn: ['first'] },
    { ...OTHER, ...AS_CLEANUP },
  ];
  await story.cluster.call('submitWorkflow', { body: { id: 'w', tasks } });
  await story.cluster.elapse(200);
  await story.end('first', 1);
  await story.end('w:other', 0);

  t.equal(await story.retry('first', TEAM, { dependents: 'retry' }), 'ok');
  t.same(
    Array.from(story.cluster.state.tasks.values(), ({ id }) => id),
    ['first'],
  );
});

for (const [child, expected] of [
  ['a-work', OK],
  ['b-work', /would run its children in other queues again/],
] as const) {
  t.test(`the retry of a cancelled parent whose child is ${child}`, async (t) => {
    const story = await Story.open([OWN]);
    await startChildren(story.cluster, 'w:own', child);
    await story.cancel('w');

    for (const id of ['w', 'w:own']) t.match(await story.retry(id, TEAM), expected, id);
  });

  t.test(`the retry of a failed parent whose grandchild is ${child}`, async (t) => {
    const story = await Story.open([OWN]);
    const [middle = ''] = await startChildren(story.cluster, 'w:own', 'a-work');
    const [grandchild = ''] = await startChildren(story.cluster, middle, child);
    for (const id of [grandchild, middle, 'w:own']) await story.end(id, 1);

    t.match(await story.retry('w:own', TEAM), expected);
  });
}

t.test("another team's children that have succeeded only forbid a fresh retry", async (t) => {
  const story = await Story.open([OWN]);
  const [child = ''] = await startChildren(story.cluster, 'w:own', 'b-work');
  await story.end(child, 0);
  await failOwn(story);

  t.match(await story.retry('w:own', TEAM, { checkpoints: 'drop' }), /its children/);
  t.equal(await story.retry('w:own', TEAM), 'ok');
});

t.test('a child does not revive the cancelled children of another team', async (t) => {
  const story = await Story.open([OWN]);
  const [child = ''] = await startChildren(story.cluster, 'w:own', 'a-work', 'b-work');
  await story.cancel('w');
  t.match(await story.retry(child, TEAM), /would revive the cancelled workflow/);
});
