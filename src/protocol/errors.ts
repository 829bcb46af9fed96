/** The stable error codes (RFC 9457) and their HTTP status. docs/reference/errors.md explains each. */
export const ERROR_STATUS = {
  invalidRequest: 400,
  bodyTooLarge: 413,
  unsupportedMediaType: 415,
  tokenMissing: 401,
  tokenInvalid: 401,
  tokenWrongCluster: 401,
  certificateUntrusted: 401,
  certificateRevoked: 401,
  certificateExpired: 401,
  certificateNotYetValid: 401,
  permissionDenied: 403,
  wrongScheme: 400,
  tokenNotFound: 404,
  lastAdmin: 409,
  routeNotFound: 404,
  methodNotAllowed: 405,
  taskNotFound: 404,
  scheduleNotFound: 404,
  workflowNotFound: 404,
  serviceNotFound: 404,
  serviceConflict: 409,
  volumeNotFound: 404,
  volumeConflict: 409,
  rolloutFailed: 409,
  rolloutIncomplete: 409,
  dependencyNotFound: 404,
  retryRejected: 409,
  taskConflict: 409,
  taskFinished: 409,
  taskNotFinished: 409,
  taskNotPending: 409,
  uniqueConflict: 409,
  tooManyPauses: 409,
  tooManyQueues: 409,
  orderConflict: 409,
  queueFull: 429,
  deadlineExceeded: 409,
  nodeNotFound: 404,
  sessionSuperseded: 409,
  nodeConflict: 409,
  drainIncomplete: 409,
  managerNotFound: 404,
  verificationNotFound: 404,
  nameConflict: 409,
  addressConflict: 409,
  tooManyManagers: 409,
  upgradeUnfinished: 409,
  membershipChangeInProgress: 409,
  quorumAtRisk: 409,
  wrongCluster: 409,
  staleTimeline: 409,
  cursorExpired: 410,
  compacted: 410,
  notBootstrapped: 503,
  overloaded: 429,
  stateFull: 429,
  storageNearlyFull: 507,
  noLeader: 503,
  notReady: 503,
  outcomeUnknown: 503,
  shuttingDown: 503,
  internal: 500,
} as const;

/** The stable code of a QuorateError. docs/reference/errors.md explains each. */
export type ErrorCode = keyof typeof ERROR_STATUS;

/** How to pass a token, for error messages. Programs and people at a terminal both see them. */
export const TOKEN_HINT =
  "the option 'token' of QuorateClient and Worker; on the command line --token-file FILE, or quorate login";

/** Errors caused by the caller's token or address. No retry can succeed until these change. */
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

/** The names and list indexes that lead to a field, such as `['tasks', 2, 'timeout']`. */
export type FieldPath = readonly (string | number)[];

/** What is wrong with one field of a request. */
export interface FieldProblem {
  readonly path: FieldPath;
  readonly reason: string;
}

/** A path as people write it: `tasks[2].timeout`. */
export const formatPath = (path: FieldPath): string =>
  path.reduce<string>(
    (text, key) => (typeof key === 'number' ? `${text}[${key}]` : text ? `${text}.${key}` : key),
    '',
  );

/** `root` names what the path begins at, such as `body`. */
export const formatFieldProblem = ({ path, reason }: FieldProblem, root = ''): string =>
  root === '' && path.length === 0 ? reason : `${formatPath([root, ...path])}: ${reason}`;

/** The body of every error response. */
export interface Problem extends Partial<FieldProblem> {
  readonly type: string;
  readonly title: string;
  readonly status: number;
  readonly code: ErrorCode;
  /** What happened, to which thing, what to do. */
  readonly detail: string;
  /** The pause before the next try, with `overloaded`, `stateFull`, `queueFull` and `noLeader`. */
  readonly retryAfterMs?: number;
  /** The position to begin again, with `compacted`. */
  readonly cursor?: string;
}

export function problem(code: ErrorCode, detail: string, retryAfterMs?: number): Problem {
  return {
    type: `urn:quorate:error:${code}`,
    title: TITLE[code],
    status: ERROR_STATUS[code],
    code,
    detail,
    ...(retryAfterMs === undefined ? {} : { retryAfterMs }),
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
  certificateExpired: 'The certificate has expired',
  certificateNotYetValid: 'The certificate is not valid yet',
  permissionDenied: 'The token does not allow this',
  wrongScheme: 'The address begins with the wrong scheme',
  tokenNotFound: 'There is no such token',
  lastAdmin: 'This is the last admin token',
  routeNotFound: 'There is no such route',
  methodNotAllowed: 'The route does not allow this method',
  taskNotFound: 'There is no such task',
  scheduleNotFound: 'There is no such schedule',
  workflowNotFound: 'There is no such workflow or array',
  dependencyNotFound: 'A dependency does not exist',
  retryRejected: 'The task cannot be retried now',
  taskConflict: 'The task id is taken by a different task',
  taskFinished: 'The task is already finished',
  taskNotFinished: 'The task is not finished',
  taskNotPending: 'The task is not pending',
  uniqueConflict: 'Another task has the unique key',
  tooManyQueues: 'The cluster has too many queues',
  serviceNotFound: 'There is no such service',
  serviceConflict: 'The service does not allow this change',
  volumeNotFound: 'There is no such volume',
  volumeConflict: 'The volume does not allow this change',
  rolloutFailed: 'The rollout has failed',
  rolloutIncomplete: 'The rollout has not ended in time',
  orderConflict: 'The queue cannot become ordered now',
  queueFull: 'The queue has too many pending tasks',
  tooManyPauses: 'Too many queues are paused',
  deadlineExceeded: 'The deadline of the task is over',
  nodeNotFound: 'There is no such node',
  nodeConflict: 'Another worker serves this node',
  drainIncomplete: 'The node did not become empty',
  sessionSuperseded: 'Another registration took over this node',
  managerNotFound: 'There is no such manager',
  verificationNotFound: 'There is no such verification',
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
  notReady: 'The process is not ready',
  outcomeUnknown: 'The outcome of the write is not known',
  shuttingDown: 'The manager is shutting down',
  internal: 'Something unexpected happened',
};

/** An error with a stable code. API handlers throw it, and the client rethrows it. */
export class QuorateError extends Error {
  /** What happened, for programs. Unlike the message, it does not change between releases. */
  readonly code: ErrorCode;
  /** After how many milliseconds the same call may succeed, or null if the manager did not say. */
  readonly retryAfterMs: number | null;
  /**
   * The names and list indexes that lead to the field at fault, such as `['tasks', 2, 'timeout']`, or
   * the name of a parameter. Null if the error is not about a field of the request.
   */
  readonly path: readonly (string | number)[] | null;
  /** What is wrong with the field at `path`, without its name. Without a path, the message. */
  readonly reason: string;
  /** `detail` becomes the message: what happened to which thing, and what to do. */
  constructor(
    code: ErrorCode,
    detail: string,
    retryAfterMs: number | null = null,
    options?: ErrorOptions & Partial<FieldProblem>,
  ) {
    super(detail, options);
    this.name = 'QuorateError';
    this.code = code;
    this.retryAfterMs = retryAfterMs;
    this.path = options?.path ?? null;
    this.reason = options?.reason ?? detail;
  }
}

/** The requested events were deleted. `cursor` is the oldest position that can still be read. */
export class CompactedError extends QuorateError {
  /** Pass it as `after` to continue with the oldest event that is left. */
  readonly cursor: string;
  /** The client creates it from the manager's response. */
  constructor(detail: string, cursor: string) {
    super('compacted', detail);
    this.cursor = cursor;
  }
}

/** An error about one field. Its message begins with `root` and the path. */
export const fieldError = (
  path: FieldPath,
  reason: string,
  root = 'body',
  code: ErrorCode = 'invalidRequest',
): QuorateError =>
  new QuorateError(code, formatFieldProblem({ path, reason }, root), null, { path, reason });

/** Gives an error about a part of a request its path in the whole request. Others are unchanged. */
export function nestError(prefix: FieldPath, error: unknown): unknown {
  if (!(error instanceof QuorateError)) return error;
  const { code, message, retryAfterMs, path, reason } = error;
  return new QuorateError(code, message, retryAfterMs, {
    path: [...prefix, ...(path ?? [])],
    reason,
  });
}

/** An error as it travels. `fromProblem` reverses it. */
export const errorToProblem = (error: QuorateError): Problem => ({
  ...problem(error.code, error.message, error.retryAfterMs ?? undefined),
  ...(error.path !== null && { path: error.path, reason: error.reason }),
  ...(error instanceof CompactedError && { cursor: error.cursor }),
});

export function fromProblem(from: Omit<Problem, 'type' | 'title' | 'status'>): QuorateError {
  return from.cursor === undefined
    ? new QuorateError(from.code, from.detail, from.retryAfterMs ?? null, from)
    : new CompactedError(from.detail, from.cursor);
}
