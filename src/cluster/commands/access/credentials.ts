/* The commands that manage credentials: tokens, their logins, the CAs and the recovery key. */

import {
  type JoinToken,
  type Login,
  MAX_LOGINS_PER_TOKEN,
  MAX_TOKENS,
  type Token,
} from '../../../model/access/credentials.ts';
import type { CommandOf, Outcome } from '../../../model/command.ts';
import { toWallTime } from '../../../model/dates.ts';
import type { WallTime } from '../../../model/time.ts';
import { hasRule } from '../../../model/versions.ts';
import type { ApplyContext, ClusterState } from '../../state/state.ts';
import { releaseName, revocableTokens } from '../nodes/owners.ts';

/** Deletes the expired tokens that no schedule uses. Returns the ids of all expired tokens. */
function pruneExpiredTokens(state: ClusterState): Set<string> {
  const { tokens } = state.access;
  const date = toWallTime(state.clockSegments, state.nowMs);

  const expired = new Set<string>();
  for (const { id, expiresAt } of tokens.values()) {
    if (expiresAt !== null && expiresAt <= date) expired.add(id);
  }
  const usedBySchedules = new Set(
    Array.from(state.schedules.values(), ({ task }) => task.options.tokenId),
  );
  for (const id of expired) if (!usedBySchedules.has(id)) tokens.delete(id);
  return expired;
}

/** Adds a token, unless it exists already. The name of an expired token may be used again. */
export function putToken({ state, index }: ApplyContext, token: Token): Outcome {
  const { tokens } = state.access;
  const expired = pruneExpiredTokens(state);
  // Marked before the checks, because expired tokens stay deleted even if the new one is rejected.
  state.dirty.access = true;

  if (!tokens.has(token.id)) {
    for (const { id, name } of tokens.values()) {
      if (name === token.name && !expired.has(id)) return { code: 'tokenNameConflict', name };
    }
    if (tokens.size >= MAX_TOKENS) return { code: 'tooManyTokens' };
    tokens.set(token.id, token);
    state.recorder.record('token', token.name, null, token.role);
  }
  return { code: 'ok', revision: index };
}

/**
 * An admin token may be removed only if another admin token stays valid for this long, or for as
 * long as the removed token would have.
 */
const ADMIN_MARGIN_MS = 86_400_000;

/** Never removes the last admin token, because nobody could create new tokens without it. */
export function removeToken({ state, index }: ApplyContext, id: string): Outcome {
  const { tokens, nodeOwners } = state.access;
  const token = revocableTokens(state).get(id);
  if (token === undefined) return { code: 'tokenNotFound', id };
  if (isLastAdmin(token, tokens.values(), toWallTime(state.clockSegments, state.nowMs)))
    return { code: 'lastAdmin', name: token.name };

  tokens.delete(id);
  if (hasRule(state, 'backupsAfterRevocations')) state.access.revokedRevision = index;
  state.recorder.record('token', token.name, token.role, null);
  // The workers that have joined with this token lose their node names and their certificates.
  for (const owner of nodeOwners.values()) {
    if (owner.token.id === id) releaseName(state, owner.nodeId);
  }
  state.dirty.access = true;
  return { code: 'ok', revision: index };
}

function isLastAdmin(token: JoinToken, tokens: Iterable<Token>, date: WallTime): boolean {
  const getExpiry = ({ expiresAt }: JoinToken): number => expiresAt ?? Number.POSITIVE_INFINITY;
  if (token.role !== 'admin' || getExpiry(token) <= date) return false;
  // An agent's token is not protected. A running agent replaces its token, and the token of a
  // removed agent must be revoked in any case.
  if (token.manager !== undefined) return false;

  const minExpiry = Math.min(getExpiry(token), date + ADMIN_MARGIN_MS);
  for (const other of tokens) {
    if (other.id !== token.id && other.role === 'admin' && getExpiry(other) >= minExpiry)
      return false;
  }
  return true;
}

/** Adds a new CA, if the newest CA so far is still the certificate `after`. */
export function addCa({ state, index }: ApplyContext, { ca, after }: CommandOf<'addCa'>): Outcome {
  const { cas } = state.access;
  const newest = cas.at(-1)?.certificate ?? null;
  // A repeat of the command finds its own CA.
  if (newest === ca.certificate) return { code: 'ok', revision: index };
  if (newest !== after) return { code: 'stale', reason: 'the CA was rotated concurrently' };
  cas.push(ca);
  state.dirty.access = true;
  return { code: 'ok', revision: index };
}

/** Ends a rotation, so that only the newest CA is trusted. */
export function pruneCa({ state, index }: ApplyContext): Outcome {
  const { cas } = state.access;
  const newest = cas.at(-1);
  cas.length = 0;
  if (newest !== undefined) cas.push({ ...newest, crossSigned: null });
  state.dirty.access = true;
  return { code: 'ok', revision: index };
}

export function setRecoveryKey({ state, index }: ApplyContext, publicKey: string): Outcome {
  // The old key may be lost, and in that case no backup of a volume can be restored any more.
  if (publicKey !== state.access.recoveryKey) {
    for (const { last, ...record } of [...state.volumes.backups.values()]) {
      if (last !== null)
        state.volumes.putBackups({ ...record, last: { ...last, needsOldKey: true } });
    }
  }

  state.access.recoveryKey = publicKey;
  state.dirty.access = true;
  return { code: 'ok', revision: index };
}

export const addLogin = (context: ApplyContext, tokenId: string, login: Login): Outcome =>
  updateLogins(context, tokenId, (logins) => [...logins, login].slice(-MAX_LOGINS_PER_TOKEN));

export const removeLogin = (context: ApplyContext, tokenId: string, hash: string): Outcome =>
  updateLogins(context, tokenId, (logins) => logins.filter((login) => login.hash !== hash));

/** Also deletes the token's expired logins. */
function updateLogins(
  { state, index }: ApplyContext,
  id: string,
  update: (logins: readonly Login[]) => Login[],
): Outcome {
  const token = state.access.tokens.get(id);
  if (token === undefined) return { code: 'tokenNotFound', id };

  const date = toWallTime(state.clockSegments, state.nowMs);
  const valid = token.logins?.filter(({ expiresAt }) => expiresAt > date) ?? [];
  state.access.tokens.set(id, { ...token, logins: update(valid) });

  state.recorder.record('token', token.name, token.role, token.role);
  state.dirty.access = true;
  return { code: 'ok', revision: index };
}
