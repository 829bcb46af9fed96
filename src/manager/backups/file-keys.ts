import { createHmac } from 'node:crypto';
import type { ClusterState } from '../../cluster/state/state.ts';
import { requireStore } from './cluster-store.ts';

/**
 * Seals the key of one backup, or unseals a sealed key. Keys are in hex.
 *
 * A restore must survive a failover, so the key is stored in the state. It therefore also ends up
 * in any file that `quorate backup FILE` writes. Such a file never contains the store's credentials
 * in plain text, so we hide the key by XORing it with a pad that is derived from those credentials.
 */
export function toggleSeal(state: ClusterState, backupId: string, key: string): string {
  const secret = requireStore(state).credentials?.secretAccessKey ?? '';
  const pad = createHmac('sha256', secret).update(`file key ${backupId}`).digest();
  return Buffer.from(
    Buffer.from(key, 'hex').map((byte, index) => byte ^ pad.readUInt8(index)),
  ).toString('hex');
}
