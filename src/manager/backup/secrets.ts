/* In a backup, the records of secrets have no values. The header has those, sealed for the recovery key. */
import type { LocalSnapshot } from '../../../storage/storage.js';
import { encodeRecord } from '../../cluster/codec/records.js';
import { SECRETS } from '../../cluster/state/entities.js';
import type { Secret } from '../../model/secret.js';
import { encryptFor } from '../keys/recovery-key.js';
import type { BackupHeader } from './header.js';

/** By the id of their secret. */
export type SecretValues = { readonly [id: string]: Secret['values'] };

export const isSecretKey = (key: string): boolean =>
  key >= SECRETS.range.gte && key < SECRETS.range.lt;

export const withoutValues = (record: Uint8Array): Uint8Array =>
  encodeRecord({ ...SECRETS.decode(record), values: [] });

export async function sealSecrets(
  snapshot: LocalSnapshot,
  recoveryKey: string | null,
): Promise<Pick<BackupHeader, 'secrets'>> {
  const all: Record<string, Secret['values']> = {};
  for await (const [, record] of snapshot.scan(SECRETS.range)) {
    const { id, values } = SECRETS.decode(record);
    if (values.length > 0) all[id] = values;
  }
  if (Object.keys(all).length === 0) return {};
  return { secrets: recoveryKey === null ? null : encryptFor(recoveryKey, JSON.stringify(all)) };
}
