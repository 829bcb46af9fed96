import { allows, type RequiredRole, type Rights } from '../../model/access/permissions.ts';

/**
 * A route of the API. Paths appear only in this folder. The schemas of requests and responses are
 * in ../http.ts, under the same names. They are separate because a command needs only the routes,
 * and loading the schemas takes longer than its request.
 */
export interface Route {
  readonly method: 'GET' | 'POST' | 'DELETE';
  /** In the format of fastify: /v1/tasks/:id. `:id` is the only parameter. */
  readonly path: string;
  /**
   * Which manager responds:
   *
   * - leader: Only the leader. The other managers forward the request.
   * - any: Every manager, from its own copy of the state.
   * - local: Each manager, about itself.
   *
   * A read with `consistency=stale` is always served by the manager that receives it.
   */
  readonly where: 'leader' | 'any' | 'local';
  /**
   * The role that a caller needs, if the manager requires tokens. Three values are special:
   *
   * - anybody: No token is needed.
   * - known: Any valid token is enough.
   * - certificate: The caller needs the token or the certificate of a machine. For a renewal, the
   *   certificate may have expired.
   */
  readonly role: RequiredRole;
  /** A token with this grant may call the route without having that role. */
  readonly grant?: 'controlsQueues';
  /**
   * How the route treats a token that is limited to queues:
   *
   * - deny: The token is rejected.
   * - filter: The handler shows and changes only what belongs to the caller.
   * - allow: The token is accepted, because the route has no data of any queue.
   */
  readonly scoped: ScopePolicy;
  /**
   * When an overloaded manager serves this route. By default, the routes for workers and managers
   * are served first, and then the other routes.
   *
   * - submit: The request is served after all other requests.
   * - immediate: The request never waits, because the caller would take a delay for a failure.
   */
  readonly admission?: 'submit' | 'immediate';
  /** Every call of the route is a long poll, although the route has no parameter `wait`. */
  readonly alwaysWaits?: true;
  /** The route writes nothing to the cluster, and is a POST only because it needs a body. */
  readonly readOnly?: true;
  /** The route responds with a stream instead of a JSON value. Followers never forward it. */
  readonly stream?: true;
  /** A worker can also call the route over its WebSocket (../worker-messages.ts). */
  readonly onWorkerConnection?: true;
  /** Only Quorate's own programs need the route, so any release may change the route. */
  readonly internal?: true;
  /** The route belongs to the preview (docs/stability.md), although its resource does not. */
  readonly preview?: true;
  readonly summary: string;
}

export type ScopePolicy = 'deny' | 'filter' | 'allow';

export const hasRoleOrGrant = (
  rights: Rights,
  { role, grant }: Pick<Route, 'role' | 'grant'>,
): boolean => allows(rights.role, role) || (grant !== undefined && rights[grant] === true);

/* Who may call, and which manager responds, for the kinds of routes that several resources have. */

/** Reads of the replicated state, which every manager serves. */
export const READ = { method: 'GET', where: 'any', role: 'read', scoped: 'filter' } as const;

/** Reads of what only the leader knows. */
export const LEADER_READ = { ...READ, where: 'leader' } as const;
/** Reads from the leader of things that belong to no queue, such as nodes. */
export const CLUSTER_READ = { ...LEADER_READ, scoped: 'deny' } as const;
/** Reads that every manager answers by itself, and that need no token. */
export const PUBLIC = { method: 'GET', where: 'local', role: 'anybody', scoped: 'allow' } as const;
/** Changes of tasks, workflows and schedules. */
export const SUBMIT = { where: 'leader', role: 'submit', scoped: 'filter' } as const;

/** Changes of services and volumes. */
export const EXECUTE = { where: 'leader', role: 'execute', scoped: 'filter' } as const;

/** Changes of queues, and purges. */
export const OPERATE = { where: 'leader', role: 'operate', scoped: 'filter' } as const;
/** Pauses of queues, and updates of their limits. */
export const QUEUE_CONTROL = { ...OPERATE, grant: 'controlsQueues' } as const;
/** The operation of nodes and managers. */
export const CLUSTER_OPERATE = { ...OPERATE, scoped: 'deny' } as const;
/** The administration of the whole cluster. */
export const ADMIN = { where: 'leader', role: 'admin', scoped: 'deny' } as const;
/** The calls of one manager to another. */
export const MANAGER = { ...ADMIN, role: 'manager', internal: true } as const;
