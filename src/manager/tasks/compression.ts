/*
 * Decides when the inputs and results of tasks may use zstd. None enters the log before the rule
 * `zstdPayloads` is in effect, because until then the user can go back to a release without zstd.
 * A client begins with Brotli, and changes to zstd when the response to a submit offers that. A
 * worker goes by the `rulesVersion` of its assignment.
 */

import type { GatedOption } from '../../cluster/commands/cluster-version.ts';
import type { AttemptResult } from '../../model/task.ts';
import { type Compression, hasEncoding } from '../../model/tasks/payload.ts';
import { hasRule, RULES, type Versioned } from '../../model/versions.ts';
import { QuorateError } from '../../protocol/errors.ts';
import type { TaskRequest } from '../../protocol/schemas/task-requests.ts';
import { formatTooEarly } from '../shared/errors.ts';

const GATED_ZSTD: GatedOption = { option: 'the encoding zstd', version: RULES.zstdPayloads };

const hasInputIn = ({ run }: TaskRequest, compression: Compression): boolean =>
  run.type === 'handler' && hasEncoding(run.payload, compression);

export const chooseCompression = (state: Versioned): Compression =>
  hasRule(state, 'zstdPayloads') ? 'zstd' : 'br';

export const shouldOfferZstd = (state: Versioned, requests: readonly TaskRequest[]): boolean =>
  hasRule(state, 'zstdPayloads') && requests.some((request) => hasInputIn(request, 'br'));

/** Like `findGatedOption`, for the encoding of the input. */
export const findGatedZstd = (state: Versioned, request: TaskRequest): GatedOption | null =>
  !hasRule(state, 'zstdPayloads') && hasInputIn(request, 'zstd') ? GATED_ZSTD : null;

/**
 * Refuses a list as a whole. If only the tasks with zstd were refused, the others would overtake
 * them while the client sends them again.
 */
export function refuseGatedZstd(state: Versioned, requests: readonly TaskRequest[]): void {
  if (requests.some((request) => findGatedZstd(state, request) !== null))
    throw new QuorateError('upgradeUnfinished', formatTooEarly(GATED_ZSTD, state.version));
}

/** Only a third party's worker sends zstd too early. Its report must still end the attempt. */
export function dropGatedZstd(state: Versioned, result: AttemptResult): AttemptResult {
  const isZstd = typeof result.payload === 'object' && result.payload.encoding === 'zstd';
  if (!isZstd || hasRule(state, 'zstdPayloads')) return result;

  const { payload: _, ...rest } = result;
  const reason = formatTooEarly(GATED_ZSTD, state.version);
  return { ...rest, error: result.error ?? `the value of this result was dropped: ${reason}` };
}
