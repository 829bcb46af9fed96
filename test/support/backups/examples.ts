/** Example values for the tests of backups. */
import {
  DEFAULT_RETENTION,
  type StoredBackup,
  type StoreSettings,
} from '../../../src/model/backups/store.ts';

export const STORE: StoreSettings = {
  to: 's3://bucket',
  endpoint: null,
  region: 'r',
  everyMs: 900_000,
  keep: DEFAULT_RETENTION,
  credentials: { accessKeyId: 'the-id', secretAccessKey: 'the-secret' },
  isReadOnly: false,
};

export const toStoredBackup = (id: string): StoredBackup => ({
  id,
  source: { clusterId: 'c', timeline: '1.a', volume: null },
  createdAt: 1,
  revision: 1,
  bytes: 1,
  sha256: 'ab',
  recipient: 'age1',
  damage: null,
});
