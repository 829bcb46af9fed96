import { computeFingerprint } from '../../../client/access/fetch-ca.ts';
import {
  createInitialToken,
  saveInitialRecoveryKey,
} from '../../../manager/bootstrap/initial-access.ts';
import { readKeyring } from '../../../manager/keys/keyring.ts';
import { createRecoveryKey } from '../../../manager/keys/recovery-key.ts';
import { systemClock } from '../../../shared/clock.ts';
import { systemRandom } from '../../../shared/random.ts';
import { createTokenFile } from '../../../terminal/token-file.ts';

/**
 * Gives a new cluster its first admin token and its recovery key. `create` prepares the data
 * directory with its CA, and is called only if the files can be written. Returns its result, with
 * `secrets` for JSON output and `lines` for people. Both leave out a secret that went into a file.
 * `out` is the file for the token.
 */
export async function withFirstCredentials<
  Created extends { readonly directory: string; readonly clusterId: string },
>(
  out: string | undefined,
  recoveryKeyFile: string | undefined,
  create: () => Promise<Created>,
): Promise<Created & { readonly secrets: object; readonly lines: readonly string[] }> {
  const files: (ReturnType<typeof createTokenFile> | null)[] = [];
  let created: Created;
  try {
    for (const path of [out, recoveryKeyFile])
      files.push(path === undefined ? null : createTokenFile(path));
    created = await create();
  } catch (error) {
    // Remove the empty files again.
    for (const file of files) file?.drop();
    throw error;
  }

  const { directory, clusterId } = created;
  const caFingerprint = computeFingerprint(readKeyring(directory)?.cas[0]?.certificate as string);
  const token = createInitialToken(
    systemRandom,
    directory,
    { clusterId, caFingerprint },
    Math.round(systemClock.wallMs()),
  );
  const recovery = createRecoveryKey();
  saveInitialRecoveryKey(directory, recovery.publicKey);

  const [tokenFile, recoveryFile] = files;
  tokenFile?.write(token);
  recoveryFile?.write(recovery.text);
  return {
    ...created,
    secrets: {
      ...(tokenFile == null ? { adminToken: token } : {}),
      ...(recoveryFile == null ? { recoveryKey: recovery.text } : {}),
    },
    lines: [
      tokenFile == null
        ? `The first admin token, for managers that require tokens. It is shown only once:\n${token}`
        : `The first admin token is in ${out}`,
      recoveryFile == null
        ? `The recovery key. It is shown only once. Keep it apart from the backups. With both you can restore a lost cluster together with its workers:\n${recovery.text}`
        : `The recovery key is in ${recoveryKeyFile}: keep it apart from the backups`,
    ],
  };
}
