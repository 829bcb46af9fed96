import type { StoreCredentials } from '../model/backups/store.ts';
import { QuorateError } from '../protocol/errors.ts';

/**
 * Reads the store's access key from the usual variables. Throws a QuorateError with the code
 * invalidRequest if the key is missing, malformed or temporary.
 */
export function readStoreCredentials(env: NodeJS.ProcessEnv = process.env): StoreCredentials {
  const { AWS_ACCESS_KEY_ID: accessKeyId, AWS_SECRET_ACCESS_KEY: secretAccessKey } = env;
  if (!accessKeyId || !secretAccessKey)
    throw new QuorateError(
      'invalidRequest',
      'the credentials of the store for backups are needed: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY',
    );
  for (const name of ['AWS_ACCESS_KEY_ID', 'AWS_SECRET_ACCESS_KEY']) {
    if (/[^!-~]/.test(env[name] ?? ''))
      throw new QuorateError(
        'invalidRequest',
        `${name} contains a space, a line break or a character that is not ASCII. If the variable comes from a file, check that the file has no Windows line endings`,
      );
  }

  const credentials = { accessKeyId, secretAccessKey };
  requirePermanent({ ...credentials, sessionToken: env['AWS_SESSION_TOKEN'] });
  return credentials;
}

/** Temporary credentials would pass the probe, and the backups would stop a few hours later. */
export function requirePermanent(
  credentials: StoreCredentials & { readonly sessionToken?: string | undefined },
): void {
  // At AWS, the ids of temporary keys begin with ASIA.
  if (credentials.sessionToken || /^ASIA[A-Z0-9]{16}$/.test(credentials.accessKeyId))
    throw new QuorateError(
      'invalidRequest',
      'these credentials are temporary, so the backups would stop when the credentials expire. Create a permanent access key for the bucket, and unset AWS_SESSION_TOKEN',
    );
}
