/** Guesses from its output why a program or container has failed. */

import { stripVTControlCharacters } from 'node:util';
import { type EncodedOutput, splitByStream } from '../../../../client/tasks/output.ts';
import type { StackFrame } from '../../../../model/task.ts';
import { formatFrame } from '../../../../model/tasks/error-text.ts';
import { parseStack } from '../../../../shared/v8-stack.ts';

export interface Frame extends Pick<StackFrame, 'functionName' | 'file' | 'column'> {
  /** The frame as the program's language prints it. */
  readonly text: string;
}

export function findUserFrame(frames: readonly StackFrame[]): Frame | null {
  const frame = frames.find(({ isUser }) => isUser);
  return frame === undefined ? null : { ...frame, text: formatFrame(frame) };
}

/** The reason for a failure, as found in the program's own output. */
export interface Diagnosis {
  /** The type of its exception, or empty. */
  readonly name: string;
  readonly message: string;
  readonly frame: Frame | null;
}

const MAX_CHARS = 8192;
const MAX_LINE_CHARS = 500;
/** A line that looks like an error counts only if it is this close to the end of the output. */
const LAST_LINES = 5;
const ERROR_LINE = /\b(?:error|fatal|failed|cannot|denied|refused)\b/i;
/** What tools write after the error itself. */
const TRAILER =
  /^(?:make(?:\[\d+\])?: |npm (?:error|ERR!) A complete log|exit status \d|Node\.js v\d|Aborted|quorate: no files were kept|Try '.* --help')/;

/** The last lines that have text, without colours. */
export const getLastLines = (output: string): string[] =>
  stripVTControlCharacters(output.slice(-MAX_CHARS))
    .split(/[\r\n]+/)
    .map((line) => line.slice(0, MAX_LINE_CHARS).trimEnd())
    .filter((line) => line !== '');

/**
 * Finds a crash report, or else the line that most likely has the error. After a signal only a
 * crash report counts, because the other output ends at a random point.
 */
export function diagnose(output: EncodedOutput, wasKilled: boolean): Diagnosis | null {
  // Look at stderr first, because stdout is often buffered and then appears after the error.
  const stderr = splitByStream(output).filter(({ stream }) => stream === 'stderr');
  const stderrText = Buffer.concat(stderr.map(({ bytes }) => bytes)).toString();
  const streams = [stderrText, output.output].map(getLastLines).filter((lines) => lines.length > 0);

  for (const lines of streams) {
    const report = findPanic(lines) ?? (wasKilled ? null : findException(lines));
    if (report !== null) return report;
  }
  if (wasKilled) return null;

  const ends = streams.map((lines) =>
    lines.filter((line) => !TRAILER.test(line)).slice(-LAST_LINES),
  );
  const errorLines = ends.map((lines) => lines.findLast((line) => ERROR_LINE.test(line)));
  const lastLines = ends.map((lines) => lines.at(-1));
  const message = errorLines.find(Boolean) ?? lastLines.find(Boolean);
  return message === undefined ? null : { name: '', message: message.trim(), frame: null };
}

const RUST_PANIC = /^thread .* panicked at /;
const OTHER_PANIC = /^(?:panic|fatal error|FATAL ERROR): |: Assertion .* failed/;

/**
 * Finds a panic of Go or Rust, an out-of-memory crash of V8, or a failed assert of C. Rust prints
 * its message on the line after `panicked at`.
 */
function findPanic(lines: readonly string[]): Diagnosis | null {
  const rustIndex = lines.findLastIndex((line) => RUST_PANIC.test(line));
  const message =
    rustIndex >= 0 ? lines[rustIndex + 1] : lines.findLast((line) => OTHER_PANIC.test(line));
  if (message === undefined) return null;
  // V8 words its out-of-memory crash in several ways, so keep only the part that they share.
  return {
    name: '',
    message: /JavaScript heap out of memory/.exec(message)?.[0] ?? message,
    frame: null,
  };
}

const PYTHON_FRAME = /^ {2}File "(.*)", line \d+(?:, in (.*))?$/;
const PYTHON_LIBRARY = /(?:site|dist)-packages|\/lib\/python\d|^<frozen/;
/** Node.js and the JVM. */
const AT_FRAME = /^(?: {4}|\t)at /;
/** Captures the type and the message from a line such as `TypeError [CODE]: message`. */
const EXCEPTION = /^(?:Exception in thread ".*" |Caused by: )?([\w.$]+)(?: \[\w+\])?(?:: (.*)|:?)$/;
/** An exception followed by more unindented lines than this was handled, and is not the cause. */
const MAX_LINES_AFTER = 5;

/** Python prints an exception after its stack frames. Node.js and the JVM print it before them. */
function findException(lines: readonly string[]): Diagnosis | null {
  const last = lines.findLastIndex((line) => PYTHON_FRAME.test(line) || AT_FRAME.test(line));
  const after = lines.slice(last + 1).filter((line) => /^\S/.test(line));
  if (last < 0 || after.length > MAX_LINES_AFTER) return null;

  const before = lines.slice(0, last + 1);
  const isPython = !AT_FRAME.test(lines[last] as string);
  if (isPython) return toDiagnosis(after[0] ?? '', findPythonFrame(before));

  const head = before.findLastIndex((line) =>
    /(?:Error|Exception)$/i.test(EXCEPTION.exec(line)?.[1] ?? ''),
  );
  if (head < 0) return null;
  const frames = parseStack(before.slice(head).join('\n'));
  return toDiagnosis(before[head] as string, findUserFrame(frames));
}

function toDiagnosis(line: string, frame: Frame | null): Diagnosis {
  const [, name = '', message = ''] = EXCEPTION.exec(line) ?? ['', '', line];
  return { name, message, frame };
}

/** Python prints the innermost frame last. */
function findPythonFrame(lines: readonly string[]): Frame | null {
  for (const line of lines.toReversed()) {
    const [, file, functionName = ''] = PYTHON_FRAME.exec(line) ?? [];
    if (file !== undefined && !PYTHON_LIBRARY.test(file))
      return { text: line.trim(), functionName, file, column: null };
  }
  return null;
}
