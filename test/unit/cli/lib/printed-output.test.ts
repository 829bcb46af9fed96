import { LogGaps } from '../../../../src/cli/lib/tasks/log-gaps.ts';
import { PrintedOutput } from '../../../../src/cli/lib/tasks/printed-output.ts';
import type { LogChunk } from '../../../../src/client/tasks/logs.ts';
import { NO_RESULT } from '../../../../src/model/task.ts';
import type { TaskView } from '../../../../src/protocol/schemas/tasks.ts';
import { AttemptOutput } from '../../../../src/worker/executors/output.ts';
import { SecretMask } from '../../../../src/worker/executors/secret-mask.ts';
import t from '../../../support/exact-tap.ts';

const toTask = (output: AttemptOutput) =>
  ({
    id: 't',
    attempts: [{ epoch: 1 }],
    result: { ...NO_RESULT, ...output.result() },
  }) as unknown as TaskView;

t.test('a gap that only the worker has seen counts', async (t) => {
  const output = new AttemptOutput();
  t.equal(new PrintedOutput().findDifference(toTask(output)), null);
  output.noteGap();
  t.match(new PrintedOutput().findDifference(toTask(output)), /gap/);
});

t.test('a log that could not be read at all counts as a gap', async (t) => {
  const output = new AttemptOutput();
  output.write('stdout', Buffer.from('rows'));
  t.match(new PrintedOutput().findDifference(toTask(output)), /gap/);
});

t.test('output from before a restart of the worker may have a masked secret', async (t) => {
  const store = { total: 4, read: () => Promise.reject(new Error('unreadable')) };
  const factory = { reopen: () => ({ store, writtenAt: 0 }) };
  const resume = async (secrets: Record<string, string>) => {
    const output = new AttemptOutput({} as never, factory as never);
    output.mask(new SecretMask(secrets));
    await output.resumeStored();
    return output.result().stdoutMasked;
  };
  t.equal(await resume({ USER_NAME: 'postgres' }), true);
  t.equal(await resume({}), false);
});

const toChunk = (text: string, fields: Partial<LogChunk> = {}) =>
  ({
    stream: 'stdout',
    bytes: Buffer.from(text),
    epoch: 1,
    skipped: 0,
    missing: null,
    ...fields,
  }) as LogChunk;

t.test(
  'stars count as a masked secret under a cluster version that cannot report one',
  async (t) => {
    const printed = new PrintedOutput();
    async function* chunks() {
      yield* [toChunk('OWNER TO *'), toChunk('*'), toChunk('*')];
    }
    for await (const _ of printed.count('t', chunks()));

    const task = { secrets: ['USER_NAME'] } as unknown as TaskView;
    const findUnder = (number: number) => {
      const cluster = { get: async () => ({ clusterVersion: { number } }) };
      return printed.findUnreportedMask({ cluster } as never, task);
    };
    t.match(await findUnder(10), /secret/);
    t.equal(await findUnder(11), null);
  },
);

t.test('a node that was silent for a while leaves no gap in a followed log', async (t) => {
  const hasGap = (follow: boolean, ...chunks: LogChunk[]) => {
    const gaps = new LogGaps({ follow });
    for (const chunk of chunks) gaps.note('t', chunk);
    return gaps.hasGap;
  };
  const notice = toChunk('', { missing: 'node w does not respond' });

  t.equal(hasGap(true, toChunk('one'), notice, toChunk('two')), false);
  t.equal(hasGap(true, toChunk('one'), notice, toChunk('two', { skipped: 5 })), true);
  t.equal(hasGap(true, toChunk('one'), notice, toChunk('again', { epoch: 2 })), true);
  t.equal(hasGap(false, notice, toChunk('the end')), true);
});

t.test("an array's element that was deleted meanwhile is not checked", async (t) => {
  const printed = new PrintedOutput();
  async function* noChunks(): AsyncGenerator<LogChunk> {}
  for (const id of ['deleted', 'kept']) await Array.fromAsync(printed.count(id, noChunks()));

  const fetchTasks = (code: string) => {
    const waitFor = async (id: string) => (id === 'kept' ? { id } : Promise.reject({ code }));
    return Array.fromAsync(printed.fetchTasks({ waitFor } as never, new AbortController().signal));
  };
  t.same(await fetchTasks('taskNotFound'), [{ id: 'kept' }]);
  await t.rejects(fetchTasks('noLeader'), { code: 'noLeader' });
});
