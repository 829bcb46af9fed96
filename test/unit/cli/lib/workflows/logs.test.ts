/** The output of a workflow's tasks, from a scripted cluster. */
import { setImmediate } from 'node:timers/promises';
import { createLinePrinter, WorkflowLogs } from '../../../../../src/cli/lib/workflows/logs.ts';
import type { LogOptions } from '../../../../../src/client/tasks/logs.ts';
import { QuorateError } from '../../../../../src/protocol/errors.ts';
import type { WorkflowTask } from '../../../../../src/protocol/schemas/workflows.ts';
import t from '../../../../support/exact-tap.ts';

const CHUNK_BYTES = 65_536;
const RUNNING = { state: 'running', startedAt: 1, finishedAt: null } as const;
const ENDED = { state: 'succeeded', startedAt: 1, finishedAt: 2 } as const;

/**
 * Follows the workflow w. A test puts its members into `tasks`, and each call of `print` returns
 * the lines that are new. `reads` counts the requests for logs.
 */
function follow() {
  const tasks = new Map<string, Partial<WorkflowTask> & { log?: Buffer }>();
  const reads = { total: 0, open: 0, mostOpen: 0 };
  let lines: string[] = [];
  const client = {
    workflows: {
      async *listTasks(parent: string) {
        for (const [id, task] of tasks)
          if (id.slice(0, id.lastIndexOf(':')) === parent)
            yield { id, dependsOn: [], isArray: false, ...task } as WorkflowTask;
      },
    },
    async *logs(id: string, { after }: LogOptions = {}) {
      reads.total++;
      reads.open++;
      reads.mostOpen = Math.max(reads.mostOpen, reads.open);
      await setImmediate();
      reads.open--;
      const log = tasks.get(id)?.log;
      if (log === undefined) throw new QuorateError('taskNotFound', 'it was purged');
      for (let from = after?.from ?? 0; from < log.length; from += CHUNK_BYTES) {
        const bytes = log.subarray(from, from + CHUNK_BYTES);
        const next = { epoch: 1, from: from + bytes.length };
        const attempt = { attempt: 1, epoch: 1, nodeId: 'w1' };
        yield { ...attempt, stream: 'stdout' as const, bytes, skipped: 0, missing: null, next };
      }
    },
  };

  const logs = new WorkflowLogs(client, 'w', {
    follow: true,
    createPrinter: (name) => createLinePrinter(name, (text) => lines.push(...text.split('\n'))),
  });
  const print = async (): Promise<string[]> => {
    lines = [];
    await logs.print();
    return lines;
  };
  return { tasks, reads, print };
}

t.test('an empty log is not fetched', async (t) => {
  const { tasks, reads, print } = follow();
  tasks.set('w:a', { ...ENDED, hasEmptyLog: true });
  tasks.set('w:b', { ...ENDED, log: Buffer.from('b\n') });
  t.strictSame(await print(), ['b | b']);
  t.equal(reads.total, 1);
});

t.test('lines stay whole, and are printed once', async (t) => {
  const { tasks, reads, print } = follow();
  const log = Buffer.from('one\ntwö\nthree');
  // The log ends between the two bytes of the ö.
  tasks.set('w:a', { ...RUNNING, log: log.subarray(0, 7) });
  tasks.set('w:b', { ...ENDED, log: Buffer.from('b\n') });
  t.strictSame(await print(), ['a | one', 'b | b']);

  tasks.set('w:a', { ...ENDED, log });
  t.strictSame(await print(), ['a | twö', 'a | three']);
  t.strictSame(await print(), []);
  t.equal(reads.total, 3, 'an ended task is not read again');

  tasks.set('w:b', { ...ENDED, finishedAt: 3, log: Buffer.from('b\nretried\n') });
  t.strictSame(await print(), ['b | retried']);
});

t.test('elements come after the last line of their dependency', async (t) => {
  const { tasks, print } = follow();
  const dependsOn = [{ id: 'w:build', on: 'succeeded' as const }];
  tasks.set('w:build', { ...RUNNING, log: Buffer.alloc(0) });
  tasks.set('w:test', { ...RUNNING, state: 'pending', startedAt: null, isArray: true, dependsOn });
  tasks.set('w:test:1', { ...ENDED, log: Buffer.from('shard\n') });
  t.strictSame(await print(), []);

  tasks.set('w:build', { ...ENDED, log: Buffer.from('built\n') });
  t.strictSame(await print(), ['build | built', 'test:1 | shard']);
});

t.test('all of 1,000 running tasks are shown, with 8 requests at once', async (t) => {
  const { tasks, reads, print } = follow();
  const indexes = Array.from({ length: 1000 }, (_, index) => index);
  for (const index of indexes) tasks.set(`w:${index}`, { ...RUNNING, log: Buffer.from('x\n') });

  t.strictSame(
    await print(),
    indexes.map((index) => `${index} | x`),
  );
  t.equal(reads.mostOpen, 8);
});

t.test('neither a flood nor an unreadable log holds up the others', async (t) => {
  const { tasks, print } = follow();
  const log = Buffer.from(`${'x'.repeat(1023)}\n`.repeat(3072));
  tasks.set('w:flood', { ...RUNNING, log });
  tasks.set('w:gone', RUNNING);
  tasks.set('w:quiet', { ...ENDED, log: Buffer.from('hi\n') });

  // One round prints only the first MiB of the flood, which is 1,024 of its 3,072 lines.
  t.strictSame((await print()).slice(1024), [
    'gone: error [taskNotFound]: it was purged',
    'quiet | hi',
  ]);

  tasks.set('w:flood', { ...ENDED, log });
  t.equal((await print()).length, 2048, 'the rest of the flood, and the notice only once');
});
