import { parseCookie, stringifySetCookie } from 'cookie';
import type { FastifyInstance, FastifyRequest } from 'fastify';
import { ERROR_STATUS, QuorateError } from '../../../protocol/errors.js';
import { bearer, parseToken } from '../../../protocol/token.js';
import { loginHeader } from '../../keys/login.js';
import type { Authorizer } from '../access/authorizer.js';
import type { Caller } from '../access/roles.js';
import type { CallContext, ApiHandlers } from '../api.js';
import { NO_INPUT } from '../../shared/calls.js';

/** A browser logs in with POST and `{"token": ...}`, and out with DELETE. */
export const SESSION_PATH = '/session';

/** Cookies do not depend on the port, so clusters on one machine need different names. */
const cookieName = (cluster: string): string => `quorate-${cluster}`;

/**
 * Returns the `authorization` header for the cookie of a logged-in browser. Only requests of our
 * own page count. SameSite=Strict excludes other sites. A page on another port of this host is the
 * same site, and is recognized by `sec-fetch-site`, or by `origin`, which browsers send with all
 * methods but GET. The host check compares `origin` with `host`.
 */
export function readSession(
  { method, headers }: Pick<FastifyRequest, 'method' | 'headers'>,
  cluster: string,
): string | undefined {
  const { cookie, origin, 'sec-fetch-site': site } = headers;
  if (cookie === undefined || (site !== undefined && site !== 'same-origin' && site !== 'none'))
    return undefined;
  if (method !== 'GET' && method !== 'HEAD' && origin === undefined) return undefined;
  return readLoginCookie(cookie, cluster);
}

function readLoginCookie(cookie: string, cluster: string): string | undefined {
  const credential = parseCookie(cookie)[cookieName(cluster)];
  return credential === undefined || credential === '' ? undefined : loginHeader(credential);
}

const createContext = (caller: Caller): CallContext => ({
  forwarded: false,
  signal: new AbortController().signal,
  caller,
});

export function registerSession(
  app: FastifyInstance,
  handlers: ApiHandlers,
  authorizer: Authorizer | null,
  tls: boolean,
  count: (name: string, status: number) => void,
): void {
  const open = {
    config: { name: 'other', need: 'anybody' } as object,
  };
  const cookie = (value: string, lifetime: { readonly maxAge?: number } = {}): string =>
    stringifySetCookie({
      name: cookieName(authorizer?.cluster ?? ''),
      value,
      path: '/',
      httpOnly: true,
      sameSite: 'strict',
      secure: tls,
      ...lifetime,
    });
  app.route({
    method: 'POST',
    url: SESSION_PATH,
    ...open,
    handler: async (request, reply) => {
      const { token } = (request.body ?? {}) as { readonly token?: unknown };
      if (typeof token !== 'string' || parseToken(token.trim()) === null)
        throw new QuorateError(
          'invalidRequest',
          'this is not a valid token: a token is a line that begins with quorate_',
        );
      if (authorizer === null) return { name: 'anybody', role: null };
      const caller = await authorizer.admit('read', bearer(token.trim()), request.raw.socket);
      const { credential } = await handlers.createLogin(NO_INPUT, createContext(caller));
      count('other', 200);
      // Without a lifetime, so the cookie ends with the browser session.
      reply.header('set-cookie', cookie(credential));
      return { name: caller.name, role: caller.role };
    },
  });
  app.route({
    method: 'DELETE',
    url: SESSION_PATH,
    ...open,
    handler: async (request, reply) => {
      if (authorizer !== null) await logOut(request, handlers, authorizer);
      count('other', 200);
      reply.header('set-cookie', cookie('', { maxAge: 0 }));
      return {};
    },
  });
}

/** Resolves once the cookie is invalid. Needs no `origin`: the host check rejects other pages. */
async function logOut(
  { headers, raw }: FastifyRequest,
  handlers: ApiHandlers,
  authorizer: Authorizer,
): Promise<void> {
  const authorization = readLoginCookie(headers.cookie ?? '', authorizer.cluster);
  if (authorization === undefined) return;
  try {
    await handlers.deleteLogin(
      NO_INPUT,
      createContext(await authorizer.admit('read', authorization, raw.socket)),
    );
  } catch (error) {
    const hasEnded = error instanceof QuorateError && ERROR_STATUS[error.code] === 401;
    if (!hasEnded) throw error;
  }
}
