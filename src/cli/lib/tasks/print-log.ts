/** Prints the log of one task as its program wrote it. */
import type { LogChunk } from '../../../client/tasks/logs.ts';
import { colorize, printStderr } from '../../../terminal/output.ts';
import { describeGaps } from '../workflows/logs.ts';
import { formatLineTime } from './log-lines.ts';

export const NEWLINE = 0x0a;

export const printNotice = (text: string): void =>
  printStderr(colorize(process.stderr, 'dim', text));

/**
 * Writes each chunk to its own stream, or to `to` if that is given. Notices go to stderr. Returns
 * false if there were no chunks.
 */
export async function printLog(
  task: string,
  chunks: AsyncIterable<LogChunk>,
  to: LogChunk['stream'] | null = null,
): Promise<boolean> {
  const report = (text: string): void => printNotice(`${task}: ${text}`);
  let previous: LogChunk | null = null;
  // Whether each stream has an unfinished line, whose rest must not get a second timestamp.
  const hasOpenLine = { stdout: false, stderr: false };
  const endOpenLines = (): void => {
    for (const stream of ['stdout', 'stderr'] as const) {
      if (hasOpenLine[stream]) process[to ?? stream].write('\n');
      hasOpenLine[stream] = false;
    }
  };

  for await (const chunk of chunks) {
    const { stream, bytes, missing } = chunk;
    for (const text of describeGaps(chunk, previous)) report(text);
    if (missing !== null) report(missing);

    // Node.js writes to files, pipes and terminals synchronously, so stdout and stderr keep their
    // order if both go to the same place.
    const target = process[to ?? stream];
    if (chunk.time === undefined) {
      if (bytes.length > 0) target.write(bytes);
    } else {
      // After a gap, and in a new attempt, a line begins even if the one before was not finished.
      if (chunk.epoch !== previous?.epoch || chunk.skipped > 0) endOpenLines();
      if (bytes.length > 0) {
        target.write(prefixLines(bytes, formatLineTime(chunk.time), hasOpenLine[stream]));
        hasOpenLine[stream] = bytes.at(-1) !== NEWLINE;
      }
    }
    previous = chunk;
  }

  return previous !== null;
}

/** Latin-1 has one character for each byte, so output that is not UTF-8 stays as it is. */
const prefixLines = (bytes: Buffer, prefix: string, hasOpenLine: boolean): Buffer =>
  Buffer.from(
    (hasOpenLine ? '' : prefix) + bytes.toString('latin1').replace(/\n(?!$)/g, `\n${prefix}`),
    'latin1',
  );
