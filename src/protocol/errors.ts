/**
 * The codes of `application/problem+json` answers (RFC 9457) with their HTTP status. They are
 * stable.
 */
export const ERROR_STATUS = {
  invalidRequest: 400,
  bodyTooLarge: 413,
  unsupportedMediaType: 415,
  /** This manager requires a token, and the request has none. */
  tokenMissing: 401,
  /** The token was revoked, has expired, or never existed. */
  tokenInvalid: 401,
  /** The token belongs to another cluster. */
  tokenWrongCluster: 401,
  /**
   * The certificate is not from the CA of this cluster, or belongs to another node or
   * manager.
   */
  certificateUntrusted: 401,
  /** The worker's join token was revoked, or its node was removed or has a new worker. */
  certificateRevoked: 401,
  /** The certificate has expired, or is not valid yet. */
  certificateTime: 401,
  /** The token does not allow this. */
  permissionDenied: 403,
  /** http:// for a manager with TLS, or https:// for one without. */
  wrongScheme: 400,
  tokenNotFound: 404,
  /** This is the last admin token. */
  lastAdmin: 409,
  routeNotFound: 404,
  methodNotAllowed: 405,
  taskNotFound: 404,
  scheduleNotFound: 404,
  taskConflict: 409,
  taskFinished: 409,
  /** Another task has the unique key. */
  uniqueConflict: 409,
  tooManyPauses: 409,
  /** The task could not start or end before its deadline, and was not accepted. */
  deadlineExceeded: 409,
  nodeNotFound: 404,
  /**
   * The node has a newer registration. The worker must stop, or register again if the incarnation
   * is its own.
   */
  sessionSuperseded: 409,
  /**
   * The node belongs to another worker or join token. The worker must use another id, or wait if
   * there is a `Retry-After`.
   */
  nodeConflict: 409,
  managerNotFound: 404,
  /** Another manager has this name or address. */
  nameConflict: 409,
  addressConflict: 409,
  tooManyManagers: 409,
  /** The request needs a newer cluster version than the one in effect. Nothing was taken. */
  upgradeUnfinished: 409,
  /** Only one change of the membership can run at a time. */
  membershipChangeInProgress: 409,
  /** The remaining voters that can be reached would be no majority. */
  quorumAtRisk: 409,
  /** This manager does not belong to the requested cluster, or belongs to an old timeline of it. */
  wrongCluster: 409,
  staleTimeline: 409,
  /** The cursor belongs to another timeline of the cluster. The list must begin again. */
  cursorExpired: 410,
  /** The requested events were deleted or undone. `cursor` is the position to begin again. */
  compacted: 410,
  /**
   * The cluster is not bootstrapped yet, or this manager has not joined it yet. The request was not
   * accepted.
   */
  notBootstrapped: 503,
  /**
   * A limit of this manager is reached. `Retry-After` has the pause before the next try. The
   * request was not accepted.
   */
  overloaded: 429,
  /**
   * The state of the cluster is at its size limit. `Retry-After` has the pause before the next try.
   * The request had no effect.
   */
  stateFull: 429,
  /** The disks of most managers are nearly full, so no more tasks are accepted. */
  storageNearlyFull: 507,
  /** This manager knows no leader, or cannot reach it. The request was not accepted. */
  noLeader: 503,
  /**
   * The leader changed during the write, which may have been carried out. It is safe to repeat it
   * with the same id.
   */
  outcomeUnknown: 503,
  shuttingDown: 503,
  internal: 500,
} as const;

export type ErrorCode = keyof typeof ERROR_STATUS;

/** How to pass a token, for error messages. Programs and people at a terminal both see them. */
export const TOKEN_HINT =
  "the option 'token' of QuorateClient and Worker; on the command line --token-file FILE, or quorate login";

/**
 * Rejections that depend on the caller's token or address, not on its request. Another try cannot
 * succeed until a person changes these.
 */
const PERMANENT_CODES: ReadonlySet<string> = new Set<ErrorCode>([
  'tokenMissing',
  'tokenInvalid',
  'tokenWrongCluster',
  'certificateUntrusted',
  'certificateRevoked',
  'permissionDenied',
  'wrongScheme',
]);
export const isPermanent = (code: string): code is ErrorCode => PERMANENT_CODES.has(code);

/** The body of every error response. */
export interface Problem {
  readonly type: string;
  readonly title: string;
  readonly status: number;
  readonly code: ErrorCode;
  /** What happened, to which thing, what to do. */
  readonly detail: string;
  /** The pause before the next try, with `overloaded`, `stateFull` and `noLeader`. */
  readonly retryAfterMs?: number;
  /** The position to begin again, with `compacted`. */
  readonly cursor?: string;
}

export function problem(
  code: ErrorCode,
  detail: string,
  retryAfterMs?: number,
  cursor?: string,
): Problem {
  const base = {
    type: `urn:quorate:error:${code}`,
    title: TITLE[code],
    status: ERROR_STATUS[code],
    code,
    detail,
  };
  return {
    ...base,
    ...(retryAfterMs === undefined ? {} : { retryAfterMs }),
    ...(cursor === undefined ? {} : { cursor }),
  };
}

const TITLE: Record<ErrorCode, string> = {
  invalidRequest: 'The request is not valid',
  bodyTooLarge: 'The request body is too large',
  unsupportedMediaType: 'The content type is not supported',
  tokenMissing: 'A token is needed',
  tokenInvalid: 'The token is not valid',
  tokenWrongCluster: 'The token belongs to another cluster',
  certificateUntrusted: 'The certificate does not belong to this cluster',
  certificateRevoked: 'The certificate was revoked',
  certificateTime: 'The certificate has expired or is not valid yet',
  permissionDenied: 'The token does not allow this',
  wrongScheme: 'The address begins with the wrong scheme',
  tokenNotFound: 'There is no such token',
  lastAdmin: 'This is the last admin token',
  routeNotFound: 'There is no such route',
  methodNotAllowed: 'The route does not allow this method',
  taskNotFound: 'There is no such task',
  scheduleNotFound: 'There is no such schedule',
  taskConflict: 'The task id is taken by a different task',
  taskFinished: 'The task is already finished',
  uniqueConflict: 'Another task has the unique key',
  tooManyPauses: 'Too many handlers are paused',
  deadlineExceeded: 'The deadline of the task is over',
  nodeNotFound: 'There is no such node',
  nodeConflict: 'Another worker serves this node',
  sessionSuperseded: 'Another registration took over this node',
  managerNotFound: 'There is no such manager',
  nameConflict: 'Another manager has that name',
  addressConflict: 'Another manager has that address',
  tooManyManagers: 'The cluster has too many managers',
  upgradeUnfinished: 'The upgrade of the cluster is not finished',
  membershipChangeInProgress: 'The membership is changing already',
  quorumAtRisk: 'The cluster would lose its quorum',
  wrongCluster: 'This is another cluster',
  staleTimeline: 'This timeline of the cluster is over',
  cursorExpired: 'The cursor belongs to another timeline',
  compacted: 'These events were deleted',
  notBootstrapped: 'The cluster is not bootstrapped yet',
  overloaded: 'The manager is at its limits',
  stateFull: 'The state of the cluster is at its size limit',
  storageNearlyFull: 'The disks of the managers are nearly full',
  noLeader: 'The cluster has no leader',
  outcomeUnknown: 'The outcome of the write is not known',
  shuttingDown: 'The manager is shutting down',
  internal: 'Something unexpected happened',
};

/**
 * An error with a stable code. The handlers of the API throw it, and the client throws it again for
 * its caller.
 */
export class QuorateError extends Error {
  readonly code: ErrorCode;
  readonly retryAfterMs: number | null;
  constructor(
    code: ErrorCode,
    detail: string,
    retryAfterMs: number | null = null,
    options?: ErrorOptions,
  ) {
    super(detail, options);
    this.name = 'QuorateError';
    this.code = code;
    this.retryAfterMs = retryAfterMs;
  }
}

/**
 * The requested events were deleted. `cursor` is the position to begin again. The events before it are
 * lost for this reader.
 */
export class CompactedError extends QuorateError {
  readonly cursor: string;
  constructor(detail: string, cursor: string) {
    super('compacted', detail);
    this.cursor = cursor;
  }
}
