import type { Turn } from '../state/state.js';
import { type Login, MAX_LOGINS_PER_TOKEN } from '../../model/access.js';
import type { Outcome } from '../../model/command.js';
import { toWallTime } from '../../model/dates.js';

export const addLogin = (turn: Turn, tokenId: string, login: Login): Outcome =>
  updateLogins(turn, tokenId, (logins) => [...logins, login].slice(-MAX_LOGINS_PER_TOKEN));

export const removeLogin = (turn: Turn, tokenId: string, hash: string): Outcome =>
  updateLogins(turn, tokenId, (logins) => logins.filter((login) => login.hash !== hash));

/** Also deletes the token's expired logins. */
function updateLogins(
  { state, index }: Turn,
  id: string,
  update: (logins: readonly Login[]) => Login[],
): Outcome {
  const token = state.access.tokens.get(id);
  if (token === undefined) return { code: 'tokenNotFound', id };
  const date = toWallTime(state.stretches, state.nowMs);
  const valid = token.logins?.filter(({ expiresAt }) => expiresAt > date) ?? [];
  state.access.tokens.set(id, { ...token, logins: update(valid) });
  state.history.other('token', token.name, token.role, token.role);
  state.changes.access = true;
  return { code: 'ok', revision: index };
}
