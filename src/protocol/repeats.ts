/*
 * The rules by which the SDK and the dashboard repeat a call (docs/guides/http-api.md).
 *
 * The repeat of most writes is recognized, or finds that its work is done. These routes act again,
 * mostly by setting their value a second time: `POST /v1/tasks/:id/cancel`,
 * `POST /v1/tasks/:id/update`, `POST /v1/queues/:id`, `POST /v1/queues/:id/update`,
 * `POST /v1/queues/:id/reset`, `POST /v1/schedules`, `POST /v1/schedules/:id/pause`,
 * `POST /v1/schedules/:id/resume`, `POST /v1/services/:id/scale`, `POST /v1/secrets`,
 * `POST /v1/nodes/:id/drain`, `POST /v1/nodes/:id/undrain`, `POST /v1/managers/:id/promote`,
 * `POST /v1/managers/:id/demote`, `POST /v1/settings`, `POST /v1/backup-store`,
 * `DELETE /v1/backup-store`, `POST /v1/recovery-key`, `POST /v1/channels`, `POST /v1/mute`,
 * `POST /v1/backups`, `POST /v1/volumes/:id/backups`, `POST /v1/nodes`, `POST /v1/login`.
 */
import type { ErrorCode } from './errors.ts';

/** After these errors another manager may serve the call, or the same manager a little later. */
export const RETRYABLE_CODES: ReadonlySet<string> = new Set<ErrorCode>([
  'overloaded',
  'noLeader',
  'outcomeUnknown',
  'shuttingDown',
  'notBootstrapped',
  'wrongCluster',
  'staleTimeline',
]);

/**
 * A submit is repeated only within this share of the retry window. The rest of the window leaves
 * time for the repeated submit to reach the log.
 */
export const USABLE_WINDOW_SHARE = 0.9;

const CONCLUSIVE_CODES: ReadonlySet<string> = new Set<ErrorCode>([
  // The request itself is at fault, so the first attempt was refused too.
  'invalidRequest',
  'bodyTooLarge',
  // A task has the id already, so the first attempt cannot create a task any more.
  'taskConflict',
  'taskFinished',
]);

/** Whether this error of a repeated submit also says what has become of the earlier attempts. */
export const isConclusive = (code: string): boolean => CONCLUSIVE_CODES.has(code);
