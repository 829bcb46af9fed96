/**
 * Finds the two places at which a restarted worker joins three sources of a container's output:
 *
 *   the worker's stored log    1 2 3 4
 *   the engine's log               3 4 5 6 7 8
 *   a new attachment                       7 8 9 ...
 *
 * The sources have no positions in common, so their lines are compared. The text alone is not
 * enough, because a program may print the same line every few seconds. The time alone is not enough
 * either, because the engine and the worker each note their own time for a line. So a place must
 * fit both the texts and the times, and it counts only if no other place fits. Nothing is ever
 * guessed.
 *
 * stdout and stderr are joined separately, because the sources may interleave them differently.
 */
import type { WallTime } from '../../../../model/time.ts';
import type { OutputStream } from '../../exec/launcher.ts';
import type { LogLine } from './frames.ts';

/** How far apart the engine's and the worker's time of one line may be for the lines to match. */
export const TOLERANCE_MS = 1000;

export interface Line {
  /** One character for each byte, including the line feed. */
  readonly text: string;
  readonly at: WallTime;
}

export interface StreamLines {
  readonly lines: Line[];
  /** What follows the last line feed. */
  unfinished: string;
}

export function splitLines(chunks: Iterable<LogLine>): Record<OutputStream, StreamLines> {
  const streams: Record<OutputStream, StreamLines> = {
    stdout: { lines: [], unfinished: '' },
    stderr: { lines: [], unfinished: '' },
  };
  for (const { stream, bytes, loggedAt } of chunks) {
    const target = streams[stream];
    const texts = bytes.toString('latin1').split('\n');
    texts[0] = target.unfinished + texts[0];
    target.unfinished = texts.pop() ?? '';
    for (const text of texts) target.lines.push({ text: `${text}\n`, at: loggedAt });
  }
  return streams;
}

/** When the stored log ends, for both of its streams together. */
export interface StoredTimes {
  /** The time of the newest complete line. */
  readonly lastLineAt: WallTime;
  /** The time of the last write to the file. */
  readonly writtenAt: WallTime;
}

/**
 * Returns how many of the `logged` lines the stored log already has, or null if that is uncertain.
 * `logged` must begin two tolerances before `lastLineAt`, and its secrets must be masked.
 */
export function countStored(
  stored: readonly Line[],
  logged: readonly Line[],
  { lastLineAt, writtenAt }: StoredTimes,
): number | null {
  const recentAt = lastLineAt - TOLERANCE_MS;
  return findOnlyCount(logged, writtenAt + TOLERANCE_MS, (count) => {
    // The worker would have stored such an old line before it stored its newest line.
    const firstUnstored = logged[count];
    if (firstUnstored !== undefined && firstUnstored.at < recentAt) return false;

    // Compare backwards from this place, until one of the sources runs out.
    for (let back = 1; ; back++) {
      const storedLine = stored[stored.length - back];
      const loggedLine = logged[count - back];
      if (storedLine === undefined) return true;
      // Only an old line can lie before the part of the engine's log that was read.
      if (loggedLine === undefined) return storedLine.at < recentAt;
      if (storedLine.text !== loggedLine.text) return false;

      const wasLoggedTooEarly = loggedLine.at < storedLine.at - TOLERANCE_MS;
      if (storedLine.at >= recentAt && wasLoggedTooEarly) return false;
    }
  });
}

export interface AttachTimes {
  /** When the engine confirmed the attachment. */
  readonly attachedAt: WallTime;
  /** When the worker asked for the log, which must be at least two tolerances later. */
  readonly readAt: WallTime;
}

/**
 * Returns how many of the `logged` lines ended before the attachment began, or null if that is
 * uncertain. `logged` must begin at the time at which the worker asked for the attachment.
 */
export function countUnattached(
  attached: readonly Line[],
  logged: readonly Line[],
  { attachedAt, readAt }: AttachTimes,
): number | null {
  return findOnlyCount(logged, attachedAt + TOLERANCE_MS, (count) => {
    // Only a very new line may still be missing from one of the sources. PERF: this is checked
    // first, because a burst of 50,000 equal lines would otherwise be compared 50,000 times.
    const shared = Math.min(attached.length, logged.length - count);
    const missing = attached[shared] ?? logged[count + shared];
    if (missing !== undefined && missing.at <= readAt - TOLERANCE_MS) return false;

    for (let index = 0; ; index++) {
      const attachedText = attached[index]?.text;
      const loggedText = logged[count + index]?.text;
      if (attachedText === undefined || loggedText === undefined) return true;

      // The attachment may begin in the middle of a line.
      const matches = index === 0 ? loggedText.endsWith(attachedText) : loggedText === attachedText;
      if (!matches) return false;
    }
  });
}

/** Tries each number of leading lines that were logged by `until`. Exactly one number must fit. */
function findOnlyCount(
  logged: readonly Line[],
  until: WallTime,
  fits: (count: number) => boolean,
): number | null {
  let found: number | null = null;
  for (let count = 0; count <= logged.length && (logged[count - 1]?.at ?? 0) <= until; count++) {
    if (!fits(count)) continue;
    if (found !== null) return null;
    found = count;
  }
  return found;
}
