/**
 * Parses the flags of a manager that are numbers. The name of a setting decides what its flag
 * accepts: `leaseMs` takes a duration such as 6s, `maxTaskBytes` takes a number or a size such as
 * 1MiB, and `maxWorkers` takes a whole number.
 */
import { parseDurationMs } from '../model/text/durations.ts';
import { type NamedFlags, nameOf } from '../protocol/flag-names.ts';
import { parseBytes } from '../protocol/sizes.ts';
import {
  ConfigError,
  DEFAULT_LIMITS,
  DEFAULT_TIMING,
  formatDurationFlag,
  type Limits,
  type Timing,
  toFlag,
} from './shared/config.ts';

type Bounds = readonly [minimum: number, maximum: number];
type Flags = NamedFlags & { readonly [name: string]: unknown };

export const DAY_MS = 86_400_000;
export const MIB = 1 << 20;

const TIMING_BOUNDS: Record<keyof Timing, Bounds> = {
  tickMs: [5, 1000],
  electionTicks: [3, 1000],
  heartbeatTicks: [1, 500],
  workerHeartbeatMs: [50, 60_000],
  leaseMs: [200, 600_000],
  writeTimeoutMs: [100, 600_000],
  flushIntervalMs: [0, 10_000],
  upgradeAfterMs: [0, 365 * DAY_MS],
  verifyIntervalMs: [0, 365 * DAY_MS],
};
const LIMIT_BOUNDS: Record<keyof Limits, Bounds> = {
  maxTaskBytes: [1024, 16 * MIB],
  maxBodyBytes: [1024, 512 * MIB],
  maxPendingCommands: [1, 10_000_000],
  maxPendingBytes: [MIB, 1 << 30],
  maxConnections: [1, 1_000_000],
  maxWorkers: [1, 1_000_000],
  maxFinishedTasks: [0, 100_000_000],
  taskRetentionMs: [0, 3650 * DAY_MS],
  retryWindowMs: [0, DAY_MS],
  lostNodeRetentionMs: [0, 3650 * DAY_MS],
  logRetentionBytes: [0, 4 * 1024 * MIB],
  maxReserveBytes: [0, 1024 * 1024 * MIB],
};

/** Throws ConfigError if a value is out of bounds, or if two values do not fit together. */
export function parseTimingAndLimits(options: Flags): { timing: Timing; limits: Limits } {
  const nameFlag = (flag: string): string => nameOf(options, flag);
  const timing = parseNumbers(options, DEFAULT_TIMING, TIMING_BOUNDS);
  const limits = parseNumbers(options, DEFAULT_LIMITS, LIMIT_BOUNDS);

  if (timing.electionTicks < 3 * timing.heartbeatTicks)
    throw new ConfigError(
      `${nameFlag('--election-ticks')} ${timing.electionTicks} must be at least three times ${nameFlag('--heartbeat-ticks')} ${timing.heartbeatTicks}, or one lost heartbeat can cause an election`,
    );
  if (timing.leaseMs < 2 * timing.workerHeartbeatMs)
    throw new ConfigError(
      `${nameFlag('--lease')} ${formatDurationFlag(timing.leaseMs)} must be at least twice ${nameFlag('--worker-heartbeat')} ${formatDurationFlag(timing.workerHeartbeatMs)}, or a node is lost after one lost report`,
    );
  if (limits.maxBodyBytes < limits.maxTaskBytes)
    throw new ConfigError(
      `${nameFlag('--max-body-bytes')} ${limits.maxBodyBytes} must be at least ${nameFlag('--max-task-bytes')} ${limits.maxTaskBytes}`,
    );

  return { timing, limits };
}

function parseNumbers<Values extends Record<string, number | null>>(
  options: Flags,
  defaults: Values,
  bounds: Record<keyof Values, Bounds>,
): Values {
  const values: Record<string, number | null> = { ...defaults };
  for (const [name, range] of Object.entries<Bounds>(bounds)) {
    const given = parseNumber(options, name, range);
    if (given !== null) values[name] = given;
  }
  return values as Values;
}

/** Parses the flag for the setting `name`. Returns null if that flag was not given. */
export function parseNumber(
  options: Flags,
  name: string,
  [minimum, maximum]: Bounds,
): number | null {
  const text = options[name.replace(/Ms$/, '')];
  if (text === undefined) return null;

  const value = toNumber(name, text);
  if (value >= minimum && value <= maximum) return value;

  const expected = isDuration(name)
    ? `a duration with a unit, from ${formatDurationFlag(minimum)} to ${formatDurationFlag(maximum)}`
    : `a whole number from ${minimum} to ${maximum}`;
  throw new ConfigError(
    `${nameOf(options, toFlag(name))}: expected ${expected}, got ${quote(text)}`,
  );
}

/** Returns NaN if the text is not valid for this setting. */
function toNumber(name: string, text: unknown): number {
  if (isDuration(name)) return parseDurationMs(String(text));
  if (typeof text === 'string' && /^\d{1,15}$/.test(text)) return Number(text);
  if (name.includes('Bytes')) return parseBytes(String(text));
  return Number.NaN;
}

const isDuration = (name: string): boolean => name.endsWith('Ms');

/** Formats the value of a flag for an error message. */
export const quote = (text: unknown): string =>
  text === undefined ? 'nothing' : JSON.stringify(String(text).slice(0, 200));
