import { systemClock } from '../../shared/clock.js';
import type { WallTime } from '../../model/time.js';
import { parseDurationFlag } from './parse.js';

/** Smaller differences are ignored: the header has whole seconds, and arrives late. */
const TOLERANCE_MS = 3000;

/** How far the clock of the cluster is ahead of the local one. */
let aheadMs = 0;

/** Reads the `date` header, which every response of a manager has (RFC 9110, section 6.6.1). */
export function readDate(header: string | undefined): void {
  const offsetMs = Date.parse(header ?? '') - systemClock.wallMs();
  if (Number.isNaN(offsetMs)) return;
  aheadMs = Math.abs(offsetMs) < TOLERANCE_MS ? 0 : offsetMs;
}

/** The cluster's time in milliseconds since 1970, for ages: the local clock can be wrong. */
export const clusterNowMs = (): WallTime => systemClock.wallMs() + aheadMs;

/** The time that lies the duration of --since back, by the cluster's clock. */
export const parseSince = (text: string): WallTime =>
  Math.max(0, Math.round(clusterNowMs() - parseDurationFlag(text, '--since')));
