/** `quorate logs` prints the output of a task. `run` and `services logs` reuse parts of it. */

import { isUtf8 } from 'node:buffer';
import type { Command } from 'commander';
import type { Client } from '../../client/client.ts';
import { MAX_SPLIT_CHARACTER_BYTES } from '../../client/tasks/held-tail.ts';
import type { LogChunk, LogOptions } from '../../client/tasks/logs.ts';
import { toEpochMs } from '../../client/temporal.ts';
import { pluralize } from '../../model/text/counts.ts';
import { shell } from '../../model/text/shell.ts';
import { EXIT, ExitError, UsageError } from '../../terminal/exit.ts';
import { isStdoutCaptured, printJson, printStderr } from '../../terminal/output.ts';
import { parseSince } from '../lib/cluster-clock.ts';
import { type ClusterFlags, createClusterCommand, withClient } from '../lib/command.ts';
import { parseId, parseInteger } from '../lib/flags/parse.ts';
import { LogGaps } from '../lib/tasks/log-gaps.ts';
import { NEWLINE, printLog, printNotice } from '../lib/tasks/print-log.ts';
import { printStream } from '../lib/tasks/print-stream.ts';
import { createLinePrinter, type LogPrinter, WorkflowLogs } from '../lib/workflows/logs.ts';
import { followWorkflow } from '../lib/workflows/progress.ts';

export interface TimeFlags {
  readonly since?: string;
  readonly timestamps?: boolean;
}
export type TimeOptions = Pick<LogOptions, 'since' | 'timestamps'>;

export const addTimeOptions = (command: Command): Command =>
  command
    .option('-t, --timestamps', 'begin each line with the time at which it arrived, in UTC')
    .option(
      '--since <time>',
      'only the lines from this time on: 10m (ago), 14:05 (local time), or 2026-03-01T14:05:00Z',
    );

/**
 * Call this after a request to the cluster. A time such as `10m` is relative to the cluster's
 * clock, which is known only from a response.
 */
export const parseTimeFlags = ({ since, timestamps }: TimeFlags): TimeOptions => ({
  ...(since !== undefined && { since: parseSince(since) }),
  ...(timestamps === true && { timestamps }),
});

interface Flags extends ClusterFlags, TimeFlags {
  readonly follow?: boolean;
  readonly all?: boolean;
  readonly tail?: string;
  readonly stream?: boolean;
}

export const command = (): Command =>
  addTimeOptions(
    createClusterCommand(
      'logs',
      'What the task wrote to stdout is printed to stdout, and what it wrote to stderr is printed to stderr. For a workflow or array, each line is printed after the name of its task.',
    ),
  )
    .argument('<id>', 'the task, workflow or array')
    .option(
      '-f, --follow',
      'follow the output until the task is finished; Ctrl-C does not stop the task',
    )
    .option('-n, --tail <lines>', 'begin this many lines before the current end')
    .option(
      '--all',
      'begin with the first attempt instead of the latest attempt. --since also does this',
    )
    .option('--stream', 'print the chunks that the task has emitted, instead of its output')
    .addHelpText(
      'after',
      '\nThe last 64 KiB of the output stay with a finished task. To keep all of it on the node: quorate submit --log-retention 2d\nIf a part of the output is missing, and stdout is a file or a pipe, the exit code is 74.',
    )
    .action(async (taskId: string, flags: Flags) => {
      const task = parseId(taskId, 'task');
      if (flags.stream === true) return showStream(task, flags);

      const lines =
        flags.tail === undefined ? null : parseInteger(flags.tail, '--tail', 0, MAX_LINES);
      if (lines !== null && flags.all === true)
        throw new UsageError(
          '--tail begins in the latest attempt, and --all with the first one: use one of them',
        );
      // An invalid time is reported even if no manager responds.
      parseTimeFlags(flags);

      const gaps = new LogGaps(flags);
      await withClient(flags, (client) => showLog(client, task, lines, flags, gaps));
      // JSON has its gaps in the fields `skipped` and `missing`.
      if (gaps.hasGap && flags.json !== true && isStdoutCaptured())
        throw new ExitError(EXIT.outputFailed);
    });

/** `lines` is the value of --tail, or null for the whole log. */
async function showLog(
  client: Client,
  taskId: string,
  lines: number | null,
  flags: Flags,
  gaps: LogGaps,
): Promise<void> {
  const { attempts, finishedAt, state, kind } = await client.getTask(taskId);
  const times = parseTimeFlags(flags);
  // A position in a log is an attempt's number (`epoch`) and an offset. Zeros are the very start.
  const start = flags.all === true ? { after: { epoch: 0, from: 0 } } : {};
  const read = (id: string, { follow }: { follow: boolean }): AsyncIterable<LogChunk> => {
    if (lines !== null) return tail(client, id, lines, follow, times);
    return client.logs(id, { follow, ...times, ...start });
  };
  if (kind === 'workflow')
    return printWorkflow(client, taskId, flags, times, gaps, (id) => read(id, { follow: false }));

  if (attempts.length === 0 && finishedAt === null)
    printNotice(`${taskId} has not started; '${shell`quorate explain ${taskId}`}' shows why`);

  const chunks = read(taskId, { follow: flags.follow === true });
  if (flags.json === true) {
    for await (const chunk of chunks) printJson(toJson(chunk));
    return;
  }

  const hasOutput = await printLog(taskId, gaps.watch(taskId, chunks));
  if (hasOutput) return;

  const streamAdvice = (await hasStream(client, taskId))
    ? shell`; 'quorate logs --stream ${taskId}' shows the chunks that it has emitted`
    : '';
  if (times.since !== undefined) {
    const since = new Date(toEpochMs(times.since)).toISOString();
    printNotice(`${taskId} has written nothing since ${since} (${state})${streamAdvice}`);
  } else if (streamAdvice !== '') {
    printNotice(`${taskId} has no output (${state})${streamAdvice}`);
  } else if (finishedAt !== null) {
    printNotice(`${taskId} has written nothing (${state})`);
  }
}

async function hasStream(client: Client, id: string): Promise<boolean> {
  try {
    for await (const { type } of client.stream(id, { follow: false })) return type === 'chunk';
  } catch {
    // The log has been read, so the command must not fail if the task has just been purged.
  }
  return false;
}

async function showStream(id: string, flags: Flags): Promise<void> {
  for (const name of ['tail', 'all', 'since', 'timestamps'] as const) {
    if (flags[name] !== undefined)
      throw new UsageError(`--${name} does not apply to a stream: leave out --${name} or --stream`);
  }

  await withClient(flags, async (client) => {
    const events = client.stream(id, { follow: flags.follow === true });
    if (flags.json === true) for await (const event of events) printJson(event);
    else await printStream(id, events);
  });
}

const toJson = ({ bytes, ...chunk }: LogChunk) => ({
  ...chunk,
  text: bytes.toString(),
  ...(isUtf8(bytes) ? {} : { base64: bytes.toString('base64') }),
});

async function printWorkflow(
  client: Client,
  id: string,
  { follow = false, json = false }: Flags,
  times: TimeOptions,
  gaps: LogGaps,
  readEarlier: (id: string) => AsyncIterable<LogChunk>,
): Promise<void> {
  const createPrinter = (name: string, task: string): LogPrinter =>
    json
      ? {
          push: (chunk) => printJson({ task, name, ...toJson(chunk) }),
          notice: (text) => printStderr(`${name}: ${text}`),
          flush: () => {},
        }
      : createLinePrinter(name, (text, stream) => process[stream].write(`${text}\n`));
  const logs = { follow, createPrinter, readEarlier, times, gaps };
  if (follow) {
    await followWorkflow(client, id, { isQuiet: true, logs });
    return;
  }

  let purged = 0;
  await new WorkflowLogs(client, id, logs).print(({ state }) => {
    if (state === null) purged++;
  });
  if (purged === 0) return;

  printStderr(`${id}: the output of ${pluralize(purged, 'purged task')} is gone`);
  gaps.noteLoss();
}

export const MAX_LINES = 1_000_000;
/** The first and the largest amount of output in which `tail` looks for its lines. */
const MIN_TAIL_BYTES = 64 << 10;
const MAX_TAIL_BYTES = 256 << 20;

/** Returns the offset at which the last `lines` lines begin, or 0 if there are no earlier lines. */
function findStartOfLastLines(bytes: Buffer, lines: number): number {
  if (lines === 0) return bytes.length;

  // A newline at the end belongs to the last line.
  let lineEnd = bytes.at(-1) === NEWLINE ? bytes.length - 1 : bytes.length;
  for (let found = 0; found < lines; found++) {
    if (lineEnd <= 0) return 0;
    lineEnd = bytes.lastIndexOf(NEWLINE, lineEnd - 1);
  }
  return lineEnd + 1;
}

/**
 * Reads the end of the output. The API counts bytes instead of lines, so this asks for more and
 * more bytes until they hold enough lines. `excessBytes` of the chunks come before those lines.
 */
async function readEnd(client: Client, task: string, lines: number, times: TimeOptions) {
  let chunks: LogChunk[] = [];
  for (let wantedBytes = MIN_TAIL_BYTES; wantedBytes <= MAX_TAIL_BYTES; wantedBytes *= 8) {
    chunks = [];
    for await (const chunk of client.logs(task, { last: wantedBytes, ...times }))
      chunks.push(chunk);

    const bytes = Buffer.concat(chunks.map((chunk) => chunk.bytes));
    const excessBytes = findStartOfLastLines(bytes, lines);
    if (excessBytes > 0) return { chunks, excessBytes };

    const hasLostBeginning = (findFirstOutput(chunks)?.skipped ?? 0) > 0;
    if (hasLostBeginning) break;
    const hasAllThatIsLeft = bytes.length < wantedBytes - MAX_SPLIT_CHARACTER_BYTES;
    if (hasAllThatIsLeft) return { chunks, excessBytes };
  }
  return { chunks: reportEarlierBytes(chunks), excessBytes: 0 };
}

const findFirstOutput = (chunks: readonly LogChunk[]): LogChunk | undefined =>
  chunks.find(({ bytes }) => bytes.length > 0);

/**
 * Reports all bytes before the chunks as missing. Nobody knows how many of them the wanted lines
 * had, and the client has counted only those within the amount that `readEnd` happened to ask for.
 */
function reportEarlierBytes(chunks: readonly LogChunk[]): LogChunk[] {
  const first = findFirstOutput(chunks);
  return chunks.map((chunk) =>
    chunk === first ? { ...chunk, skipped: chunk.next.from - chunk.bytes.length } : chunk,
  );
}

/** Yields the last lines of the current output, and with `follow` everything after them. */
export async function* tail(
  client: Client,
  task: string,
  lines: number,
  follow: boolean,
  times: TimeOptions = {},
): AsyncGenerator<LogChunk> {
  const { chunks, excessBytes } = await readEnd(client, task, lines, times);
  const lastChunk = chunks.at(-1);

  let bytesToSkip = excessBytes;
  for (const chunk of chunks) {
    if (bytesToSkip === 0) {
      yield chunk;
      continue;
    }

    // A gap before this chunk lies before the wanted lines, so it is not reported. The last chunk
    // stays even without wanted lines, because the last chunk says where the log continues.
    if (bytesToSkip < chunk.bytes.length || chunk === lastChunk)
      yield { ...chunk, bytes: chunk.bytes.subarray(bytesToSkip), skipped: 0 };
    bytesToSkip = Math.max(0, bytesToSkip - chunk.bytes.length);
  }

  if (follow)
    yield* client.logs(task, {
      follow,
      ...times,
      ...(lastChunk && { after: lastChunk.next }),
    });
}
