/**
 * The output of attempts: in memory, on disk, and when it is read.
 *
 * An *epoch* is the number that identifies an attempt. In a response, `from` and `to` are byte
 * offsets, and `outputSegments` has the lengths of alternating stretches of stdout and stderr.
 */
import { readdirSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { splitByStream } from '../../../../src/client/tasks/output.ts';
import type { LogResponse } from '../../../../src/protocol/schemas/logs.ts';
import { silentLogger } from '../../../../src/shared/logger.ts';
import { AttemptOutput, OUTPUT_BYTES } from '../../../../src/worker/executors/output.ts';
import { TaskLogs } from '../../../../src/worker/tasks/logs.ts';
import t, { type Test } from '../../../support/exact-tap.ts';
import { ManualClock, settle } from '../../../support/manual-clock.ts';
import { assignment } from '../../../support/worker/helpers.ts';
import { folder } from '../../../support/worker/programs.ts';

const HOUR_MS = 3_600_000;
/** The second argument of `TaskLogs.end`. By default, an attempt has succeeded. */
const [SUCCEEDED, FAILED] = [true, false];

/** A directory for logs. Each call of `startWorker` opens it as a new worker process would. */
function createDisk(t: Test, maxBytes = 10 << 20) {
  const clock = new ManualClock();
  const directory = folder(t);
  const startWorker = (): TaskLogs => {
    const logs = new TaskLogs(clock, silentLogger);
    logs.storeIn(directory, maxBytes);
    t.teardown(() => logs.close());
    return logs;
  };
  return { clock, directory, startWorker };
}

/** Reads once, without waiting for output. A negative `from` counts from the end. */
const readPage = (logs: TaskLogs, epoch: number, from = 0): Promise<LogResponse> =>
  logs.read({ taskId: assignment(epoch).taskId, epoch, from, waitMs: 0 });

/**
 * Reads until the log ends or has nothing new. Returns the output of each stream, and the number of
 * lost bytes.
 */
async function readAll(
  logs: TaskLogs,
  epoch: number,
): Promise<{ out: string; err: string; lostBytes: number; finished: boolean }> {
  const [out, err]: [Buffer[], Buffer[]] = [[], []];
  let lostBytes = 0;
  for (let from = 0; ;) {
    const response = await readPage(logs, epoch, from);
    if (response === null) throw new Error('the worker has no such log');
    lostBytes += response.from - from;
    for (const { stream, bytes } of splitByStream(response))
      (stream === 'stdout' ? out : err).push(bytes);
    if (response.finished || response.to === from)
      return {
        out: Buffer.concat(out).toString(),
        err: Buffer.concat(err).toString(),
        lostBytes,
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
    const waitMs = 1000;
    const answers: LogResponse[] = [];
    void output.read(0, waitMs, clock).then((response) => answers.push(response));
    await settle();
    t.same(answers, [], 'it waits');

    // The write ends between the two bytes of ü.
    output.write('stdout', Buffer.from('grün').subarray(0, 3));
    await settle();
    t.match(
      answers,
      [{ from: 0, to: 2, output: 'gr', finished: false }],
      'an incomplete character is held back',
    );

    output.write('stdout', Buffer.from('grün').subarray(3));
    output.write('stderr', Buffer.from('!'));
    t.match(await output.read(2, waitMs, clock), {
      from: 2,
      to: 6,
      output: 'ün!',
      outputSegments: [3, 1],
    });

    const late = output.read(6, waitMs, clock);
    await clock.advance(waitMs);
    t.match(await late, { from: 6, to: 6, output: '', finished: false });

    const last = output.read(6, waitMs, clock);
    output.end();
    t.match(await last, { from: 6, to: 6, finished: true });
    t.match(
      await output.read(0, 0, clock),
      { output: 'grün!', finished: true },
      'it can be read after the attempt has ended',
    );

    t.match(
      await output.read(-2, 0, clock),
      { from: 4, output: 'n!', finished: true },
      'the last bytes',
    );

    output.write('stdout', Buffer.from('too late'));
    t.equal(output.total, 6);
  },
);

t.test('output that fits into the memory buffer is not written to disk', async (t) => {
  const { directory, startWorker } = createDisk(t);
  const logs = startWorker();

  logs.begin(assignment(1)).write('stdout', Buffer.alloc(OUTPUT_BYTES, 'x'));
  t.same(readdirSync(directory), []);

  logs.end(assignment(1));
  t.match(await readAll(logs, 1), { out: 'x'.repeat(OUTPUT_BYTES), lostBytes: 0, finished: true });
});

t.test('longer output is read from disk, also after a restart', async (t) => {
  const { directory, startWorker } = createDisk(t);
  const logs = startWorker();

  const output = logs.begin(assignment(1));
  const written = { stdout: '', stderr: '' };
  for (let i = 0; i < 30_000; i++) {
    const stream = i % 3 === 0 ? 'stderr' : 'stdout';
    const line = `${i} ü\n`;
    written[stream] += line;
    output.write(stream, Buffer.from(line));
  }
  const expected = { out: written.stdout, err: written.stderr, lostBytes: 0 };
  t.equal(readdirSync(directory).length, 3, 'the bytes, their streams and their times');
  t.same(await readAll(logs, 1), { ...expected, finished: false });

  logs.end(assignment(1));
  t.same(await readAll(logs, 1), { ...expected, finished: true });
  t.same(await readAll(startWorker(), 1), { ...expected, finished: true });
});

t.test('a silent program has an empty log', async (t) => {
  const logs = createDisk(t).startWorker();
  const program = {
    ...assignment(1),
    run: { type: 'exec' as const, argv: ['true'], env: {}, cwd: null },
  };

  logs.begin(program);
  logs.end(program);
  t.match(await readPage(logs, 1), { output: '', finished: true });
});

t.test('with logRetention, even short output survives a restart', async (t) => {
  const { startWorker } = createDisk(t);
  const logs = startWorker();
  logs.begin({ ...assignment(1), logRetention: HOUR_MS }).write('stderr', Buffer.from('in short'));
  logs.end(assignment(1));

  const restarted = startWorker();
  t.same(await readAll(restarted, 1), { out: '', err: 'in short', lostBytes: 0, finished: true });
  t.match(await readPage(restarted, 1, -5), {
    from: 3,
    output: 'short',
    outputSegments: [0, 5],
    finished: true,
  });
  t.equal(await restarted.read({ taskId: 'another', epoch: 1, from: 0, waitMs: 0 }), null);
});

t.test('each attempt of a task has its own log, also after a restart', async (t) => {
  const { startWorker } = createDisk(t);
  const logs = startWorker();
  const taskId = 'retried';
  const epochs = [1, 2];
  for (const epoch of epochs) {
    const attempt = { ...assignment(epoch, taskId), logRetention: HOUR_MS };
    logs.begin(attempt).write('stdout', Buffer.from(`attempt ${epoch}`));
    logs.end(attempt);
  }

  for (const source of [logs, startWorker()]) {
    for (const epoch of epochs) {
      const page = await source.read({ taskId, epoch, from: 0, waitMs: 0 });
      t.equal(page?.output, `attempt ${epoch}`);
    }
  }
});

const LINE_BYTES = 1000;
const toLine = (number: number): string => `${String(number).padEnd(LINE_BYTES - 1)}\n`;

/**
 * A worker whose logs share the space for about 2000 lines. When that space is full, a log loses
 * its oldest part, which has at most 125 lines.
 */
function openSmallDisk(t: Test) {
  const maxBytes = 2000 * LINE_BYTES;
  const disk = createDisk(t, maxBytes);
  const logs = disk.startWorker();
  const outputs = new Map<number, AttemptOutput>();

  /** Appends numbered lines to the log of an attempt. The first call begins the attempt. */
  const writeLines = (epoch: number, count: number, { logRetention = 0 } = {}): void => {
    const output = outputs.get(epoch) ?? logs.begin({ ...assignment(epoch), logRetention });
    outputs.set(epoch, output);
    for (let left = count; left > 0; left--)
      output.write('stdout', Buffer.from(toLine(output.total / LINE_BYTES)));
  };

  /**
   * Asserts that a log has lost only its first lines, and that the disk is within its limit. Returns
   * how many lines are kept, to the nearest 100.
   */
  const checkKeptLines = async (epoch: number, source = logs): Promise<number> => {
    const { out, lostBytes } = await readAll(source, epoch);
    const lostLines = lostBytes / LINE_BYTES;
    const keptLines = (outputs.get(epoch) as AttemptOutput).total / LINE_BYTES - lostLines;
    t.ok(out === Array.from({ length: keptLines }, (_, i) => toLine(lostLines + i)).join(''));

    const { directory } = disk;
    const sizes = readdirSync(directory).map((name) => statSync(join(directory, name)).size);
    t.ok(sizes.reduce((sum, size) => sum + size) <= maxBytes);
    return Math.round(keptLines / 100) * 100;
  };

  return { ...disk, logs, writeLines, checkKeptLines };
}

t.test('long logs spare a short log, and share the remaining space equally', async (t) => {
  const { logs, writeLines, checkKeptLines } = openSmallDisk(t);
  const [short, long, later] = [1, 2, 3];
  writeLines(short, 200);
  logs.end(assignment(short), FAILED);

  writeLines(long, 5000);
  t.same([await checkKeptLines(short), await checkKeptLines(long)], [200, 1800]);

  writeLines(later, 5000);
  t.same([await checkKeptLines(long), await checkKeptLines(later)], [900, 900]);
});

t.test('on a full disk, the oldest finished log is deleted, even that of a failure', async (t) => {
  const { directory, logs, writeLines, checkKeptLines } = openSmallDisk(t);
  const [oldest, newer, running] = [1, 2, 3];
  const hasOldest = () => readdirSync(directory).some((name) => name.startsWith(`${oldest}-`));
  writeLines(oldest, 200);
  logs.end(assignment(oldest), FAILED);
  writeLines(newer, 1500);
  logs.end(assignment(newer), FAILED);
  t.ok(hasOldest());

  writeLines(running, 700);
  t.notOk(hasOldest());
  t.equal(await checkKeptLines(running), 700);
});

t.test('a log with logRetention does not give way to an ordinary log', async (t) => {
  const { logs, startWorker, writeLines, checkKeptLines } = openSmallDisk(t);
  const [ordinary, retained] = [1, 2];
  writeLines(ordinary, 2000);
  writeLines(retained, 1200, { logRetention: HOUR_MS });
  logs.end(assignment(retained));

  writeLines(ordinary, 5000);
  t.equal(await checkKeptLines(retained), 1200);
  t.equal(
    await checkKeptLines(ordinary, startWorker()),
    await checkKeptLines(ordinary),
    'the next process finds all parts',
  );
});

t.test('logs with logRetention give way once they have three quarters of the space', async (t) => {
  const { logs, writeLines, checkKeptLines } = openSmallDisk(t);
  const [ordinary, first, second] = [1, 2, 3];
  writeLines(ordinary, 300);
  logs.end(assignment(ordinary), FAILED);

  writeLines(first, 1200, { logRetention: HOUR_MS });
  logs.end(assignment(first));
  writeLines(second, 1000, { logRetention: HOUR_MS });

  // The two logs share the other 1700 lines, less the part that was dropped last.
  t.equal(await checkKeptLines(ordinary), 300);
  t.same([await checkKeptLines(first), await checkKeptLines(second)], [800, 800]);
});

t.test('a finished log is deleted after its logRetention, but at least a minute', async (t) => {
  const { clock, directory, logs, writeLines } = openSmallDisk(t);
  // The name of each file begins with the epoch.
  const listStoredEpochs = (): number[] =>
    [...new Set(readdirSync(directory).map((name) => Number.parseInt(name, 10)))].sort();
  const [brief, retained] = [1, 2];
  writeLines(brief, 200, { logRetention: 1000 });
  writeLines(retained, 200, { logRetention: HOUR_MS });
  for (const epoch of [brief, retained]) logs.end(assignment(epoch));
  t.same(listStoredEpochs(), [brief, retained]);

  // The worker looks for expired logs once a minute, so a deletion can take two minutes.
  await clock.advance(130_000);
  t.same(listStoredEpochs(), [retained]);

  await clock.advance(25 * HOUR_MS);
  t.same(listStoredEpochs(), []);
});

function beginShortLog(logs: TaskLogs, epoch: number): void {
  logs.begin(assignment(epoch)).write('stdout', Buffer.from('begun'));
}

// The cluster stores the short output of a success with its result, but may lack other output.
t.test('short output survives a restart, unless its attempt has succeeded', async (t) => {
  const { clock, startWorker } = createDisk(t, 100_000);
  const logs = startWorker();
  const [failed, running, succeeded] = [1, 2, 3];
  for (const epoch of [failed, running, succeeded]) beginShortLog(logs, epoch);
  logs.end(assignment(failed), FAILED);
  await clock.advance(HOUR_MS);
  logs.end(assignment(succeeded), SUCCEEDED);

  const restarted = startWorker();
  const read = async (epoch: number) => (await readPage(restarted, epoch))?.output;
  t.same(await Promise.all([failed, running, succeeded].map(read)), ['begun', 'begun', undefined]);
});

t.test('the logs of at most 1000 failed attempts are kept, for a day', async (t) => {
  const { clock, directory, startWorker } = createDisk(t, 100_000);
  const logs = startWorker();

  for (let epoch = 1; epoch < 1010; epoch++) beginShortLog(logs, epoch);
  for (let epoch = 1; epoch < 1010; epoch++) logs.end(assignment(epoch), FAILED);
  t.equal(readdirSync(directory).length, 3 * 1000, 'at most 1000 logs, of three files each');

  await clock.advance(25 * HOUR_MS);
  t.same(readdirSync(directory), []);
});
