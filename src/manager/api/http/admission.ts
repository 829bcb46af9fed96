/** Runs the authorizer for each HTTP request, and stores the caller on the request. */

import type { FastifyInstance, FastifyRequest, HookHandlerDoneFunction } from 'fastify';
import type { RequiredRole } from '../../../model/access/permissions.ts';
import { QuorateError } from '../../../protocol/errors.ts';
import type { Route } from '../../../protocol/routes/route.ts';
import { type RouteName, routes } from '../../../protocol/routes.ts';
import type { UserCheck } from '../../shared/local-users.ts';
import { ANONYMOUS, type Caller } from '../../shared/roles.ts';
import type { AccessRule, Admission } from '../access/authorizer.ts';
import { MIN_HELD_BYTES } from './body-budget.ts';
import { closeIfBodyIsLarge, mayExceed } from './errors.ts';

type Admitted = FastifyRequest & {
  caller: Caller | null;
  authorize: (() => Caller | Promise<Caller>) | null;
};

/** The caller of a request, or null if the manager requires no tokens. */
export const getCaller = (request: FastifyRequest): Caller | null => (request as Admitted).caller;

/** Checks an open request's credentials again. Rejects as it would for a new request. */
export async function reauthorize(request: FastifyRequest): Promise<void> {
  await (request as Admitted).authorize?.();
}

/**
 * Authorizes before and after the body is read, because a client can take minutes to send a body.
 */
export function admitRequests(app: FastifyInstance, authorizer: Admission | null): void {
  app.decorateRequest('caller', null);
  app.decorateRequest('authorize', null);
  if (authorizer === null) return;

  app.addHook('onRequest', (request, reply, done) => {
    const rule = getAccessRule(request);
    const { authorization } = request.headers;
    const { socket } = request.raw;
    if (rule.role === 'anybody') closeIfBodyIsLarge(reply);
    (request as Admitted).authorize = () => {
      const caller = authorizer.admit(rule, authorization, socket);
      if (caller === ANONYMOUS && rule.role === 'manager') requireSmallBody(request);
      return caller;
    };
    admit(request as Admitted, done);
  });

  app.addHook('preHandler', (request, _reply, done) => {
    // A GET has no body to wait for, so the first check is enough.
    if (request.method === 'GET') done();
    else admit(request as Admitted, done);
  });
}

/** Other users of the machine, such as that of Prometheus, may call the routes with these roles. */
const ROLES_OF_OTHER_USERS: readonly RequiredRole[] = ['anybody', 'metrics'];

/** For a manager without tokens. PERF: a connection that is known costs no promise. */
export function admitLocalUsers(app: FastifyInstance, users: UserCheck): void {
  app.addHook('onRequest', (request, reply, done) => {
    const { socket } = request.raw;
    if (users.knows(socket) || ROLES_OF_OTHER_USERS.includes(getAccessRule(request).role)) {
      done();
      return;
    }

    users.admit(socket, request.headers).then(
      () => done(),
      (error: Error) => {
        closeIfBodyIsLarge(reply);
        done(error);
      },
    );
  });
}

/** The founders of a cluster without TLS join before it has tokens. Their requests are small. */
function requireSmallBody({ headers }: FastifyRequest): void {
  if (mayExceed(headers, MIN_HELD_BYTES - 1))
    throw new QuorateError(
      'tokenMissing',
      `without a token, a body needs a content-length below ${MIN_HELD_BYTES} bytes: send a token`,
    );
}

/** PERF: no promise is created if the caller is already known. */
function admit(request: Admitted, done: HookHandlerDoneFunction): void {
  const accept = (caller: Caller | null): void => {
    request.caller = caller;
    done();
  };
  try {
    const caller = request.authorize?.() ?? null;
    if (caller instanceof Promise) caller.then(accept, done);
    else accept(caller);
  } catch (error) {
    done(error as Error);
  }
}

/**
 * A route outside the table, such as /metrics, declares the role that it needs (admin by default),
 * and denies scoped tokens. Anybody may learn that a path does not exist.
 */
export function getAccessRule({ is404, method, routeOptions }: FastifyRequest): AccessRule {
  const { name, need = 'admin' } = (routeOptions.config ?? {}) as {
    readonly name?: string;
    readonly need?: RequiredRole;
  };
  const route: Route | undefined = routes[name as RouteName];
  const path = routeOptions.url ?? '';
  return route ?? { method, path, role: is404 ? 'anybody' : need, scoped: 'deny' };
}
