import { shareAcrossCopies } from '../model/util/instanceof.ts';

/** The stable error codes (RFC 9457). docs/reference/errors.md explains each. */
export const API_ERRORS = {
  invalidRequest: { status: 400, title: 'The request is not valid' },
  bodyTooLarge: { status: 413, title: 'The request body is too large' },
  unsupportedMediaType: { status: 415, title: 'The content type is not supported' },
  tokenMissing: { status: 401, title: 'A token is needed' },
  tokenInvalid: { status: 401, title: 'The token is not valid' },
  tokenWrongCluster: { status: 401, title: 'The token belongs to another cluster' },
  certificateUntrusted: { status: 401, title: 'The certificate does not belong to this cluster' },
  certificateRevoked: { status: 401, title: 'The certificate was revoked' },
  certificateExpired: { status: 401, title: 'The certificate has expired' },
  certificateNotYetValid: { status: 401, title: 'The certificate is not valid yet' },
  permissionDenied: { status: 403, title: 'The token does not allow this' },
  wrongScheme: { status: 400, title: 'The address begins with the wrong scheme' },
  tokenNotFound: { status: 404, title: 'There is no such token' },
  lastAdmin: { status: 409, title: 'This is the last admin token' },
  routeNotFound: { status: 404, title: 'There is no such route' },
  methodNotAllowed: { status: 405, title: 'The route does not allow this method' },
  taskNotFound: { status: 404, title: 'There is no such task' },
  filesNotFound: { status: 404, title: 'The task has collected no files' },
  filesUnavailable: { status: 424, title: 'The node with the files does not respond' },
  filesGone: { status: 410, title: 'The node no longer has the files' },
  waitSetNotFound: { status: 404, title: 'There is no such wait set' },
  scheduleNotFound: { status: 404, title: 'There is no such schedule' },
  workflowNotFound: { status: 404, title: 'There is no such workflow or array' },
  serviceNotFound: { status: 404, title: 'There is no such service' },
  serviceConflict: { status: 409, title: 'The service does not allow this change' },
  execNotAllowed: { status: 403, title: 'The worker runs no commands in instances' },
  execUnavailable: { status: 409, title: 'The command cannot be started now' },
  execInterrupted: { status: 410, title: 'The command was interrupted' },
  channelNotFound: { status: 404, title: 'There is no such notification channel' },
  secretNotFound: { status: 404, title: 'There is no such secret' },
  secretUnset: { status: 409, title: 'A secret of the application has no value' },
  secretConflict: { status: 409, title: 'The secret does not allow this change' },
  volumeNotFound: { status: 404, title: 'There is no such volume' },
  volumeConflict: { status: 409, title: 'The volume does not allow this change' },
  storeNotSet: { status: 409, title: 'The cluster has no store for backups' },
  storeUnreachable: { status: 424, title: 'The store for backups does not respond' },
  storeAccessDenied: { status: 424, title: 'The store for backups does not allow this' },
  storeMisconfigured: { status: 424, title: 'A setting of the store for backups is wrong' },
  volumeTaskFailed: { status: 424, title: 'The backup or restore of a volume has failed' },
  backupNotFound: { status: 404, title: 'There is no such backup' },
  backupAmbiguous: { status: 409, title: 'The store has backups of several clusters' },
  backupDamaged: { status: 422, title: 'The backup is damaged' },
  recoveryKeyWrong: { status: 422, title: 'This is not the right recovery key' },
  applicationNotFound: { status: 404, title: 'There is no such application' },
  deploymentConflict: { status: 409, title: 'The application cannot be rolled back' },
  deploymentNotFound: { status: 404, title: 'There is no such deployment' },
  ownerConflict: { status: 409, title: 'The resource belongs to another application or file' },
  rolloutFailed: { status: 409, title: 'The rollout has failed' },
  rolloutIncomplete: { status: 409, title: 'The rollout has not ended in time' },
  dependencyNotFound: { status: 404, title: 'A dependency does not exist' },
  retryRejected: { status: 409, title: 'The task cannot be retried now' },
  taskConflict: { status: 409, title: 'The task id is taken by a different task' },
  taskFinished: { status: 409, title: 'The task is already finished' },
  taskNotFinished: { status: 409, title: 'The task is not finished' },
  descendantsUnknown: { status: 409, title: 'The task is deleted, but descendants may be left' },
  taskNotPending: { status: 409, title: 'The task is not pending' },
  notSleeping: { status: 409, title: 'The task is not in that sleep' },
  uniqueConflict: { status: 409, title: 'Another task has the unique key' },
  tooManyPauses: { status: 409, title: 'Too many queues or groups are paused' },
  tooManyQueues: { status: 409, title: 'The cluster has too many queues' },
  orderConflict: { status: 409, title: 'The queue cannot become ordered now' },
  queueFull: { status: 429, title: 'The queue has too many pending tasks' },
  deadlineExceeded: { status: 409, title: 'The task cannot meet its deadline' },
  waitTimeout: { status: 409, title: 'The task has not finished in time' },
  nodeNotFound: { status: 404, title: 'There is no such node' },
  sessionSuperseded: { status: 409, title: 'Another registration took over this node' },
  nodeConflict: { status: 409, title: 'Another worker serves this node' },
  drainIncomplete: { status: 409, title: 'The node did not become empty' },
  managerNotFound: { status: 404, title: 'There is no such manager' },
  verificationNotFound: { status: 404, title: 'There is no such verification' },
  nameConflict: { status: 409, title: 'Another manager has that name' },
  addressConflict: { status: 409, title: 'Another manager has that address' },
  tooManyManagers: { status: 409, title: 'The cluster has too many managers' },
  managerTooOld: { status: 409, title: 'The manager is too old for this worker' },
  upgradeUnfinished: { status: 409, title: 'The upgrade of the cluster is not finished' },
  membershipChangeInProgress: { status: 409, title: 'Another membership change is in progress' },
  quorumAtRisk: { status: 409, title: 'The cluster would lose its quorum' },
  caInUse: { status: 409, title: 'An older CA is still in use' },
  wrongCluster: { status: 409, title: 'This is another cluster' },
  staleTimeline: { status: 409, title: 'The cluster was recovered or restored' },
  wrongTerm: { status: 409, title: 'The request is for another term' },
  cursorExpired: { status: 410, title: 'The cursor belongs to another timeline' },
  compacted: { status: 410, title: 'These events were deleted' },
  notBootstrapped: { status: 503, title: 'The cluster is not bootstrapped yet' },
  overloaded: { status: 429, title: 'The manager is at its limits' },
  stateFull: { status: 429, title: 'The state of the cluster is at its size limit' },
  storageNearlyFull: { status: 507, title: 'The disks of the managers are nearly full' },
  noLeader: { status: 503, title: 'The cluster has no leader' },
  notReady: { status: 503, title: 'The process is not ready' },
  outcomeUnknown: { status: 503, title: 'The outcome of the write is not known' },
  shuttingDown: { status: 503, title: 'The manager is shutting down' },
  internal: { status: 500, title: 'Something unexpected happened' },
} as const;

/** The stable code of a QuorateError. docs/reference/errors.md explains each. */
export type ErrorCode = keyof typeof API_ERRORS;

/** How to pass a token, for error messages. Programs and people at a terminal both see them. */
export const TOKEN_HINT =
  "the option 'token' of QuorateClient and Worker; on the command line --token-file FILE, or quorate login";

export const PROXY_HINT =
  'Behind a proxy that ends TLS, use a token from quorate tokens create --system-ca, or quorate login --system-ca';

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
export function formatPath(path: FieldPath): string {
  let text = '';
  for (const key of path) {
    if (typeof key === 'number') text += `[${key}]`;
    else text += text === '' ? key : `.${key}`;
  }
  return text;
}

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
  /** The current term, with `wrongTerm`. */
  readonly term?: number;
}

export function problem(code: ErrorCode, detail: string, retryAfterMs?: number): Problem {
  return {
    type: `urn:quorate:error:${code}`,
    // A newer manager may send a code that this release does not know.
    title: API_ERRORS[code]?.title,
    status: API_ERRORS[code]?.status,
    code,
    detail,
    ...(retryAfterMs === undefined ? {} : { retryAfterMs }),
  };
}

/** An error with a stable code. API handlers throw it, and the client rethrows it. */
export class QuorateError extends Error {
  /**
   * The code that programs should check. Unlike the message, it does not change between releases.
   */
  readonly code: ErrorCode;
  /** After how many milliseconds the same call may succeed, or null if the manager did not say. */
  readonly retryAfterMs: number | null;
  /**
   * The names and list indexes that lead to the field at fault, such as `['tasks', 2, 'timeout']`,
   * or the name of a parameter. Null if the error is not about a field of the request.
   */
  readonly path: readonly (string | number)[] | null;
  /**
   * What is wrong with the field at `path`, without the field's name. If there is no path, this is
   * the same as the message.
   */
  readonly reason: string;
  /**
   * The id of the task, if the error comes from `submit`, `run` or `waitFor`. Otherwise null. You
   * can pass the id to `waitFor`, or submit again with this `id`. Neither can create a second task.
   */
  readonly taskId: string | null;
  /** `detail` becomes the message. It should say what happened to which thing, and what to do. */
  constructor(
    code: ErrorCode,
    detail: string,
    retryAfterMs: number | null = null,
    options?: ErrorOptions & Partial<FieldProblem> & { readonly taskId?: string },
  ) {
    super(detail, options);
    this.name = 'QuorateError';
    this.code = code;
    this.retryAfterMs = retryAfterMs;
    this.path = options?.path ?? null;
    this.reason = options?.reason ?? detail;
    this.taskId = options?.taskId ?? null;
  }
}
shareAcrossCopies(QuorateError, 'QuorateError');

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
shareAcrossCopies(CompactedError, 'CompactedError');

/** A write has named another term than the current `term` (late-write-headers.ts). */
export class WrongTermError extends QuorateError {
  readonly term: number;

  constructor(detail: string, term: number) {
    super('wrongTerm', detail);
    this.term = term;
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

/**
 * Converts an error about one part of a request into an error about the whole request, by putting
 * `prefix` before the error's path. Anything other than a QuorateError is returned unchanged.
 */
export function nestError(prefix: FieldPath, error: unknown): unknown {
  if (!(error instanceof QuorateError)) return error;
  const { code, message, retryAfterMs, path, reason } = error;
  return new QuorateError(code, message, retryAfterMs, {
    path: [...prefix, ...(path ?? [])],
    reason,
  });
}

/** Converts an error to the form that is sent in a response. `fromProblem` is the reverse. */
export const errorToProblem = (error: QuorateError): Problem => ({
  ...problem(error.code, error.message, error.retryAfterMs ?? undefined),
  ...(error.path !== null && { path: error.path, reason: error.reason }),
  ...(error instanceof CompactedError && { cursor: error.cursor }),
  ...(error instanceof WrongTermError && { term: error.term }),
});

export function fromProblem(from: Omit<Problem, 'type' | 'title' | 'status'>): QuorateError {
  if (from.term !== undefined) return new WrongTermError(from.detail, from.term);
  return from.cursor === undefined
    ? new QuorateError(from.code, from.detail, from.retryAfterMs ?? null, from)
    : new CompactedError(from.detail, from.cursor);
}
