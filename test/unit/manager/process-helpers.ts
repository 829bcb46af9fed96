import { setTimeout as delay } from 'node:timers/promises';
import { freePort as freePortBut } from '../../../src/cli/lib/processes/children.js';
import { encodeFrameHeader, type FrameType } from '../../../src/manager/peers/frames.js';
import type { Logger, LogLevel } from '../../../src/shared/logger.js';

/**
 * Resolves when the condition holds, or throws with `what` after `ms`. The default is long enough
 * for a slow machine.
 */
export async function until(
  condition: () => boolean | Promise<boolean>,
  what: string | (() => string),
  ms = 90_000,
): Promise<void> {
  const deadlineMs = performance.now() + ms;
  while (!(await condition())) {
    if (performance.now() > deadlineMs)
      throw new Error(`waited ${ms} ms in vain for: ${typeof what === 'string' ? what : what()}`);
    await delay(2);
  }
}

const taken = new Set<number>();

/**
 * A free port outside the ephemeral range. This process never hands it out twice, so its user can
 * close and reopen it.
 */
export const freePort = (): Promise<number> => freePortBut(taken, null);

/** A frame as it is sent between managers. */
export const frame = (type: FrameType, ...chunks: Uint8Array[]): Buffer =>
  Buffer.concat([encodeFrameHeader(type, chunks), ...chunks]);

export interface LogLine {
  readonly level: LogLevel;
  readonly message: string;
  readonly fields: Record<string, unknown>;
}

export function memoryLogger(): Logger & { readonly lines: LogLine[] } {
  const lines: LogLine[] = [];
  const make = (base: Record<string, unknown>): Logger & { readonly lines: LogLine[] } => ({
    lines,
    log: (level, message, fields = {}) => {
      lines.push({ level, message, fields: { ...base, ...fields } });
    },
    child: (fields) => make({ ...base, ...fields }),
  });
  return make({});
}
