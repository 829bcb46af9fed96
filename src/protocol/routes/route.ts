import type { RequiredRole } from '../../model/permissions.js';

/**
 * A route of the API. Paths appear only in this folder. The schemas of requests and responses are in
 * ../http.ts, under the same names. They are separate because a command needs only the routes, and
 * loading the schemas takes longer than its request.
 */
export interface Route {
  readonly method: 'GET' | 'POST' | 'DELETE';
  /** In the format of fastify: /v1/tasks/:id. `:id` is the only parameter. */
  readonly path: string;
  /**
   * Which manager responds. leader: only the leader, and the others forward the request. any: every
   * manager, from its own copy of the state. local: each manager, about itself. A read with
   * `consistency=stale` is always served by the manager that gets it.
   */
  readonly where: 'leader' | 'any' | 'local';
  /**
   * The role that a caller needs, if the manager requires tokens. anybody: no token is needed.
   * known: any valid token. certificate: the token of a machine, or its certificate. For a renewal,
   * that may have expired.
   */
  readonly role: RequiredRole;
  /**
   * How it treats a token that is limited to queues. deny: rejects it. filter: the handler shows and
   * changes only what belongs to the caller. allow: the route has no data of any queue.
   */
  readonly scoped: ScopePolicy;
  /**
   * Its turn in an overloaded manager. submit: after all other requests. immediate: it never waits,
   * because its silence would be taken for a failure. By default the routes for workers and
   * managers come first, and then the others.
   */
  readonly admission?: 'submit' | 'immediate';
  /** It writes nothing to the cluster, and is a POST only because it needs a body. */
  readonly readOnly?: true;
  /** It responds with a stream, not with a JSON value. A follower never forwards it. */
  readonly stream?: true;
  /** A worker can also call it over its WebSocket (../worker-messages.ts). */
  readonly onWorkerConnection?: true;
  readonly summary: string;
}

export type ScopePolicy = 'deny' | 'filter' | 'allow';

/* Who may call, and which manager responds, for the kinds of routes that several resources have. */

/** Reads of the replicated state, which every manager serves. */
export const READ = { method: 'GET', where: 'any', role: 'read', scoped: 'filter' } as const;

/** Reads of what only the leader knows. */
export const LEADER_READ = { ...READ, where: 'leader' } as const;
/** The same, for what belongs to no queue, such as nodes. */
export const CLUSTER_READ = { ...LEADER_READ, scoped: 'deny' } as const;
/** What each manager tells anybody. */
export const PUBLIC = { method: 'GET', where: 'local', role: 'anybody', scoped: 'allow' } as const;
/** Changes of tasks, workflows and schedules. */
export const SUBMIT = { where: 'leader', role: 'submit', scoped: 'filter' } as const;

/** Changes of services and volumes. */
export const EXECUTE = { where: 'leader', role: 'execute', scoped: 'filter' } as const;

/** Changes of queues, and purges. */
export const OPERATE = { where: 'leader', role: 'operate', scoped: 'filter' } as const;
/** The operation of nodes and managers. */
export const CLUSTER_OPERATE = { ...OPERATE, scoped: 'deny' } as const;
/** The administration of the whole cluster. */
export const ADMIN = { where: 'leader', role: 'admin', scoped: 'deny' } as const;
