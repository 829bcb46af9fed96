import { join } from 'node:path';
import { tryReadFile } from '../shared/try-read.ts';
import { SecretMask } from './executors/secret-mask.ts';
import { FILES_VARIABLE } from './resources/attempt-resources.ts';
import { recoverSecrets } from './resources/resolve-run.ts';

/**
 * Returns null if this process was given no secrets. The mask rejects no result, because a value
 * that a service keeps among its secrets, such as the name of a bucket, may well belong there.
 */
export function createServiceMask(env = process.env): SecretMask | null {
  // A start script may have removed the file, or may have changed to another user.
  const readFile = (target: string): string | undefined =>
    tryReadFile(join(env[FILES_VARIABLE] ?? '', join('/', target))) ?? undefined;

  try {
    const mask = new SecretMask(recoverSecrets(env, { get: readFile }));
    return mask.isEmpty ? null : new SecretMask({}, mask);
  } catch {
    // A script that passes its environment through `xargs` strips the quotes from the positions.
    return null;
  }
}
