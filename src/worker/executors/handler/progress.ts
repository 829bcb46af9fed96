import { explainNonJson } from '../../../client/tasks/check-input.ts';
import { MAX_PROGRESS_BYTES } from '../../../model/task.ts';
import type { AttemptResources } from '../../resources/attempt-resources.ts';
import { codedError } from '../errors.ts';
import type { ExecutorHooks } from '../executor.ts';
import { SecretMask } from '../secret-mask.ts';

const MAX_MESSAGE_CHARS = 1024;

const invalidProgress = (reason: string): Error =>
  codedError('invalidProgress', `the progress cannot be stored: ${reason}`);

/** Checks the arguments of a handler's `progress`, and passes them on. Throws `invalidProgress`. */
export function reportProgress(
  hooks: ExecutorHooks,
  value: unknown,
  message: unknown,
  secrets: AttemptResources['secrets'],
): void {
  const text = message === null ? null : String(message).slice(0, MAX_MESSAGE_CHARS);
  // A fraction such as `done / total` is not finite if the total is 0. That must not fail the task.
  const isUnknown = value === null || (typeof value === 'number' && !Number.isFinite(value));

  if (typeof value === 'number' && value >= 0 && value <= 1) hooks.progress(value, text);
  else if (isUnknown) hooks.progress(null, text);
  else hooks.progress(null, text, toProgressData(value, secrets));
}

/** Returns a copy, because the handler can still change its value. Throws `invalidProgress`. */
function toProgressData(value: unknown, secrets: AttemptResources['secrets']): unknown {
  // Only people read a progress, so a lost getter must not fail the task.
  const problem = explainNonJson('value', value, { isLoose: true });
  if (problem !== null) throw invalidProgress(problem);

  const text = JSON.stringify(value);
  const bytes = Buffer.byteLength(text);
  if (bytes > MAX_PROGRESS_BYTES)
    throw invalidProgress(
      `it has ${bytes} bytes of JSON; at most ${MAX_PROGRESS_BYTES} are allowed`,
    );

  const secret = new SecretMask(secrets).findLeak(text);
  if (secret !== null) throw invalidProgress(`it contains the secret ${secret}: remove that`);
  return JSON.parse(text);
}
