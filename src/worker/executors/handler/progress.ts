import { findNonJson } from '../../../client/check-input.js';
import { MAX_JSON_DEPTH, MAX_PROGRESS_BYTES } from '../../../model/model.js';
import type { AttemptResources } from '../../resources/attempt-resources.js';
import { codedError } from '../errors.js';
import { SecretMask } from '../mask.js';

const invalidProgress = (reason: string): Error =>
  codedError('invalidProgress', `the progress cannot be stored: ${reason}`);

/** Returns a copy, because the handler can still change its value. Throws `invalidProgress`. */
export function toProgressData(value: unknown, secrets: AttemptResources['secrets']): unknown {
  const found = findNonJson(value, MAX_JSON_DEPTH);
  if (found !== null)
    throw invalidProgress(
      `value${found.path.slice(0, 120)} is ${found.kind}. Convert it to a string, number, array or plain object`,
    );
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
