import { X509Certificate } from 'node:crypto';
import { formatFirst } from '../../../../model/text/counts.ts';
import { BACKDATE_MS } from '../../../keys/certificates.ts';
import type { Replica } from '../../../replica/replica.ts';

/** A worker looks for a new CA every hour, and one of these checks may fail. */
const WORKER_RENEWAL_MS = 2 * 3_600_000;
const MAX_NAMED = 5;

/** Describes who may be locked out if the older CAs are removed. Empty if nobody would be. */
export function listOldCaUsers(replica: Replica): string[] {
  const { access, nodes } = replica.state;
  const newest = access.cas.at(-1);
  if (newest === undefined || access.cas.length === 1) return [];

  // A certificate's validity begins BACKDATE_MS before its creation.
  const rotatedAt = Date.parse(new X509Certificate(newest.certificate).validFrom) + BACKDATE_MS;
  const nowMs = replica.dateMs();

  // `silentMs` is 0 for as long as a manager is connected.
  const disconnected = replica.members.managers.filter(
    ({ id }) => replica.membership.health.silentMs(id) > 0,
  );
  const nodesWithOldCa = [...nodes.values()].filter(
    ({ state }) => state === 'lost' || nowMs < rotatedAt + WORKER_RENEWAL_MS,
  );
  // Two kinds of token are not listed. Workers use their certificates, and revoking their join
  // tokens would lock them out. Agents replace their own tokens.
  const tokens = [...access.tokens.values()]
    .filter(({ role, manager }) => role !== 'worker' && manager === undefined)
    .filter(
      ({ createdAt, expiresAt }) =>
        createdAt < rotatedAt && (expiresAt === null || expiresAt >= nowMs),
    );

  const users = {
    'managers that are down (start them)': disconnected.map(({ name }) => name),
    'nodes (let them run until two hours after the rotation)': nodesWithOldCa.map(({ id }) => id),
    'tokens from before the rotation (replace and revoke them)': tokens.map(({ name }) => name),
  };
  return Object.entries(users)
    .filter(([, names]) => names.length > 0)
    .map(([what, names]) => `${what}: ${formatFirst(names, MAX_NAMED)}`);
}
