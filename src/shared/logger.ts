/* Logs go to stderr only through this file. Each record is a line of JSON, except on a terminal. */

import type { Writable } from 'node:stream';
import { inspect } from 'node:util';
import { pino } from 'pino';

/** How important a log record is. */
export type LogLevel = 'debug' | 'info' | 'warn' | 'error';
/** Receives log records: a message for people, and fields for programs. */
export interface Logger {
  /** Writes one record. If a logger that you have passed throws, the record is dropped. */
  log(level: LogLevel, message: string, fields?: Record<string, unknown>): void;
  /** Returns a logger that adds these fields to each record. */
  child(fields: Record<string, unknown>): Logger;
}

/**
 * Logs with pino, as `{ level, time, ...fields, message }`. A line that cannot be written (a full
 * disk, a closed pipe) is dropped and counted, and the process continues. When writing works again,
 * a line reports how many were dropped.
 */
export function stderrLogger(
  minimum: LogLevel,
  fields: Record<string, unknown> = {},
  stream: Writable & { readonly isTTY?: boolean } = process.stderr,
): Logger {
  let dropped = 0;
  const format = (line: string): string => (stream.isTTY ? formatRecord(JSON.parse(line)) : line);
  // Errors are handled in the callback of each write.
  if (!stream.listeners('error').includes(ignore)) stream.on('error', ignore);

  // If the report of dropped lines is lost too, all those lines must be counted again.
  const createPino = (level: LogLevel, linesAtStake: number) =>
    pino(
      {
        level,
        base: null,
        messageKey: 'message',
        timestamp: pino.stdTimeFunctions.isoTime,
        formatters: { level: (label) => ({ level: label }) },
      },
      { write: (line) => stream.write(format(line), (error) => onWritten(error, linesAtStake)) },
    );

  const onWritten = (error: unknown, linesAtStake: number): void => {
    if (error != null) {
      dropped += linesAtStake;
    } else if (dropped > 0) {
      createPino('warn', dropped).warn(
        { ...fields, dropped },
        'log lines were dropped: they could not be written',
      );
      dropped = 0;
    }
  };

  // We avoid pino's child loggers, because they write a field twice if a call repeats it.
  return adaptLogger(createPino(minimum, 1), fields);
}

/** Formats a record for a terminal. Fields with several lines, such as stacks, come below it. */
function formatRecord({ level, time, message, ...fields }: Record<string, unknown>): string {
  let head = `${new Date(String(time)).toTimeString().slice(0, 8)} ${level}  ${message} `;
  let body = '';
  for (const [name, value] of Object.entries(fields)) {
    const text = typeof value === 'string' ? value : JSON.stringify(value);
    if (text.includes('\n')) body += `\n${text}`;
    else head += ` ${name}=${text}`;
  }

  // Control characters in a task's error must not reach the terminal.
  return `${(head + body).replaceAll('\n', '\n  ').replace(/(?!\n)\p{Cc}/gu, '?')}\n`;
}

const ignore = (): void => {};

export const silentLogger: Logger = { log() {}, child: () => silentLogger };

/** Like `logger.child`, for fields whose values can change. They are read for each record. */
export const withCurrentFields = (logger: Logger, read: () => Record<string, unknown>): Logger => ({
  log: (level, message, fields) => logger.child(read()).log(level, message, fields),
  child: (fields) => withCurrentFields(logger, () => ({ ...read(), ...fields })),
});

type LogMethod = (message: never, ...args: never[]) => unknown;
/** The methods of `console`, pino, bunyan and winston. NestJS has `log` instead of `info`. */
export type ExternalLogger = { debug?: LogMethod; warn: LogMethod; error: LogMethod } & (
  | { info: LogMethod }
  | { log: LogMethod }
);

/** Adapts another logger to our interface. Without one, warnings and errors go to stderr. */
export function toLogger(
  logger: Logger | ExternalLogger | undefined,
  stderr: Writable = process.stderr,
): Logger {
  if (logger === undefined) return stderrLogger('warn', {}, stderr);
  return guardLogger('warn' in logger ? adaptLogger(logger, {}) : logger, stderr);
}

/**
 * A user's logger can throw or reject, for example because its stream has been closed. That must
 * not end the process, so the record is dropped. The first such error is reported on stderr.
 */
function guardLogger(root: Logger, stderr: Writable): Logger {
  let hasFailed = false;
  const onError = (error: unknown): void => {
    if (hasFailed) return;
    hasFailed = true;
    const message = 'the logger has thrown an error: records that it cannot take are dropped';
    stderrLogger('warn', {}, stderr).log('warn', message, { error: inspect(error) });
  };

  const guard = (logger: Logger): Logger => ({
    log(level, message, fields) {
      try {
        const result: unknown = logger.log(level, message, fields);
        if (result !== undefined) Promise.resolve(result).catch(onError);
      } catch (error) {
        onError(error);
      }
    },
    child(fields) {
      try {
        return guard(logger.child(fields));
      } catch (error) {
        onError(error);
        return guard(logger);
      }
    },
  });
  return guard(root);
}

function adaptLogger(external: ExternalLogger, fields: Record<string, unknown>): Logger {
  // pino and bunyan expect the fields first. They can be recognized by `child` and a missing `log`.
  const fieldsFirst = 'child' in external && !('log' in external);
  const methods = external as Partial<Record<LogLevel | 'log', (...args: unknown[]) => void>>;
  return {
    log(level, message, more) {
      const all = { ...fields, ...more };
      // The result is passed on, because the method may be async, and may reject.
      if (fieldsFirst) return methods[level]?.(all, message);
      if ('info' in external) return methods[level]?.(message, all);
      // NestJS reads a second argument as a stack or another message, so the fields go in the text.
      return methods[level === 'info' ? 'log' : level]?.(`${message} ${JSON.stringify(all)}`);
    },
    child: (more) => adaptLogger(external, { ...fields, ...more }),
  };
}
