import type { ApplyContext } from '../state/state.js';
import { type Login, MAX_LOGINS_PER_TOKEN } from '../../model/access.js';
import type { Outcome } from '../../model/command.js';
import { toWallTime } from '../../model/dates.js';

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
