import { PROXY_HINT, QuorateError } from '../../../protocol/errors.ts';
import { routes } from '../../../protocol/routes.ts';
import type { Caller } from '../../shared/roles.ts';
import type { AccessRule, Admission } from './authorizer.ts';

/** Adds stricter rules for the proxy port, which anybody on the internet may be able to reach. */
export function restrictToProxyPort(authorizer: Admission): Admission {
  return {
    knows: (socket) => authorizer.knows(socket),
    admit(rule, authorization, socket) {
      // Health checks and the files of the dashboard stay public.
      // The API routes that are public elsewhere need a valid token here, of any role and scope.
      const isPublicApi = rule.role === 'anybody' && rule.path.startsWith('/v1/');
      const caller = authorizer.admit(
        isPublicApi ? { ...rule, role: 'known', scoped: 'allow' } : rule,
        authorization,
        socket,
      );
      return caller instanceof Promise
        ? caller.then((known) => check(rule, known))
        : check(rule, caller);
    },
  };
}

function check(rule: AccessRule, caller: Caller): Caller {
  const involvesManager = rule.role === 'manager' || caller.role === 'manager';
  if (involvesManager || rule === routes.issueCertificate)
    throw new QuorateError(
      'permissionDenied',
      'the port for proxies admits no manager, and issues no certificate: use the address that a manager advertises',
    );

  const hasOnlyJoinToken = caller.role === 'worker' && caller.boundTo === null;
  if (rule.role === 'worker' && hasOnlyJoinToken)
    throw new QuorateError(
      'permissionDenied',
      `on this port, join token ${caller.name} only obtains a node token. ${PROXY_HINT}`,
    );
  return caller;
}
