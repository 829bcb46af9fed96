/**
 * Crosses every reason to refuse with every way in, through the real routes. The compiler requires a
 * case for each row of the table, and a call for each way in.
 */

import { gzipSync } from 'node:zlib';
import type { Facts, Way } from '../../../../../../src/manager/api/handlers/run-again/facts.ts';
import {
  REASONS,
  type Reason,
} from '../../../../../../src/manager/api/handlers/run-again/reasons.ts';
import { ANONYMOUS } from '../../../../../../src/manager/shared/roles.ts';
import { RECORD_LOST } from '../../../../../../src/model/task.ts';
import { must } from '../../../../../../src/model/util/invariant.ts';
import { children, type Entry, job } from '../../../../../support/cluster/story.ts';
import t from '../../../../../support/exact-tap.ts';
import { openStory, run } from '../../../../../support/manager/task-story.ts';

const PROGRAM = { type: 'exec', argv: ['true'] };
const PRICE = { unique: { key: 'price', onConflict: 'coalesce' } };
const UNDOABLE: Entry = { kind: 'undoable', name: 'charge' };
const BEGIN_REFUND: Entry = { kind: 'begin', name: 'refund', seen: 99, nonCancellable: true };
const after = (id: string, on: string) => ({ dependsOn: [{ id, on }] });

async function open() {
  const story = await openStory({ managers: 1, limits: { retryWindowMs: 0 } });
  const { call, report, append } = story;
  const submit = (id: string, fields = {}) => call('submitTask', { body: { id, run, ...fields } });
  const cancel = (id: string, force = true) =>
    call('cancelTask', { params: { id }, body: { force } });
  const end =
    (state: 'failed' | 'succeeded') =>
    async (id: string, fields = {}) => {
      await submit(id, fields);
      await report(id, state);
    };

  return {
    ...story,
    submit,
    cancel,
    fail: end('failed'),
    succeed: end('succeeded'),
    remove: (id: string) => call('deleteTask', { params: { id } }),
    flow: (...tasks: object[]) =>
      call('submitWorkflow', { body: { id: 'w', tasks: tasks.map((task) => ({ run, ...task })) } }),
    async submitCancelled(id: string, fields = {}) {
      await submit(id, { delay: '1h', ...fields });
      await cancel(id);
    },
    async refundChild() {
      await submit('order');
      await append('order', children('order', 'kids'));
      await report('kids:0', 'failed');
      await append('order', BEGIN_REFUND, 2);
      await report('order', 'failed');
    },
  };
}
type Story = Awaited<ReturnType<typeof open>>;

interface Request {
  readonly id: string;
  readonly options?: object | undefined;
  readonly caller?: object | undefined;
}

/** Each call returns the message of its refusal, or null. A way's dry run comes first. */
const CALLS: Record<Way, Record<string, (story: Story, request: Request) => Promise<unknown>>> = {
  id: {
    'a dry run by id': (story, request) => retryNamed(story, request, true),
    'a retry by id': ({ call }, { id, options, caller }) => {
      const { fresh, ...query } = (options ?? {}) as { fresh?: true };
      const input = { params: { id }, query: { ...query, ...(fresh && { checkpoints: 'drop' }) } };
      return toMessage(call('retryTask', input, toContext(caller)));
    },
    'a retry by several ids': (story, request) => retryNamed(story, request, false),
  },
  filter: {
    'a dry run by filter': (story, request) => retryMatches(story, request, { dryRun: true }),
    'a retry by filter': (story, request) => retryMatches(story, request, {}),
  },
  dependent: {
    async 'a retry by id with dependents'({ call }, { id, options }) {
      const query = { ...options, dependents: 'retry' };
      const { rejectedDependents } = await call('retryTask', { params: { id: 'cause' }, query });
      return rejectedDependents?.find((rejection) => rejection.id === id)?.detail ?? null;
    },
  },
  rerun: { 'a rerun': (story, request) => copy(story, request, {}) },
  edit: { 'an edited copy': (story, request) => copy(story, request, { edit: { run } }) },
  repeatedCopy: {
    async 'a repeated copy'(story, request) {
      await story.submit('copy');
      return copy(story, request, { id: 'copy', edit: { run } });
    },
  },
};
const WAYS = Object.keys(CALLS) as Way[];

const toContext = (caller?: object) => (caller ? { caller: { ...ANONYMOUS, ...caller } } : {});
const toMessage = (response: PromiseLike<unknown> | unknown): Promise<string | null> =>
  Promise.resolve(response).then(
    () => null,
    (error: Error) => error.message,
  );

async function retryNamed({ call }: Story, { id, options, caller }: Request, dryRun: boolean) {
  const { fresh, ...choices } = (options ?? {}) as { fresh?: true };
  const body = { ids: [id], dryRun, ...choices, ...(fresh && { checkpoints: 'drop' }) };
  const [result] = (await call('retryNamedTasks', { body }, toContext(caller))).results;
  return result && 'detail' in result ? result.detail : null;
}

async function retryMatches({ call }: Story, { id, options, caller }: Request, fields: object) {
  const body = { filter: { ids: [id] }, ...options, ...fields };
  return (await call('retryTasks', { body }, toContext(caller))).rejected[0]?.detail ?? null;
}

function copy({ call }: Story, { id, options, caller }: Request, fields: object) {
  const { afterRollback } = (options ?? {}) as { afterRollback?: true };
  const input = { params: { id }, body: { ...fields, afterRollback } };
  return toMessage(call('rerunTask', input, toContext(caller)));
}

interface Case extends Partial<Request> {
  /** The ways in that must refuse for this reason. */
  readonly refuses: readonly Way[];
  /** Leads to the situation of the task `id`, which is `a` by default. It may return that id. */
  readonly story: (story: Story) => Promise<unknown>;
  readonly message: RegExp;
  /** The ways in that refuse this story for another reason. All further ways accept it. */
  readonly others?: readonly Way[];
  /** A workflow whose retry is refused in the same way. */
  readonly workflowId?: string;
  readonly override?: object;
}

const UNNAMED = ['filter', 'dependent'] as const;
const RETRIES = ['id', ...UNNAMED] as const;
const COPIES = ['rerun', 'edit', 'repeatedCopy'] as const;
const ALL = [...RETRIES, 'rerun', 'edit'] as const;
const AFTER_ROLLBACK = { afterRollback: true };

const CASES: Record<keyof typeof REASONS, Case> = {
  rights: {
    refuses: RETRIES,
    others: ['rerun'],
    id: 'w:a',
    caller: { name: 'team', role: 'submit', queues: ['work'] },
    message: /would revive the cancelled workflow w/,
    async story({ flow, cancel }) {
      await flow({ id: 'a', delay: '1h' }, { id: 'b', queue: 'other', delay: '1h' });
      await cancel('w');
    },
  },
  notAJob: {
    refuses: [...RETRIES, ...COPIES],
    message: /an instance of service web/,
    async story({ call, sim, cancel }) {
      await call('apply', { body: { services: { web: { command: ['serve'] } } } });
      const { tasks } = sim.leader.replica.state;
      await sim.until(() => tasks.size > 0, 'an instance');
      const [instance] = tasks.values();
      await cancel(String(instance?.id));
      return instance?.id;
    },
  },
  workflow: {
    refuses: COPIES,
    id: 'w',
    message: /is a workflow or array/,
    story: ({ flow, report }) => flow({ id: 'a' }).then(() => report('w:a', 'failed')),
  },
  member: {
    refuses: ['rerun'],
    id: 'w:a',
    message: /is a member of the workflow w/,
    story: ({ flow, report }) => flow({ id: 'a' }).then(() => report('w:a', 'failed')),
  },
  needsSchedule: {
    refuses: COPIES,
    message: /quorate schedules run shop.report$/,
    async story({ call, cancel }) {
      const report = { every: '1d', task: { run: PROGRAM } };
      await call('apply', { body: { name: 'shop', schedules: { report } } });
      const { id } = await call('triggerSchedule', { params: { id: 'shop.report' }, body: {} });
      await cancel(id);
      return id;
    },
  },
  hiddenValues: {
    refuses: COPIES,
    caller: { role: 'execute', token: 'other' },
    message: /only its submitter and admins may read/,
    story: ({ submitCancelled }) => submitCancelled('a', { run: { ...PROGRAM, env: { K: 'v' } } }),
  },
  incompleteRecord: {
    refuses: RETRIES,
    others: ['rerun'],
    message: /after disk damage/,
    async story({ submit, report }) {
      await submit('a');
      const errors = [{ ...RECORD_LOST, message: 'its input was lost' }];
      await report('a', 'failed', {}, { errors });
    },
  },
  stoppingChildren: {
    refuses: RETRIES,
    others: ['rerun'],
    message: /children are still being cancelled/,
    async story({ submit, append, report, cancel }) {
      await submit('a');
      await append('a', children('a', 'kids', job(':0', { exclusive: true })));
      await report('kids:0', 'running');
      await report('a', 'failed');
      await cancel('a');
    },
  },
  forgottenUndo: {
    refuses: RETRIES,
    others: ['rerun'],
    options: { fresh: true },
    message: /would forget the steps/,
    story: forceAfterCharge,
  },
  filesGone: {
    refuses: ALL,
    message: /files that were sent with it are no longer kept/,
    async story({ call, submitCancelled }) {
      await call('updateSettings', { body: { maxPayloadStorageBytes: 16 << 20 } });
      const archive = gzipSync(Buffer.alloc(1_100_000), { level: 0 }).toString('base64');
      await submitCancelled('a', { run: PROGRAM, archive });
    },
  },
  sameEnd: {
    refuses: RETRIES,
    others: ['rerun'],
    id: 'order',
    message: /would only fail again/,
    override: { fresh: true },
    story: ({ refundChild }) => refundChild(),
  },
  deadline: {
    refuses: RETRIES,
    message: /before its deadline/,
    story: (story) => failLate(story, 'a'),
  },
  abortedStep: {
    refuses: RETRIES,
    others: ['rerun'],
    message: /the step "answer" returned/,
    override: { abortedSteps: 'keep' },
    async story({ submit, append, cancel, report }) {
      await submit('a');
      await append('a', { kind: 'begin', name: 'answer', seen: 0 });
      await cancel('a', false);
      await append('a', { kind: 'step', name: 'answer', payload: '11', wasAborted: true }, 2);
      await report('a', 'cancelled');
    },
  },
  forcedCancel: {
    refuses: UNNAMED,
    others: ['rerun'],
    message: /cancelled by force/,
    story: forceAfterCharge,
  },
  unfinished: {
    refuses: ['rerun'],
    others: ['filter'],
    message: /only a finished task/,
    story: ({ submit }) => submit('a', { delay: '1h' }),
  },
  copyLacksDependency: {
    refuses: ['rerun'],
    message: /dependency first is no longer kept/,
    async story({ succeed, fail, remove }) {
      await succeed('first');
      await fail('a', { dependsOn: ['first'] });
      await remove('first');
    },
  },
  copyKeyTaken: {
    refuses: ['rerun'],
    message: /unfinished task holder has its unique key/,
    story: takeKey,
  },
  rollback: {
    refuses: ALL,
    others: ['rerun'],
    id: 'w:ship',
    workflowId: 'w',
    message: /w:refund has run after the failure/,
    override: AFTER_ROLLBACK,
    async story({ flow, report }) {
      const refund = { id: 'refund', ...after('ship', 'ranAndFailed') };
      await flow({ id: 'charge' }, { id: 'ship', dependsOn: ['charge'] }, refund);
      await report('w:charge', 'succeeded');
      await report('w:ship', 'failed');
      await report('w:refund', 'succeeded');
    },
  },
  needsRetry: {
    refuses: ['rerun'],
    message: /could do its work twice/,
    story: ({ fail }) => fail('a'),
  },
  separateRollback: {
    refuses: ALL,
    message: /refund has run after the failure/,
    override: AFTER_ROLLBACK,
    // Only a task that cannot be retried comes this far in a rerun.
    async story({ fail, succeed }) {
      await fail('a', PRICE);
      await succeed('refund', after('a', 'ranAndFailed'));
      await succeed('newer', PRICE);
    },
  },
  givenUp: {
    refuses: ['id', 'rerun', 'edit'],
    others: ['rerun', 'filter'],
    id: 'kids:0',
    workflowId: 'kids',
    message: /order no longer waits/,
    override: AFTER_ROLLBACK,
    story: ({ refundChild }) => refundChild(),
  },
  givenUpUnnamed: {
    refuses: UNNAMED,
    others: ['rerun'],
    id: 'kids:0',
    options: AFTER_ROLLBACK,
    message: /order no longer waits/,
    story: ({ refundChild }) => refundChild(),
  },
  outdatedMember: {
    refuses: ['id'],
    others: ['rerun', 'filter'],
    id: 'w:a',
    message: /input is out of date/,
    override: AFTER_ROLLBACK,
    story: outdateMember,
  },
  outdated: {
    refuses: RETRIES,
    options: AFTER_ROLLBACK,
    message: /newer task newer has the same unique key/,
    story: ({ fail, succeed }) => fail('a', PRICE).then(() => succeed('newer', PRICE)),
  },
  outdatedBelow: {
    refuses: RETRIES,
    others: COPIES,
    id: 'w',
    message: /would run its task w:a again/,
    override: { fresh: true },
    story: outdateMember,
  },
  maybeOutdated: {
    refuses: UNNAMED,
    others: ['rerun'],
    message: /may have succeeded/,
    async story({ fail, succeed, remove }) {
      await fail('a', PRICE);
      await succeed('newer', PRICE);
      await remove('newer');
    },
  },
  wrongState: {
    refuses: RETRIES,
    others: ['filter'],
    message: /succeeded/,
    story: ({ succeed }) => succeed('a'),
  },
  keyTaken: {
    refuses: ALL,
    // The edit of this test drops the key.
    others: ['edit'],
    message: /holder has (the|its) unique key/,
    story: takeKey,
  },
  noRoom: {
    refuses: ALL,
    others: ['rerun'],
    message: /maxPending/,
    async story({ call, fail, submit }) {
      await fail('a');
      await submit('b', { delay: '1h' });
      await call('updateQueue', { params: { id: 'work' }, body: { maxPending: 1 } });
    },
  },
  dependencyGone: {
    refuses: RETRIES,
    others: ['rerun'],
    message: /its dependency first, which is no longer kept/,
    async story({ fail, submit, remove }) {
      await fail('first');
      await submit('a', { dependsOn: ['first'] });
      await remove('first');
    },
  },
  deadlock: {
    refuses: RETRIES,
    others: ['rerun'],
    message: /group that runs in order/,
    async story({ call, submit, cancel }) {
      await call('upsertQueue', { params: { id: 'work' }, body: { ordered: true } });
      await submit('a', { group: 'g', delay: '1h' });
      await submit('b', { group: 'g', delay: '1h', ...after('a', 'finished') });
      await cancel('a');
    },
  },
  closedWorkflow: {
    refuses: RETRIES,
    others: ['rerun'],
    id: 'w:b',
    message: /its workflow w has succeeded/,
    async story({ flow, report }) {
      await flow({ id: 'a' }, { id: 'b', ...after('a', 'failed') });
      await report('w:a', 'succeeded');
    },
  },
};

async function forceAfterCharge({ submit, append, cancel }: Story): Promise<void> {
  await submit('a');
  await append('a', UNDOABLE);
  await cancel('a');
}

async function failLate({ sim, fail }: Story, id: string): Promise<void> {
  const deadline = sim.leader.replica.clusterMs() + 3000;
  await fail(id, { deadline });
  await sim.until(() => sim.leader.replica.clusterMs() > deadline, 'the deadline');
}

async function takeKey({ fail, submit }: Story): Promise<void> {
  await fail('a', { unique: 'k' });
  await submit('holder', { unique: 'k', delay: '1h' });
}

async function outdateMember({ flow, report, succeed }: Story): Promise<void> {
  await flow({ id: 'a', ...PRICE });
  await report('w:a', 'failed');
  await succeed('newer', PRICE);
}

const listCases = () =>
  Object.entries(CASES).map(([name, expected]) => {
    const reason: Reason = REASONS[name as keyof typeof REASONS];
    return { name, expected, reason };
  });

/** A story cannot reach every pair, because an earlier row often refuses first. A planted row can. */
t.test('each way in asks exactly the rows that must refuse it', async (t) => {
  const story = await open();
  const cases = listCases().filter(({ reason }) => reason.onlyApply === undefined);

  /** By check. A repeated copy begins as a new copy, so only the last check of a call counts. */
  const asked = new Map<Facts, Set<string>>();
  for (const { name, reason } of cases) {
    const original = { ...reason };
    t.teardown(() => void Object.assign(reason, original));
    const note = (facts: Facts, id: string): null => {
      if (id === 'a') asked.getOrInsert(facts, new Set()).add(name);
      return null;
    };
    const planted: Partial<Reason> = reason.check
      ? { check: (_, { id }, __, facts) => note(facts, id) }
      : { afterSearch: (facts, { id }) => note(facts, id) };
    Object.assign(reason, planted);
  }

  for (const options of [{}, AFTER_ROLLBACK])
    for (const way of WAYS)
      for (const [title, ask] of Object.entries(CALLS[way])) {
        await story.submit('cause', { delay: '1h' });
        await story.submit('a', { dependsOn: ['cause'] });
        await story.cancel('cause');

        asked.clear();
        await ask(story, { id: 'a', options });
        const isOverridden = ({ override = {} }: Case) =>
          'afterRollback' in override && 'afterRollback' in options;
        const expected = cases.filter(
          ({ expected }) => expected.refuses.includes(way) && !isOverridden(expected),
        );
        t.same(
          [...([...asked.values()].at(-1) ?? [])].sort(),
          expected.map(({ name }) => name).sort(),
          title,
        );

        for (const id of ['a', 'cause']) await toMessage(story.cancel(id));
        for (const id of ['a', 'cause']) await story.remove(id);
      }
});

for (const { name, expected, reason } of listCases())
  t.test(`the reason ${name}`, async (t) => {
    const { refuses, message, others = [], workflowId, override } = expected;
    t.same([...reason.ways].sort(), [...refuses].sort(), 'the row names its ways in');
    t.same(reason.override, Object.keys(override ?? {})[0], 'the row names its override');

    const story = await open();
    const returned = await expected.story(story);
    const request = {
      ...expected,
      id: typeof returned === 'string' ? returned : (expected.id ?? 'a'),
    };
    const ways = (['id', 'filter', 'rerun', 'edit'] as const).filter(
      (way) => !others.includes(way),
    );

    for (const way of ways.filter((way) => refuses.includes(way)))
      for (const [title, ask] of Object.entries(CALLS[way])) {
        const isUnforeseen = reason.onlyApply !== undefined && title.includes('dry run');
        if (isUnforeseen) t.equal(await ask(story, request), null, `${title} cannot tell`);
        else t.match(await ask(story, request), message, title);
      }
    if (workflowId !== undefined)
      for (const [title, ask] of Object.entries(CALLS.id))
        t.match(await ask(story, { id: workflowId }), message, `${title} of the workflow`);

    // The first call of a retry is its dry run, which leaves the story as it is.
    for (const way of ways) {
      const [title, ask] = must(Object.entries(CALLS[way])[0], 'each way has a call');
      if (!refuses.includes(way)) t.equal(await ask(story, request), null, `${title} passes`);
      else if (override !== undefined)
        t.notMatch(String(await ask(story, { ...request, options: override })), message, title);
    }
  });
