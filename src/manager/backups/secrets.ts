/*
 * A backup file must not reveal the values of secrets, the store's credentials, or the targets
 * (URLs) of notification channels. These are removed from their records, and are put into the
 * backup's header, *sealed*: encrypted so that only the recovery key opens them.
 */

import type { LocalSnapshot } from '../../../storage/storage.ts';
import {
  ACCESS_KEY,
  type AccessRecord,
  decodeAccess,
  encodeRecord,
} from '../../cluster/codec/records.ts';
import { CHANNELS, SECRETS } from '../../cluster/state/entities.ts';
import type { StoreCredentials } from '../../model/backups/store.ts';
import type { Channel } from '../../model/channel.ts';
import type { Secret } from '../../model/secret.ts';
import { encryptFor } from '../keys/recovery-key.ts';
import type { BackupHeader } from './header.ts';

/**
 * The values of each secret, by its id. A channel's target is kept as JSON, under `toChannelId`.
 */
export type SecretValues = { readonly [id: string]: Secret['values'] };

/**
 * The store's credentials are sealed together with the secrets, under this id. It cannot collide
 * with the id of a real secret, which always contains a colon.
 */
const STORE_ID = 'backupStore';

/** Returns the record with these credentials for its store, if it has a store. */
export const withCredentials = (
  access: AccessRecord,
  credentials: StoreCredentials | null,
): AccessRecord => ({
  ...access,
  backupStore: access.backupStore && { ...access.backupStore, credentials },
});

export function findCredentials(values: SecretValues | null | undefined): StoreCredentials | null {
  const text = values?.[STORE_ID]?.[0]?.value;
  return text === undefined ? null : (JSON.parse(text) as StoreCredentials);
}

export const isSecretKey = (key: string): boolean =>
  key >= SECRETS.range.gte && key < SECRETS.range.lt;

export const withoutValues = (record: Uint8Array): Uint8Array =>
  encodeRecord({ ...SECRETS.decode(record), values: [] });

export const isChannelKey = (key: string): boolean =>
  key >= CHANNELS.range.gte && key < CHANNELS.range.lt;

export const withoutTarget = (record: Uint8Array): Uint8Array =>
  encodeRecord({ ...CHANNELS.decode(record), target: null });

/** This cannot collide with the id of a secret, which never contains a slash. */
const toChannelId = (name: string): string => `channel/${name}`;

/**
 * An independent copy of a cluster never gets the targets of the channels, even if it gets the
 * other secrets. The copy's alerts would be mistaken for alerts of the real cluster, and the copy's
 * heartbeats would hide the real cluster's death.
 */
export function restoreChannel(
  record: Uint8Array,
  secrets: SecretValues | null | undefined,
  isIndependent: boolean,
): Channel {
  const channel = CHANNELS.decode(record);
  if (isIndependent)
    return { ...channel, target: null, isCopy: true, problems: [], lastDelivery: null };
  const value = secrets?.[toChannelId(channel.name)]?.[0]?.value;
  return value === undefined ? channel : { ...channel, target: JSON.parse(value) };
}

export async function sealSecrets(
  snapshot: LocalSnapshot,
  recoveryKey: string | null,
): Promise<Pick<BackupHeader, 'secrets'>> {
  const all: Record<string, Secret['values']> = {};
  for await (const [, record] of snapshot.scan(SECRETS.range)) {
    const { id, values } = SECRETS.decode(record);
    if (values.length > 0) all[id] = values;
  }

  const access = snapshot.get(ACCESS_KEY);
  const credentials = access && decodeAccess(access).backupStore?.credentials;
  if (credentials) all[STORE_ID] = [{ version: 1, value: JSON.stringify(credentials) }];

  for await (const [, record] of snapshot.scan(CHANNELS.range)) {
    const { name, target } = CHANNELS.decode(record);
    if (target !== null) all[toChannelId(name)] = [{ version: 1, value: JSON.stringify(target) }];
  }

  if (Object.keys(all).length === 0) return {};
  return { secrets: recoveryKey === null ? null : encryptFor(recoveryKey, JSON.stringify(all)) };
}
