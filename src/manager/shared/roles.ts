/**
 * The caller of a request, and the checks that handlers make on callers. A role says what a caller
 * may do. A token can also be limited to some queues, which are called its scope.
 *
 * If the managers require no tokens, the caller is null or undefined, and passes every check.
 */

import type { TaskSnapshot } from '../../cluster/queries/views.ts';
import { HIDDEN } from '../../model/access/credentials.ts';
import {
  allows,
  findDenial,
  type RequiredRole,
  type Rights,
} from '../../model/access/permissions.ts';
import { inScope, scopeOf } from '../../model/access/scope.ts';
import { ANONYMOUS_ACTOR } from '../../model/event.ts';
import { QuorateError } from '../../protocol/errors.ts';
import type { Route } from '../../protocol/routes/route.ts';
import type { TaskRequest } from '../../protocol/schemas/task-requests.ts';

export interface Caller extends Rights {
  /** The name of the token, or the owner of the certificate. */
  readonly name: string;
  /** The node id or server id in the caller's certificate. Null for a caller with a token. */
  readonly boundTo: string | null;
  /** The id of the caller's token, or of the token that obtained its certificate. May be empty. */
  readonly token: string;
  /** The fingerprint of the key in the caller's certificate. Absent for a caller with a token. */
  readonly key?: string;
  /** The header with which a follower forwards this caller's requests to the leader. */
  readonly authorization: string | null;
}

export const ANONYMOUS: Caller = {
  name: 'anybody',
  role: null,
  boundTo: null,
  token: '',
  authorization: null,
};

/** Returns the reason why the caller may not submit this task, or null if the caller may. */
export function checkRunPermission(request: TaskRequest, caller: Caller | null): string | null {
  if (caller === null) return null;
  const { run, queue = '', volumes } = request;
  const denial = findDenial(caller, { run, options: { queue, volumes } });
  if (denial === null) return checkContainerLabels(run, caller);
  if (denial.code === 'scope') return outOfScope(caller, denial.subject).message;
  return `token ${caller.name} has the role ${caller.role}, which submits tasks for handlers; programs and containers need execute`;
}

/**
 * A reverse proxy that all teams share may read its routes from container labels, so a caller who
 * is limited to queues must not set such labels. Returns the reason for a refusal, or null.
 */
export function checkContainerLabels(
  { containerLabels = {} }: { readonly type: string; readonly containerLabels?: object },
  caller: Caller | null,
): string | null {
  if (caller?.queues === undefined || Object.keys(containerLabels).length === 0) return null;
  return `${caller.name} is limited to queues, so its containers cannot have containerLabels: remove them, or ask for another token`;
}

/** A worker can use its certificate only for its own node. */
export function requireOwnNode(caller: Caller | null, nodeId: string): void {
  if (caller?.role === 'worker' && caller.boundTo !== null && caller.boundTo !== nodeId)
    throw new QuorateError(
      'certificateUntrusted',
      `the certificate belongs to node ${caller.boundTo}, and cannot be used for node ${nodeId}`,
    );
}

export function requireRole(caller: Caller | null, role: RequiredRole): void {
  if (caller !== null && !allows(caller.role, role)) throw permissionDenied(caller, role);
}

export function permissionDenied(
  { name, role }: Caller,
  requiredRole: RequiredRole,
  grant?: Route['grant'],
): QuorateError {
  let hint = requiredRole === 'submit' ? ' (execute for programs and containers)' : '';
  if (grant === 'controlsQueues')
    hint = ' (or, for the pauses and limits of a queue, --control-queues)';
  return new QuorateError(
    'permissionDenied',
    `${name} has the role ${role}, and this needs ${requiredRole}${hint}: ask for another token (quorate tokens create)`,
  );
}

export const outOfScope = ({ name, queues }: Caller, subject: string): QuorateError =>
  new QuorateError(
    'permissionDenied',
    `${name} is limited to ${queues?.join(', ')}, which does not cover ${subject}: ask for another token (quorate tokens create)`,
  );

export function requireQueueInScope(caller: Caller | null, queue: string): void {
  if (caller != null && !inScope(scopeOf(caller), queue))
    throw outOfScope(caller, `queue ${queue}`);
}

/**
 * Values of `env` are often secrets, so only the submitter and admins see them. The same goes for
 * the hash of an archive, with which others could test their guesses of a password on stdin.
 */
export function redactFor<View extends Pick<TaskSnapshot, 'run' | 'tokenId'>>(
  caller: Caller | null,
  task: View,
): View {
  const { run } = task;
  if (!('env' in run) && !('archiveSha256' in run)) return task;
  if (run.env === undefined && run.archiveSha256 === undefined) return task;
  if (isSubmitterOrAdmin(caller, task)) return task;

  const env = run.env && Object.fromEntries(Object.keys(run.env).map((name) => [name, HIDDEN]));
  const hidden = { ...(env && { env }), ...(run.archiveSha256 && { archiveSha256: HIDDEN }) };
  return { ...task, run: { ...run, ...hidden } };
}

/** Whether the caller may read what a task has that is not masked, such as its `env` and its files. */
export const isSubmitterOrAdmin = (
  caller: Caller | null,
  { tokenId }: { readonly tokenId: string },
): boolean =>
  caller == null || caller.role === 'admin' || (tokenId !== '' && caller.token === tokenId);

/** The name of the caller in the event log. */
export const getActor = (caller: Caller | null): string => caller?.name ?? ANONYMOUS_ACTOR;

/** Tells callers apart. A name is not enough, because a later token may get the same name. */
export const toCallerKey = (caller: Caller | null): string =>
  caller === null ? ANONYMOUS_ACTOR : `${caller.name}/${caller.token}`;
