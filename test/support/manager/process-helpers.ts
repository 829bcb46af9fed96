import { freePort as freePortBut } from '../../../src/cli/lib/processes/children.ts';
import { encodeFrameHeader, type FrameType } from '../../../src/manager/peers/frames.ts';
import type { Logger, LogLevel } from '../../../src/shared/logger.ts';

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
