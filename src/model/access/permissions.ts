/* Who may do what. The API, `apply` and the dashboard all ask these functions. */

import type { QueueSettings } from '../queue.ts';
import { listSecretIds, toSecretOwner } from '../secret.ts';
import type { Role } from './credentials.ts';
import { findOutOfScope, inScope, runsOnlyHandlers, toScope } from './scope.ts';

/**
 * What a route needs (protocol/routes/route.ts). `anybody` needs no token, `known` accepts every
 * role, and `certificate` accepts the roles of workers and managers.
 */
export type RequiredRole = Role | 'anybody' | 'known' | 'certificate';

/** What a token allows. */
export interface Rights {
  /** null for a caller without a token. */
  readonly role: Role | null;
  /** The queues to which the caller's token is limited, if any. */
  readonly queues?: readonly string[] | undefined;
  /** Whether the token has the grant to pause its queues and to update their limits. */
  readonly controlsQueues?: boolean | undefined;
}

/**
 * The limits on a caller that a command carries into the log. Whether they forbid the command
 * depends on its target, so `apply` must check them.
 */
export interface Restrictions {
  readonly handlersOnly?: true;
  readonly scope?: readonly string[];
}

/**
 * Why a caller may not submit or change something. Either the caller needs a higher role, or
 * `subject` lies outside the caller's queues.
 */
export type Denial =
  | { readonly code: 'role'; readonly needs: 'submit' | 'execute' }
  | { readonly code: 'scope'; readonly subject: string };

/** A task, a workflow, or the task of a schedule. */
type Target = Parameters<typeof runsOnlyHandlers>[0];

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

export const getRestrictions = ({ role, queues }: Rights): Restrictions => ({
  ...(role === 'submit' && { handlersOnly: true }),
  ...(queues && { scope: queues }),
});

/**
 * Programs and containers need the role `execute`, because they can do everything that their worker
 * can do. If a task uses a secret of an application, the caller needs the role `execute` for that
 * whole application.
 */
export function checkRestrictions(
  { scope, handlersOnly }: Restrictions,
  task: Target,
): Denial | null {
  const subject = findOutOfScope(toScope(scope), task);
  if (subject !== null) return { code: 'scope', subject };

  // A task can only use the secrets of its own application, so the first secret names the owner.
  const [owner] = listSecretIds(task.options).map(toSecretOwner);
  const usesSecret = owner !== undefined;
  if (usesSecret && !inScope(toScope(scope), `${owner}.*`))
    return { code: 'scope', subject: `application ${owner}, whose secrets it uses` };

  if (!handlersOnly) return null;
  const needsExecute = usesSecret || !runsOnlyHandlers(task);
  return needsExecute ? { code: 'role', needs: 'execute' } : null;
}

/**
 * Checks a submit or change of a task, workflow or schedule. `rights` is null if tokens are off.
 */
export function findDenial(rights: Rights | null, task: Target): Denial | null {
  if (rights === null) return null;
  if (!allows(rights.role, 'submit')) return { code: 'role', needs: 'submit' };
  return checkRestrictions(getRestrictions(rights), task);
}

/**
 * A limit only holds the queue's own tasks back. The other settings can delete tasks, change how
 * they run, or take slots from other teams.
 */
const IS_LIMIT: Record<keyof QueueSettings, boolean> = {
  concurrency: true,
  rateLimit: true,
  limitedBy: true,
  perGroup: true,
  groupLimits: true,
  maxPending: true,
  weight: false,
  ordered: false,
  haltOnFailure: false,
  retention: false,
  defaults: false,
};

/** For a caller that may update the queue. Without the role operate, it may change only limits. */
export const mayChangeQueueSetting = (rights: Rights | null, name: string): boolean =>
  rights === null ||
  allows(rights.role, 'operate') ||
  IS_LIMIT[name as keyof QueueSettings] === true;
