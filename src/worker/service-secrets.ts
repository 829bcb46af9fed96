/*
 * Suppose that a worker runs as a service, and gets a database's password in DATABASE_URL. Its node
 * masks that password in the output of the instance. But the logs and errors of the worker's tasks
 * go straight to the leader, and `quorate apply` prints an error that has failed a rollout. So the
 * worker has to mask the secrets of its service by itself.
 */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { SecretMask } from './executors/mask.js';
import { FILES_VARIABLE } from './resources/attempt-resources.js';
import { recoverSecrets } from './resources/resolve-run.js';

/**
 * Returns null if this process was given no secrets. The mask rejects no result, because a value
 * that a service keeps among its secrets, such as the name of a bucket, may well belong there.
 */
export function createServiceMask(env = process.env): SecretMask | null {
  const readFile = (target: string): string | undefined => {
    try {
      return readFileSync(join(env[FILES_VARIABLE] ?? '', join('/', target)), 'utf8');
    } catch {
      // A start script may have removed the file, or may have changed to another user.
      return undefined;
    }
  };

  try {
    const mask = new SecretMask(recoverSecrets(env, { get: readFile }));
    return mask.isEmpty ? null : new SecretMask({}, mask);
  } catch {
    // A script that passes its environment through `xargs` strips the quotes from the positions.
    return null;
  }
}
