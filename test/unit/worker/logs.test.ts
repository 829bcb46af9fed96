/** The output of attempts: in memory, on disk, and when it is read. */
import { readdirSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { splitByStream } from '../../../src/client/output.js';
import type { LogResponse } from '../../../src/protocol/schemas/logs.js';
import { silentLogger } from '../../../src/shared/logger.js';
import { AttemptOutput, OUTPUT_BYTES } from '../../../src/worker/executors/output.js';
import { TaskLogs } from '../../../src/worker/task/logs.js';
import t from '../../exact-tap.js';
import { ManualClock, settle } from '../../manual-clock.js';
import { assignment } from './helpers.js';
import { folder } from './programs.js';

const HOUR_MS = 3_600_000;

/**
 * Reads until the log ends or has nothing new. Returns the output of each stream, and the number of
 * lost bytes.
 */
async function readAll(
  read: (from: number) => Promise<LogResponse>,
  begin = 0,
): Promise<{ out: string; err: string; gone: number; finished: boolean }> {
  const [out, err]: [Buffer[], Buffer[]] = [[], []];
  let gone = 0;
  for (let from = begin; ; ) {
    const response = await read(from);
    if (response === null) throw new Error('the worker has no such log');
    gone += response.from - from;
    for (const { stream, bytes } of splitByStream(response))
      (stream === 'stdout' ? out : err).push(bytes);
    if (response.finished || response.to === from)
      return {
        out: Buffer.concat(out).toString(),
        err: Buffer.concat(err).toString(),
        gone,
        finished: response.finished,
      };
    from = response.to;
  }
}

t.test(
  'output can be read as it is written, from any offset, without splitting characters',
  async (t) => {
    const clock = new ManualClock();
    const output = new AttemptOutput();
    const answers: LogResponse[] = [];
    void output.read(0, 1000, clock).then((response) => answers.push(response));
    await settle();
    t.same(answers, [], 'it waits');

    output.write('stdout', Buffer.from('grün').subarray(0, 3));
    await settle();
    t.match(
      answers,
      [{ from: 0, to: 2, output: 'gr', finished: false }],
      'an incomplete character is held back',
    );

    output.write('stdout', Buffer.from('grün').subarray(3));
    output.write('stderr', Buffer.from('!'));
    t.match(await output.read(2, 1000, clock), {
      from: 2,
      to: 6,
      output: 'ün!',
      outputSegments: [3, 1],
    });

    const late = output.read(6, 1000, clock);
    await clock.advance(1000);
    t.match(await late, { from: 6, to: 6, output: '', finished: false });

    const last = output.read(6, 1000, clock);
    output.end();
    t.match(await last, { from: 6, to: 6, finished: true });
    t.match(
      await output.read(0, 0, clock),
      { output: 'grün!', finished: true },
      'it can be read after the attempt has ended',
    );

    t.match(
      await output.read(-2, 0, clock),
      { from: 4, output: 'n!'.slice(0, 2), finished: true },
      'the last bytes',
    );

    output.write('stdout', Buffer.from('too late'));
    t.equal(output.total, 6);
  },
);

t.test(
  'output that exceeds the memory buffer is read from disk, and short output stays in memory',
  async (t) => {
    const clock = new ManualClock();
    const logs = new TaskLogs(clock, silentLogger);
    const directory = folder(t);
    logs.storeIn(directory, 10 << 20);
    t.teardown(() => logs.close());
    const read = (epoch: number) => (from: number) =>
      logs.read({ taskId: 'task-1', epoch, from, waitMs: 0 });

    const short = logs.begin(assignment(1, 'task-1'));
    short.write('stdout', Buffer.alloc(OUTPUT_BYTES, 'x'));
    t.same(readdirSync(directory), [], 'short output stays in memory');
    logs.end(assignment(1, 'task-1'));
    t.match(await readAll(read(1)), { out: 'x'.repeat(OUTPUT_BYTES), gone: 0, finished: true });

    const long = logs.begin(assignment(2, 'task-1'));
    const expected = { stdout: '', stderr: '' };
    for (let i = 0; i < 30_000; i++) {
      const stream = i % 3 === 0 ? 'stderr' : 'stdout';
      const line = `${i} ü\n`;
      expected[stream] += line;
      long.write(stream, Buffer.from(line));
    }
    t.equal(readdirSync(directory).length, 3);
    t.same(await readAll(read(2)), {
      out: expected.stdout,
      err: expected.stderr,
      gone: 0,
      finished: false,
    });

    logs.end(assignment(2, 'task-1'));
    t.same(await readAll(read(2)), {
      out: expected.stdout,
      err: expected.stderr,
      gone: 0,
      finished: true,
    });

    const program = {
      ...assignment(9, 'task-1'),
      run: { type: 'exec' as const, argv: ['true'], env: {}, cwd: null },
    };
    logs.begin(program);
    logs.end(program);
    t.match(await read(9)(0), { output: '', finished: true }, 'a silent program has an empty log');

    // The worker restarts.
    const kept = logs.begin({ ...assignment(3, 'task-1'), logRetention: HOUR_MS });
    kept.write('stderr', Buffer.from('in short'));
    logs.end(assignment(3, 'task-1'));
    const restarted = new TaskLogs(clock, silentLogger);
    restarted.storeIn(directory, 10 << 20);
    t.teardown(() => restarted.close());
    const readLater = (epoch: number) => (from: number) =>
      restarted.read({ taskId: 'task-1', epoch, from, waitMs: 0 });

    t.same(await readAll(readLater(2)), {
      out: expected.stdout,
      err: expected.stderr,
      gone: 0,
      finished: true,
    });
    t.same(await readAll(readLater(3)), { out: '', err: 'in short', gone: 0, finished: true });
    t.match(await readLater(3)(-5), {
      from: 3,
      output: 'short',
      outputSegments: [0, 5],
      finished: true,
    });
    t.equal(await restarted.read({ taskId: 'another', epoch: 3, from: 0, waitMs: 0 }), null);
  },
);

t.test('logs on disk have a size limit, keep their end, and share the space', async (t) => {
  const clock = new ManualClock();
  const directory = folder(t);
  const open = (): TaskLogs => {
    const logs = new TaskLogs(clock, silentLogger);
    logs.storeIn(directory, 2_000_000);
    t.teardown(() => logs.close());
    return logs;
  };
  const logs = open();

  const outputs = new Map<number, AttemptOutput>();
  /** Each line has 1000 bytes, and begins with its number. */
  const toLine = (number: number): string => `${`${number}`.padEnd(999)}\n`;
  const write = (epoch: number, lines: number, logRetention = 0): void => {
    const output = outputs.get(epoch) ?? logs.begin({ ...assignment(epoch), logRetention });
    outputs.set(epoch, output);
    for (let left = lines; left > 0; left--)
      output.write('stdout', Buffer.from(toLine(output.total / 1000)));
  };

  /** How many lines can be read, to the nearest 100. They must be the last ones. */
  const countLines = async (epoch: number, from = logs): Promise<number> => {
    const { out, gone } = await readAll((at) =>
      from.read({ taskId: `t${epoch}`, epoch, from: at, waitMs: 0 }),
    );
    const lines = (outputs.get(epoch) as AttemptOutput).total / 1000 - gone / 1000;
    t.ok(out === Array.from({ length: lines }, (_, i) => toLine(gone / 1000 + i)).join(''));
    const used = readdirSync(directory).map((name) => statSync(join(directory, name)).size);
    t.ok(used.reduce((sum, size) => sum + size) <= 2_000_000);
    return Math.round(lines / 100) * 100;
  };

  const epochs = (): string[] =>
    [...new Set(readdirSync(directory).map((name) => name.split('-')[0] as string))].sort();

  write(1, 200);
  logs.end(assignment(1), false);
  write(2, 5000);
  t.same([await countLines(1), await countLines(2)], [200, 1800], 'a long log spares a short one');

  write(3, 5000);
  t.same([await countLines(2), await countLines(3)], [900, 900], 'a later log gets its share');

  write(4, 1200, HOUR_MS);
  logs.end(assignment(4));
  write(3, 5000);
  t.equal(await countLines(4), 1200, 'a log with logRetention does not give way to one without');
  t.equal(await countLines(3, open()), await countLines(3), 'the next process finds all parts');

  for (const epoch of [2, 3]) logs.end(assignment(epoch));
  write(5, 1000, HOUR_MS);
  t.same(
    [await countLines(4), await countLines(5)],
    [800, 800],
    'unless such logs have three quarters',
  );

  logs.end(assignment(5));
  await clock.advance(130_000);
  t.same(epochs(), ['4', '5'], 'a log without logRetention is deleted a minute after it ends');

  await clock.advance(25 * HOUR_MS);
  t.same(epochs(), []);
});

t.test('output that the cluster may not have survives the worker, within limits', async (t) => {
  const clock = new ManualClock();
  const directory = folder(t);
  const open = (): TaskLogs => {
    const logs = new TaskLogs(clock, silentLogger);
    logs.storeIn(directory, 100_000);
    t.teardown(() => logs.close());
    return logs;
  };
  const logs = open();
  const begin = (epoch: number): AttemptOutput => {
    const output = logs.begin(assignment(epoch));
    output.write('stdout', Buffer.from('begun'));
    return output;
  };

  const [failed, running, succeeded] = [1, 2, 3];
  for (const epoch of [failed, running, succeeded]) begin(epoch);
  logs.end(assignment(failed), false);
  await clock.advance(HOUR_MS);
  logs.end(assignment(succeeded), true);

  const restarted = open();
  const read = async (epoch: number) =>
    (await restarted.read({ taskId: `t${epoch}`, epoch, from: 0, waitMs: 0 }))?.output;
  t.same(await Promise.all([failed, running, succeeded].map(read)), ['begun', 'begun', undefined]);
  restarted.close();

  for (let epoch = 5; epoch < 1010; epoch++) begin(epoch);
  for (let epoch = 2; epoch < 1010; epoch++) logs.end(assignment(epoch), false);
  t.equal(readdirSync(directory).length, 3 * 1000, 'at most 1000 logs, of three files each');

  await clock.advance(25 * HOUR_MS);
  t.same(readdirSync(directory), []);
});
