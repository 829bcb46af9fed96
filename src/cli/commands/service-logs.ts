/** `quorate services logs` prints the output of all instances of a service as one stream. */
import type { Command } from 'commander';
import type { Client } from '../../client/client.ts';
import { QuorateError } from '../../protocol/errors.ts';
import { sleep, systemClock } from '../../shared/clock.ts';
import { EXIT, ExitError } from '../../terminal/exit.ts';
import { isStdoutCaptured, printResult, printStderr } from '../../terminal/output.ts';
import { sanitize } from '../../terminal/text.ts';
import { resolveId } from '../lib/application-names.ts';
import { type ClusterFlags, createClusterCommand, withClient } from '../lib/command.ts';
import { parseInteger, parseOptional } from '../lib/flags/parse.ts';
import { LogGaps } from '../lib/tasks/log-gaps.ts';
import { formatLineTime, LogLines } from '../lib/tasks/log-lines.ts';
import { describeGaps } from '../lib/workflows/logs.ts';
import {
  addTimeOptions,
  MAX_LINES,
  parseTimeFlags,
  type TimeFlags,
  type TimeOptions,
  tail,
} from './logs.ts';

interface Flags extends ClusterFlags, TimeFlags {
  readonly follow?: boolean;
  readonly tail?: string;
}

const DEFAULT_LINES = 20;
const ALL_LINES = null;

export const createLogsCommand = (): Command =>
  addTimeOptions(
    createClusterCommand(
      'logs',
      "Print the output of a service's instances and of its beforeRollout task. Each line shows the id of the task that wrote it.",
    ),
  )
    .argument('<name>', 'the service')
    .option(
      '-f, --follow',
      'keep printing output until Ctrl-C, including the output of new instances',
    )
    .option(
      '-n, --tail <lines>',
      'how many of the last lines to print for each instance (default: 20, or all with --since)',
    )
    .addHelpText(
      'after',
      '\nIf a part of the output is missing, and stdout is a file or a pipe, the exit code is 74.',
    )
    .action(async (name: string, flags: Flags) => {
      const { since } = parseTimeFlags(flags);
      const defaultLines = since === undefined ? DEFAULT_LINES : ALL_LINES;
      const lines = parseOptional(parseInteger, flags.tail, '--tail', 0, MAX_LINES) ?? defaultLines;
      const gaps = new LogGaps(flags);
      const options = { lines, follow: flags.follow === true, json: flags.json === true, gaps };

      await withClient(flags, async (client) => {
        const id = await resolveId(client, 'service', name);
        // --since is parsed again, now that a response has shown the cluster's clock.
        await printLogs(client, id, { ...options, times: parseTimeFlags(flags) });
      });
      // Unlike in `quorate logs`, this includes --json, whose lines have no field for a gap.
      if (gaps.hasGap && isStdoutCaptured()) throw new ExitError(EXIT.outputFailed);
    });

interface LogOptions {
  /** Null for all lines. */
  readonly lines: number | null;
  readonly times: TimeOptions;
  readonly follow: boolean;
  readonly json: boolean;
  readonly gaps: LogGaps;
}

/** How often --follow looks for new instances. */
const POLL_MS = 1000;

/**
 * Prints the log of each instance once. That includes the service's beforeRollout task, such as a
 * migration, and with --since the instances that have ended since that time.
 */
async function printLogs(client: Client, id: string, options: LogOptions): Promise<void> {
  const seen = new Set<string>();
  const printUnseen = async (ended: readonly string[], lines: number | null): Promise<void> => {
    for (const taskId of await listTasksWithOutput(client, id, ended)) {
      if (seen.has(taskId)) continue;
      seen.add(taskId);

      // The logs of running instances are followed side by side. All others are printed in turn.
      const printing = printInstanceLog(client, taskId, { ...options, lines });
      if (options.follow && !ended.includes(taskId))
        printing.catch((error: Error) => printStderr(`${taskId}: ${sanitize(error.message)}`));
      else await printing;
    }
  };

  const { since } = options.times;
  const ended = since === undefined ? [] : await listEndedInstances(client, id, Number(since));
  await printUnseen(ended, options.lines);

  while (options.follow) {
    await sleep(systemClock, POLL_MS);
    await printUnseen([], ALL_LINES);
  }
}

/** The beforeRollout task, the `ended` instances, and the current instances that have started. */
async function listTasksWithOutput(
  client: Client,
  serviceId: string,
  ended: readonly string[],
): Promise<string[]> {
  const { instances, beforeRolloutTaskId } = await client.services.get(serviceId);
  const beforeRollout = beforeRolloutTaskId === undefined ? [] : [beforeRolloutTaskId];
  const started = instances.filter(({ state }) => state !== 'pending').map(({ id }) => id);
  return [...beforeRollout, ...ended, ...started];
}

/** The instances that have crashed or were replaced since then, oldest first. */
async function listEndedInstances(
  client: Client,
  serviceId: string,
  since: number,
): Promise<string[]> {
  const ended: { id: string; finishedAt: number }[] = [];
  const instances = client.listTasks({ serviceId, since: new Date(since).toISOString() });
  for await (const { id, finishedAt, attempts } of instances) {
    const hasEndedSince = finishedAt !== null && finishedAt >= since;
    if (hasEndedSince && attempts.length > 0) ended.push({ id, finishedAt });
  }
  return ended.sort((a, b) => a.finishedAt - b.finishedAt).map(({ id }) => id);
}

async function printInstanceLog(
  client: Client,
  instance: string,
  { lines, follow, json, times, gaps }: LogOptions,
): Promise<void> {
  const output = new LogLines((stream, texts) => {
    for (const { text, time } of texts)
      printResult(
        { json },
        { instance, stream, text, ...(time !== undefined && { time }) },
        `${instance} | ${formatLineTime(time)}${sanitize(text)}`,
      );
  });

  try {
    const chunks =
      lines === null
        ? client.logs(instance, { follow, ...times })
        : tail(client, instance, lines, follow, times);
    for await (const chunk of gaps.watch(instance, chunks)) {
      for (const text of describeGaps(chunk, null)) printStderr(`${instance}: ${text}`);
      if (chunk.missing !== null) printStderr(`${instance}: ${sanitize(chunk.missing)}`);
      output.push(chunk);
    }
  } catch (error) {
    // taskNotFound is expected: the instance was replaced and deleted meanwhile.
    if (!(error instanceof QuorateError && error.code === 'taskNotFound')) throw error;
  }
  output.flush();
}
