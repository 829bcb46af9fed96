import type { TaskSnapshot } from '../../../cluster/queries/views.js';
import { HIDDEN, type Role } from '../../../model/access.js';
import { QuorateError } from '../../../protocol/errors.js';
import type { RequiredRole } from '../../../protocol/routes/route.js';
import type { TaskRequest } from '../../../protocol/schemas/tasks.js';
import { findOutOfScope, type Scope, inScope } from '../../../model/scope.js';

export interface Caller {
  /** The name of the token, or the owner of the certificate. */
  readonly name: string;
  /** null for a caller without a token. */
  readonly role: Role | null;
  /** The node id or server id in its certificate. Null for a caller with a token. */
  readonly boundTo: string | null;
  /** The id of its token, or of the one that obtained its certificate. Empty if none. */
  readonly token: string;
  /** The fingerprint of the key in its certificate. Absent for a caller with a token. */
  readonly key?: string;
  /** The queues of its token, if that is limited. */
  readonly queues?: Scope;
  /** The header with which a follower forwards its call to the leader. */
  readonly authorization: string | null;
}

export const ANONYMOUS: Caller = {
  name: 'anybody',
  role: null,
  boundTo: null,
  token: '',
  authorization: null,
};

/** The roles of people. Each includes all roles before it. */
const USER_ROLES: readonly Role[] = ['metrics', 'read', 'submit', 'execute', 'operate', 'admin'];

export function allows(role: Role | null, requiredRole: RequiredRole): boolean {
  if (requiredRole === 'anybody') return true;
  if (role === null) return false;
  if (requiredRole === 'known' || role === 'admin' || role === requiredRole) return true;
  if (requiredRole === 'certificate') return role === 'worker' || role === 'manager';
  // Managers forward the calls of workers.
  if (requiredRole === 'worker') return role === 'manager';
  const rank = USER_ROLES.indexOf(requiredRole);
  return rank >= 0 && USER_ROLES.indexOf(role) >= rank;
}

/** Why the caller may not submit this, or null. Programs can do all that their worker can. */
export function checkRunPermission(request: TaskRequest, caller: Caller | null): string | null {
  if (caller === null) return null;
  const subject = findOutOfScope(caller.queues, request);
  if (subject !== null) return outOfScope(caller, subject).message;
  if (request.run.type === 'handler' || allows(caller.role, 'execute')) return null;
  return `token ${caller.name} has the role ${caller.role}, which submits tasks for handlers; programs and containers need execute`;
}

/** A worker can use its certificate only for its own node. */
export function requireOwnNode(caller: Caller | null | undefined, nodeId: string): void {
  if (caller?.role === 'worker' && caller.boundTo !== null && caller.boundTo !== nodeId)
    throw new QuorateError(
      'certificateUntrusted',
      `the certificate belongs to node ${caller.boundTo}, and cannot be used for node ${nodeId}`,
    );
}

export const permissionDenied = (
  { name, role }: Caller,
  requiredRole: RequiredRole,
): QuorateError =>
  new QuorateError(
    'permissionDenied',
    `${name} has the role ${role}, and this needs ${requiredRole}${requiredRole === 'submit' ? ' (execute for programs and containers)' : ''}: ask for another token (quorate tokens create)`,
  );

export const outOfScope = ({ name, queues }: Caller, subject: string): QuorateError =>
  new QuorateError(
    'permissionDenied',
    `${name} is limited to ${queues?.join(', ')}, which does not cover ${subject}: ask for another token (quorate tokens create)`,
  );

export function requireQueueInScope(caller: Caller | null | undefined, queue: string): void {
  if (caller != null && !inScope(caller.queues, queue)) throw outOfScope(caller, `queue ${queue}`);
}

/** Values of `env` are often secrets, so only the submitter and admins see them. */
export function redactFor<View extends Pick<TaskSnapshot, 'run' | 'tokenId'>>(
  caller: Caller | null | undefined,
  task: View,
): View {
  const { run, tokenId } = task;
  if (
    caller == null ||
    !('env' in run) ||
    run.env === undefined ||
    caller.role === 'admin' ||
    (tokenId !== '' && caller.token === tokenId)
  )
    return task;
  const env = Object.fromEntries(Object.keys(run.env).map((name) => [name, HIDDEN]));
  return { ...task, run: { ...run, env } };
}
