import { PrintedOutput } from '../../../../src/cli/lib/tasks/printed-output.js';
import { NO_RESULT } from '../../../../src/model/task.js';
import type { TaskView } from '../../../../src/protocol/schemas/tasks.js';
import { AttemptOutput } from '../../../../src/worker/executors/output.js';
import { SecretMask } from '../../../../src/worker/executors/secret-mask.js';
import t from '../../../support/exact-tap.js';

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
