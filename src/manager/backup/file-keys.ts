import { createHmac } from 'node:crypto';
import type { ClusterState } from '../../cluster/state/state.js';
import { requireStore } from './cluster-store.js';

/**
 * Seals the key of one backup, or opens a sealed key. Both are in hex. A restore must survive a
 * failover, so the key is part of the state, and so of a file from `quorate backup FILE`. Such a file
 * never has the store's credentials in plain text, so a pad that is derived from them hides the key.
 */
export function toggleSeal(state: ClusterState, backupId: string, key: string): string {
  const secret = requireStore(state).credentials?.secretAccessKey ?? '';
  const pad = createHmac('sha256', secret).update(`file key ${backupId}`).digest();
  return Buffer.from(
    Buffer.from(key, 'hex').map((byte, index) => byte ^ pad.readUInt8(index)),
  ).toString('hex');
}
