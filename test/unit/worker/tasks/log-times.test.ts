/** The times of log lines on a worker, and the copy of the lines on its stdout. */
import { readdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { Writable } from 'node:stream';
import { splitByTime } from '../../../../src/client/tasks/output.ts';
import { MAX_TIME_MARKS } from '../../../../src/model/tasks/output-times.ts';
import { type Logger, silentLogger } from '../../../../src/shared/logger.ts';
import { SecretMask } from '../../../../src/worker/executors/secret-mask.ts';
import { TaskLogs } from '../../../../src/worker/tasks/logs.ts';
import { OutputPrinter } from '../../../../src/worker/tasks/output-printer.ts';
import t, { type Test } from '../../../support/exact-tap.ts';
import { ManualClock, settle } from '../../../support/manual-clock.ts';
import { assignment } from '../../../support/worker/helpers.ts';
import { folder } from '../../../support/worker/programs.ts';

function openLogs(t: Test, clock: ManualClock, directory: string, printer?: OutputPrinter) {
  const logs = new TaskLogs(clock, silentLogger, printer);
  logs.storeIn(directory, 4 << 20);
  t.teardown(() => logs.close());
  return logs;
}

/** The pieces of the log of epoch 1, each as its time and its text. */
async function readTimes(logs: TaskLogs, since?: number): Promise<[number | null, string][]> {
  const pieces: [number | null, string][] = [];
  for (let from = 0; ;) {
    const filter = since === undefined ? null : { since };
    const response = await logs.read({ taskId: 't1', epoch: 1, from, waitMs: 0, ...filter });
    if (response === null || response.to === response.from) return pieces;
    for (const { time, bytes } of splitByTime(response)) {
      const last = pieces.at(-1);
      if (last !== undefined && last[0] === time) last[1] += bytes;
      else pieces.push([time, bytes.toString()]);
    }
    from = response.to;
  }
}

t.test('a line has the time of its first byte, and its bytes are unchanged', async (t) => {
  const clock = new ManualClock();
  const logs = openLogs(t, clock, folder(t));
  const output = logs.begin(assignment(1));
  const start = clock.wallMs();
  t.equal(output.result().outputTimes, undefined, 'no output has no times');

  output.write('stdout', Buffer.from('one\ntw'));
  await clock.advance(20);
  output.write('stdout', Buffer.from('o\nthree\n'));
  clock.wallOffsetMs -= 5;
  output.write('stderr', Buffer.from([0xff, 0x0a]));
  output.write('stdout', Buffer.from('from the engine\n'), start + 17);

  // `outputTimes` has pairs of a byte offset and a time, each relative to the previous pair.
  t.match(output.result(), {
    output: 'one\ntwo\nthree\n\ufffd\nfrom the engine\n',
    outputTimes: [0, start, 8, 20, 6, -5, 2, 2],
  });
  t.same((await readTimes(logs, start + 1))[0], [start + 20, 'three\n'], 'no line is cut');
  t.same(await readTimes(logs, start + 21), []);
});

t.test('times are found in memory, in every part on disk, and after a restart', async (t) => {
  const clock = new ManualClock();
  const directory = folder(t);
  const logs = openLogs(t, clock, directory);
  const output = logs.begin(assignment(1));
  const written: [number, string][] = [];
  for (let index = 0; index < 30_000; index++) {
    clock.wallOffsetMs += 3;
    const line = `line ${index} of a long log\n`;
    written.push([clock.wallMs(), line]);
    output.write(index % 100 === 0 ? 'stderr' : 'stdout', Buffer.from(line));
  }
  // Each part has three files.
  t.ok(readdirSync(directory).length > 6, 'the log has several parts');

  const expectTimes = async (source: TaskLogs): Promise<void> => {
    for (const index of [0, 1, 17_000, 29_000, 29_999]) {
      const found = await readTimes(source, (written[index]?.[0] as number) - 1);
      t.ok(JSON.stringify(found) === JSON.stringify(written.slice(index)), `from line ${index}`);
    }
    t.same(await readTimes(source, clock.wallMs() + 1), []);
  };
  await expectTimes(logs);

  const tail = splitByTime(output.result()).map(({ time, bytes }) => [time, bytes.toString()]);
  t.same(tail.slice(-2000), written.slice(-2000), 'the result has the times of its lines');

  // The attempt fails, and a new worker process opens the same directory.
  logs.end(assignment(1), false);
  await expectTimes(openLogs(t, clock, directory));

  // The files with the times are lost.
  for (const file of readdirSync(directory))
    if (file.endsWith('.times')) rmSync(join(directory, file));
  const old = await readTimes(openLogs(t, clock, directory), clock.wallMs());
  t.same(
    old.map(([time, text]) => [time, text.length]),
    [[null, output.total]],
    'a log without times is read whole',
  );
});

t.test('the times of very many short lines take bounded space', async (t) => {
  const clock = new ManualClock();
  const output = new TaskLogs(clock, silentLogger).begin(assignment(1));
  for (let index = 0; index < 100_000; index++) {
    clock.wallOffsetMs++;
    output.write('stdout', Buffer.from('\n'));
  }

  const result = output.result();
  t.equal(result.output.length, 65_536);
  t.ok((result.outputTimes?.length as number) <= 2 * MAX_TIME_MARKS);
  t.ok(output.heldBytes < 2 << 20);

  // The result has the last 65,536 lines, of one byte and one millisecond each. Neighbouring lines
  // share a time, so measure how far the end of each piece is from that time.
  let actual = clock.wallMs() - 65_535;
  const errors = splitByTime(result).map(({ time, bytes }) => {
    actual += bytes.length;
    return actual - (time as number);
  });
  t.ok(Math.max(...errors) <= 32, `each line is nearly right: ${Math.max(...errors)} ms`);
});

/** A stdout whose reader can stop. */
function createPrinter(clock: ManualClock) {
  const state = { text: '', isRead: true, resume: () => {}, warnings: [] as unknown[] };
  const stdout = new Writable({
    write(chunk: Buffer, _encoding, done) {
      state.text += chunk;
      if (state.isRead) done();
      else state.resume = done;
    },
  });
  const logger: Logger = {
    log: (_level, _message, fields) => void state.warnings.push(fields),
    child: () => logger,
  };
  const lines = (): Record<string, unknown>[] =>
    state.text.split('\n').flatMap((line) => (line === '' ? [] : JSON.parse(line)));
  return { state, stdout, lines, printer: new OutputPrinter(stdout, () => 'w1', clock, logger) };
}

t.test('printed output has whole, masked lines with their task', async (t) => {
  const clock = new ManualClock();
  const { lines, printer } = createPrinter(clock);
  const logs = new TaskLogs(clock, silentLogger, printer);
  const output = logs.begin(assignment(1));
  output.mask(new SecretMask({ KEY: 'hunter2-hunter2' }));

  const time = new Date(clock.wallMs()).toISOString();
  const bytes = Buffer.from('grün hunter2-hunter2\n\n');
  // The writes split both the ü and the secret.
  output.write('stdout', bytes.subarray(0, 3));
  output.write('stderr', Buffer.from('no line feed'));
  await clock.advance(10);
  output.write('stdout', bytes.subarray(3, 10));
  output.write('stdout', bytes.subarray(10));
  // A line is printed in parts of 16,384 UTF-16 units, and that limit falls inside the emoji.
  output.write('stdout', Buffer.from(`${'x'.repeat(16_383)}😀y\n`));
  logs.end(assignment(1));
  await settle();

  const source = { time, node: 'w1', taskId: 't1', attempt: 1, queue: 'h' };
  t.same(lines()[0], { ...source, stream: 'stdout', message: 'grün ***' });
  t.match(lines().slice(1, 4), [
    { message: '', time: new Date(clock.wallMs()).toISOString() },
    { message: 'x'.repeat(16_383), partial: true },
    { message: '😀y' },
  ]);
  t.same(lines().slice(4), [{ ...source, stream: 'stderr', message: 'no line feed' }]);
});

t.test('a stdout that nobody reads costs bounded memory, and only its own lines', async (t) => {
  const clock = new ManualClock();
  const { state, stdout, lines, printer } = createPrinter(clock);
  const output = new TaskLogs(clock, silentLogger, printer).begin(assignment(1));

  state.isRead = false;
  for (let index = 0; index < 2000; index++)
    output.write('stdout', Buffer.from(`${'x'.repeat(9999)}\n`));
  await settle();
  t.equal(output.total, 2e7);
  // Of these 20 MB, about 8 MiB may wait for the reader.
  t.ok(stdout.writableLength < 9 << 20);
  t.equal(state.warnings.length, 1);

  state.isRead = true;
  state.resume();
  await settle();
  output.write('stdout', Buffer.from('again\n'));
  await settle();
  t.equal(lines().at(-1)?.['message'], 'again');
  t.equal(lines().length + printer.droppedLines, 2001);
  t.same(state.warnings.slice(1), [{ droppedLines: printer.droppedLines }]);

  stdout.destroy(new Error('EPIPE'));
  output.write('stdout', Buffer.from('to a closed pipe\n'));
  await settle();
  t.equal(lines().length + printer.droppedLines, 2002);
});

t.test('the lines of an adopted container are not printed again', async (t) => {
  const clock = new ManualClock();
  const directory = folder(t);
  const before = openLogs(t, clock, directory).begin(assignment(1));
  before.write('stdout', Buffer.from('one\n'));
  before.persist();

  const { lines, printer } = createPrinter(clock);
  const after = openLogs(t, clock, directory, printer).begin(assignment(1));
  t.equal((await after.resumeStored())?.store.total, 4);
  after.write('stdout', Buffer.from('two\n'));
  await settle();
  t.match(lines(), [{ message: 'two' }]);
});
