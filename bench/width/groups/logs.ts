/** Writing and reading the output of programs and handlers. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { statSync } from 'node:fs';
import type { HandlerContext } from '../../../src/index.ts';
import type { Job } from '../bull.ts';
import type { Group } from '../group.ts';
import {
  asProgram,
  bullmq,
  expectLines,
  type Measure,
  times,
  withPrepared,
  type Yardstick,
  yardstick,
} from '../rows.ts';

const LINE_BYTES = 100;
const PAGE_LINES = 10_000;

const PYTHON_HANDLERS = `
from quorate import handler

@handler
def pyPrint(count, context):
    for at in range(count): print(f"line {at} of the report")

@handler
def pyLog(count, context):
    for at in range(count): context.log(f"line {at} of the report")

@handler
def pyProgress(count, context):
    for at in range(count): context.progress(at / count)
`;

function lineAt(at: number): string {
  const line = `2027-01-01 INFO request ${at} for /orders/${(at * 7919) % 100_003} took ${at % 311} ms`;
  return line.padEnd(LINE_BYTES - 1, ' ok');
}

function log(count: number, context: HandlerContext): void {
  for (let at = 0; at < count; at++) context.log(`line ${at} of the report`);
}

export const logs: Group = async ({ site, bull, scaled, runBullProgram }) => {
  const { client } = site;
  const [lines, calls] = [scaled(1_000_000), scaled(20_000)];
  const size = `${(lines * LINE_BYTES) / 1e6} MB`;
  const program = ['cat', site.path('big.log')];

  site.writeFile('big.log', times(lines, (at) => `${lineAt(at)}\n`).join(''));
  site.writeFile('tasks.py', PYTHON_HANDLERS);
  await site.serveWorker(
    'programs',
    '--allow',
    'exec',
    '--handlers',
    'tasks.py',
    '--processes',
    '1',
  );
  await site.startWorker({ log });

  async function print(): Promise<string> {
    const { id } = await client.submit({ run: program, logRetention: '1h' });
    assert.equal((await client.waitFor(id)).state, 'succeeded');
    return id;
  }
  const printed = await print();

  async function readWithSdk(): Promise<void> {
    let read = 0;
    for await (const { bytes } of client.logs(printed)) read += bytes.length;
    assert.equal(read, lines * LINE_BYTES);
  }
  const printAll =
    (...args: string[]): Measure =>
    async () =>
      assert.equal(statSync(await site.cli(args)).size, lines * LINE_BYTES);

  const cat = yardstick('cat | cat', () => site.shell('cat big.log | cat'));
  const inOneJob = (call: (job: Job, at: number) => Promise<unknown>): Yardstick =>
    bullmq(async () => {
      const queue = bull.queue();
      const worker = bull.worker(queue, (job) => Promise.all(times(calls, (at) => call(job, at))));
      await Promise.all([once(worker, 'completed'), queue.add('x', 1)]);
    });
  const addLogs = inOneJob((job, at) => job.log(`line ${at} of the report`));
  const withLongLog = withPrepared(async () => {
    await bull.withRedis(async (redis) => {
      for (let from = 0; from < lines; from += PAGE_LINES)
        await redis.rpush(
          'bull:logged:1:logs',
          times(PAGE_LINES, (at) => lineAt(from + at)),
        );
    });
    return bull.queue('logged');
  });
  const getLogs = withLongLog(async (queue) => {
    for (let from = 0; from < lines; from += PAGE_LINES)
      assert.equal((await queue.getJobLogs('1', from, from + PAGE_LINES - 1)).count, lines);
  });
  const printLogs = (from: number): Yardstick =>
    asProgram(
      withLongLog(({ name }) =>
        runBullProgram(
          name,
          `for (let from = ${from}; from < ${lines}; from += ${PAGE_LINES})
           print((await queue.getJobLogs('1', from, from + ${PAGE_LINES - 1})).logs);`,
        ),
      ),
    );
  const printAllLogs = printLogs(0);

  return [
    [`a program prints ${size}`, print, cat],
    [`quorate run prints ${size}`, printAll('run', '--quiet', '--', ...program), cat],
    [`read ${size}, SDK`, readWithSdk, getLogs],
    [`read ${size}, quorate logs`, printAll('logs', printed), printAllLogs],
    [
      `read ${size}, quorate logs -t`,
      () => expectLines(site.cli(['logs', '-t', printed]), lines),
      printAllLogs,
    ],
    [
      'quorate logs -n 20',
      () => expectLines(site.cli(['logs', '-n', '20', printed]), 20),
      printLogs(lines - 20),
    ],
    [`a handler logs ${calls} lines`, () => client.run('log', calls), addLogs],
    [`a Python handler prints ${calls} lines`, () => client.run('pyPrint', calls), addLogs],
    [`a Python handler logs ${calls} lines`, () => client.run('pyLog', calls), addLogs],
    [
      `a Python handler reports progress ${calls} times`,
      () => client.run('pyProgress', calls),
      inOneJob((job, at) => job.updateProgress(at)),
    ],
  ];
};
