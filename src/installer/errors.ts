import { OUTPUT_HEADING } from '../model/tasks/error-text.ts';
import { EXIT, ExitError, formatErrorMessage } from '../terminal/exit.ts';
import { printStderr } from '../terminal/output.ts';

/** A run cannot continue. `output` is what a program on the machine has printed. */
export class InstallError extends Error {
  readonly code: 'machineFailed' | 'clusterLocked' | 'releaseUnavailable';

  constructor(code: InstallError['code'], message: string, output = '') {
    super(output.trim() === '' ? message : `${message}${OUTPUT_HEADING}${output.trim()}`);
    this.name = 'InstallError';
    this.code = code;
  }
}

/** `ssh` has lost its connection, so nobody knows how far the script on the machine has come. */
export class ConnectionLost extends InstallError {
  constructor(name: string, reason: string) {
    super('machineFailed', `The connection to ${name} was lost (${reason}).`);
  }
}

/** Prints all errors, and ends the command if there is any. */
export function failIfAny(errors: readonly string[]): void {
  for (const error of errors) printStderr(error);
  if (errors.length > 0) throw new ExitError(EXIT.failed);
}

export const refuseIfAny = (reasons: readonly string[]): void =>
  failIfAny(reasons.map((reason) => formatErrorMessage('planRefused', reason)));
