/** Turns an error into the exit code of a command, and into the line that the user sees. */
import type { StorageError } from '../../storage/storage.ts';
import type { BackupError } from '../manager/backups/header.ts';
import type { FatalCode } from '../manager/peers/handshake.ts';
import type { ConfigError } from '../manager/shared/config.ts';
import type { FatalError } from '../manager/shared/fatal-error.ts';
import type { ListenError } from '../manager/shared/listen-error.ts';
import { OUTPUT_HEADING } from '../model/tasks/error-text.ts';
import { API_ERRORS, type ErrorCode, QuorateError } from '../protocol/errors.ts';
import { sanitize } from './text.ts';

/** The exit codes. `run` exits with its task's code, or `lost` if the cluster is unreachable. */
export const EXIT = {
  ok: 0,
  failed: 1,
  usage: 2,
  unreachable: 3,
  notFound: 4,
  conflict: 5,
  /** EX_IOERR of sysexits: the work is done, but stdout could not be written, or is spoilt. */
  outputFailed: 74,
  /**
   * `run` and `services exec`: EX_UNAVAILABLE of sysexits. Unlike `unreachable`, tasks rarely exit
   * with it.
   */
  lost: 69,
  /**
   * `manager` only: EX_CONFIG of sysexits. The manager is no longer a member, or its release is too
   * old, so it must not be restarted.
   */
  out: 78,
  /** `run` only: the same code as timeout(1). */
  timedOut: 124,
  /** `run` only: 128 + SIGINT, as in a shell. */
  cancelled: 130,
} as const;

/** The command was called in a wrong way. `what` says which part, and what to do. */
export class UsageError extends Error {
  readonly code: CliCode;
  constructor(what: string, code: CliCode = 'usage') {
    super(what);
    this.name = 'UsageError';
    this.code = code;
  }
}

/** A setting of a manager, worker or agent is wrong. */
export const invalidConfig = (what: string): UsageError => new UsageError(what, 'invalidConfig');

/** Ends the command with this code, without another message. */
export class ExitError extends Error {
  readonly exitCode: number;
  constructor(exitCode: number) {
    super(`exit ${exitCode}`);
    this.exitCode = exitCode;
  }
}

/**
 * Lets the process die of `signal` when it has cleaned up. After Ctrl-C, a shell continues its
 * script if the command merely exits, even with 130.
 */
export function raiseAtExit(signal: NodeJS.Signals): void {
  process.once('exit', () => {
    process.removeAllListeners(signal);
    process.kill(process.pid, signal);
  });
}

export function toExitCode(error: unknown): number {
  if (error instanceof ExitError) return error.exitCode;
  if (error instanceof UsageError) return EXIT.usage;
  if (error instanceof QuorateError) return toApiExitCode(error);

  const code = toErrorCode(error);
  if (code === 'clusterRunning' || code === 'clusterLocked') return EXIT.conflict;
  if (NO_RESTART_CODES.has(code)) return EXIT.out;
  return code === 'invalidConfig' ? EXIT.usage : EXIT.failed;
}

function toApiExitCode(error: QuorateError): number {
  // A newer manager may send a code that this release does not know.
  const status = API_ERRORS[error.code]?.status;
  if (status === 404) return EXIT.notFound;
  if (status === 503) return EXIT.unreachable;

  switch (error.code) {
    case 'invalidRequest':
    case 'bodyTooLarge':
    case 'unsupportedMediaType':
    case 'wrongScheme':
      return EXIT.usage;
    // The SDK raises these after an accepted change has not ended well.
    case 'rolloutFailed':
    case 'rolloutIncomplete':
    case 'drainIncomplete':
    case 'waitTimeout':
      return EXIT.failed;
    case 'overloaded':
      return EXIT.unreachable;
    default:
      return status === 409 ? EXIT.conflict : EXIT.failed;
  }
}

/** The error codes after which a manager must not be restarted unchanged. */
const NO_RESTART_CODES: ReadonlySet<string> = new Set<FatalCode | 'clusterExists' | 'dataTooOld'>([
  'clusterExists',
  'managerRemoved',
  'staleTimeline',
  'diskRolledBack',
  'diskCopied',
  'versionTooOld',
  'dataTooOld',
]);

/** The codes that only the command line has. */
const OWN_CODES = [
  'usage',
  'invalidHandlers',
  'devFailed',
  'clusterRunning',
  'clusterExists',
  'planRefused',
  'clusterLocked',
  'machineFailed',
  'releaseUnavailable',
  'stopTimeout',
  'outputFailed',
  'systemError',
  'managerRemoved',
  'diskRolledBack',
  'diskCopied',
  'versionTooOld',
] as const;

/**
 * The codes of the storage and the manager. As a record, this fails to compile if one is missing.
 */
const OTHER_CODES: Record<
  | StorageError['code']
  | ConfigError['code']
  | ListenError['code']
  | BackupError['code']
  | FatalError['code'],
  true
> = {
  invalidConfig: true,
  addressInUse: true,
  addressUnavailable: true,
  backupDamaged: true,
  backupFormat: true,
  recoveryKeyWrong: true,
  storageLocked: true,
  identityMismatch: true,
  formatVersion: true,
  dataTooOld: true,
  storageDamaged: true,
  snapshotDamaged: true,
  storageWriteFailed: true,
  storageOpenFailed: true,
  storageClosed: true,
  applyFailed: true,
  stateEncodingFailed: true,
  controllerFailed: true,
};

export type CliCode = ErrorCode | (typeof OWN_CODES)[number] | keyof typeof OTHER_CODES;
/** Every code that can appear in `error [code]`. docs/reference/errors.md lists them. */
export const CLI_CODES: ReadonlySet<string> = new Set<CliCode>([
  ...OWN_CODES,
  ...(Object.keys(OTHER_CODES) as (keyof typeof OTHER_CODES)[]),
  ...(Object.keys(API_ERRORS) as ErrorCode[]),
]);

/** Returns one of `CLI_CODES`. Unstable OS and Node.js codes become `systemError` or `internal`. */
export function toErrorCode(error: unknown): CliCode {
  const code =
    error instanceof Error && 'code' in error && typeof error.code === 'string' ? error.code : '';
  if (CLI_CODES.has(code)) return code as CliCode;
  // The operating system's codes look like ENOENT.
  return /^E[A-Z0-9]+$/.test(code) ? 'systemError' : 'internal';
}

/** The error on one line: `[code]: what happened, to which thing, what to do`. */
export const describeError = (error: unknown): string =>
  describe(toErrorCode(error), error instanceof Error ? error.message : String(error));

export const formatError = (error: unknown): string => `error ${describeError(error)}`;

export const formatErrorMessage = (code: CliCode, message: string): string =>
  `error ${describe(code, message)}`;

/** Puts the message on one line. If it quotes the output of a program, that follows indented. */
function describe(code: CliCode, message: string): string {
  const [text = '', ...outputs] = message.split(OUTPUT_HEADING);
  const summary = sanitize(text.replace(/\s*\n\s*/g, ' ').trim());
  const indented = outputs.map((output) =>
    output.replace(/[^\n]+/g, (line) => `  ${sanitize(line)}`),
  );
  return [`[${code}]: ${summary}`, ...indented].join(OUTPUT_HEADING);
}
