import { QuorateError } from '../../protocol/errors.ts';

/**
 * Turns any key, such as the `idempotencyKey` of a step, into an `id` for a task or workflow, so
 * that repeating the submit will not run the work twice. The id is the first 32 hexadecimal digits
 * of the key's SHA-256.
 * @throws QuorateError invalidRequest if the key is empty, or not a string.
 */
export function toTaskId(key: string): string {
  if (typeof key !== 'string' || key === '')
    throw new QuorateError('invalidRequest', 'toTaskId: expected a string that is not empty');
  return process
    .getBuiltinModule('node:crypto')
    .createHash('sha256')
    .update(key)
    .digest('hex')
    .slice(0, 32);
}
