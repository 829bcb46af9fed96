/** Writes to the terminal: results to stdout, messages to stderr. */

import { fstatSync, statSync } from 'node:fs';
import { styleText } from 'node:util';
import { formatCount } from '../model/text/counts.ts';
import type { WallTime } from '../model/time.ts';
import { stringifyJson } from '../model/util/json-numbers.ts';
import { EXIT, ExitError, formatErrorMessage } from './exit.ts';

type Style = Parameters<typeof styleText>[0];
type Stream = NodeJS.WriteStream;

export const isTerminal = (stream: Stream): boolean => stream.isTTY === true;
const coloured = (stream: Stream): boolean =>
  isTerminal(stream) && (process.env['NO_COLOR'] ?? '') === '' && process.env['TERM'] !== 'dumb';

/** Whether stdout goes to /dev/null. */
function isStdoutDiscarded(): boolean {
  const stdout = fstatSync(process.stdout.fd);
  const nullDevice = statSync('/dev/null', { throwIfNoEntry: false });
  return stdout.isCharacterDevice() && stdout.rdev === nullDevice?.rdev;
}

/** A file or another program may depend on every byte, and nobody is there to read a notice. */
export const isStdoutCaptured = (): boolean => !process.stdout.isTTY && !isStdoutDiscarded();

/** Uses colour only on a terminal, and respects NO_COLOR. */
export function colorize(stream: Stream, style: Style, text: string): string {
  return coloured(stream) ? styleText(style, text, { validateStream: false }) : text;
}

export const terminalWidth = (stream: Stream): number =>
  isTerminal(stream) ? stream.columns || 80 : Number.POSITIVE_INFINITY;

export function print(line: string): void {
  process.stdout.write(`${line}\n`);
}

/** One JSON value on one line. */
export function printJson(value: unknown): void {
  print(stringifyJson(value));
}

export function printStderr(line: string): void {
  process.stderr.write(`${line}\n`);
}

/** Prints why the command fails, and ends it. */
export function failWith(line: string, exitCode: number = EXIT.failed): never {
  printStderr(line);
  throw new ExitError(exitCode);
}

/** The flag that makes a command print JSON instead of text for people. */
export interface JsonFlag {
  readonly json?: boolean | undefined;
}

/** Prints the result of a command: as JSON, or as text for people. */
export function printResult<Value>(
  { json }: JsonFlag,
  value: Value,
  text: string | ((value: Value) => string),
): void {
  if (json === true) printJson(value);
  else print(typeof text === 'string' ? text : text(value));
}

/** Prints a line of JSON for each item, or their text. Without items, `ifEmpty` goes to stderr. */
export function printList<Item>(
  { json }: JsonFlag,
  items: readonly Item[],
  format: (items: readonly Item[]) => string,
  ifEmpty?: string,
): void {
  if (json === true) for (const item of items) printJson(item);
  else if (items.length === 0 && ifEmpty !== undefined) printStderr(ifEmpty);
  else print(format(items));
}

interface OutputErrorPolicy {
  /** The part of the error message that says what continues although stdout has failed. */
  readonly whatContinues: string;
  /**
   * The exit code if the command succeeds apart from its output. With `own`, the failure of stdout
   * does not change the command's exit code.
   */
  readonly code: 'outputFailed' | 'own';
}
let outputErrorPolicy: OutputErrorPolicy | null = null;

/** Keeps the command running when stdout cannot be written. A later call replaces the text. */
export function continueOnOutputError(
  whatContinues: string,
  code: OutputErrorPolicy['code'] = 'outputFailed',
): void {
  outputErrorPolicy = { whatContinues, code };
}

/** Ends a command that only prints, because stdout cannot be written. */
export function exitOnOutputError(error: NodeJS.ErrnoException): never {
  if (error.code === 'EPIPE') process.exit(EXIT.ok);
  printStderr(formatErrorMessage('outputFailed', `stdout could not be written (${error.message})`));
  process.exit(EXIT.outputFailed);
}

/**
 * Handles errors of stdout and stderr. `quorate tasks | head` closes stdout, which is no error and
 * ends a command that only prints. Another error of stdout, such as a full disk, is reported once.
 * Errors of stderr are ignored.
 */
export function guardOutput(): void {
  let hasStdoutFailed = false;
  process.stdout.on('error', (error: NodeJS.ErrnoException) => {
    if (outputErrorPolicy === null) exitOnOutputError(error);
    if (error.code === 'EPIPE' || hasStdoutFailed) return;
    hasStdoutFailed = true;
    printStderr(
      formatErrorMessage(
        'outputFailed',
        `stdout could not be written (${error.message}); ${outputErrorPolicy.whatContinues}`,
      ),
    );
  });

  process.stderr.on('error', () => {});
  process.on('exit', (code) => {
    if (hasStdoutFailed && code === EXIT.ok && outputErrorPolicy?.code === 'outputFailed')
      process.exitCode = EXIT.outputFailed;
  });
}

const STATE_STYLE: Record<string, Style> = {
  pending: 'yellow',
  assigned: 'cyan',
  running: 'blue',
  succeeded: 'green',
  failed: 'red',
  cancelled: 'gray',
  ready: 'green',
  draining: 'yellow',
  lost: 'red',
  leader: 'green',
  follower: 'cyan',
  unreachable: 'red',
};

export const colorizeState = (state: string): string => {
  const style = STATE_STYLE[state];
  return style === undefined ? state : colorize(process.stdout, style, state);
};

export { formatBytes } from '../model/text/bytes.ts';
export { formatCount } from '../model/text/counts.ts';
export { formatDuration } from '../model/text/durations.ts';

export function formatMemory(miB: number): string {
  return miB >= 1024 && miB % 256 === 0 ? `${miB / 1024} GiB` : `${formatCount(miB)} MiB`;
}

export const formatTime = (wallMs: WallTime): string =>
  new Date(wallMs).toISOString().replace('T', ' ');
