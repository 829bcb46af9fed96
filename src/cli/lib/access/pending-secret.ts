import { mkdir, readFile, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { SECRET_LENGTH } from '../../../protocol/token.ts';
import { randomString, systemRandom } from '../../../shared/random.ts';
import { findUserDirectory } from '../../../shared/user-directories.ts';
import { toErrorCode } from '../../../terminal/exit.ts';

/**
 * Calls `create` with the secret for a new token. The secret stays on disk while the outcome is
 * unknown, so that a command which timed out or was killed gets the same token when it is repeated.
 * `command` identifies the cluster and the token. Without a writable home directory, each call has
 * a new secret.
 */
export async function withPendingSecret(
  command: unknown,
  create: (secret: string) => Promise<void>,
): Promise<void> {
  const directory = findUserDirectory('config');
  if (directory === null) return create(randomString(systemRandom, SECRET_LENGTH));

  const { createHash } = process.getBuiltinModule('node:crypto');
  const hash = createHash('sha256').update(JSON.stringify(command)).digest('hex');
  const file = join(directory, `pending-token-${hash.slice(0, 32)}`);

  const stored = await readFile(file, 'utf8').catch(() => '');
  const isRepeated = stored.length === SECRET_LENGTH;
  const secret = isRepeated ? stored : randomString(systemRandom, SECRET_LENGTH);
  const remove = (): Promise<void> => rm(file).catch(() => {});
  if (!isRepeated)
    await mkdir(directory, { recursive: true, mode: 0o700 })
      .then(() => writeFile(file, secret, { mode: 0o600 }))
      .catch(() => {});

  try {
    await create(secret);
  } catch (error) {
    // Keep the secret if the token may exist. After a systemError, only writing it out has failed.
    const mayExist = isRepeated || ['outcomeUnknown', 'systemError'].includes(toErrorCode(error));
    if (!mayExist) await remove();
    throw error;
  }
  await remove();
}
