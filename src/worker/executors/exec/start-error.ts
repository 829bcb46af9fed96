import type { AttemptResult } from '../../../model/model.js';
import { MAX_MESSAGE_CHARS } from '../errors.js';
import type { Program, StartFailure } from './launcher.js';

/** The exit codes of shells for commands that they cannot start. */
const NOT_FOUND = 127;
const NOT_RUNNABLE = 126;

/**
 * The result of a failed start. `errors` distinguishes it from the result of a program that has
 * started, and has then exited with the same code.
 */
export type StartError = Pick<AttemptResult, 'exitCode' | 'error' | 'errors'>;

/** Explains a failed start. ENOENT can mean a missing program, directory, interpreter or loader. */
export function explainStartError(program: Program, failure: StartFailure): StartError {
  const { phase, code, file, interpreter } = failure;
  const { argv, cwd } = program;
  const name = argv[0] as string;
  const toError = (exitCode: number, reason: string): StartError => {
    const error = `cannot start ${name}: ${reason}`;
    const message = error.slice(0, MAX_MESSAGE_CHARS);
    return { exitCode, error, errors: [{ name: 'StartError', message, code: null }] };
  };

  if (phase === 'fork')
    return toError(NOT_RUNNABLE, `this node could not create a process (${code})`);
  if (phase === 'group')
    return toError(NOT_RUNNABLE, `its memory and processor time could not be limited (${code})`);
  if (phase === 'mount')
    return toError(NOT_RUNNABLE, `its volume could not be made read-only (${code})`);
  if (phase === 'user')
    return toError(
      NOT_RUNNABLE,
      `the worker could not switch to the user ${program.user?.name} (${code})`,
    );
  if (phase === 'chdir')
    return toError(
      NOT_RUNNABLE,
      `the working directory ${cwd} ${code === 'ENOTDIR' ? 'is not a directory' : 'cannot be used'} (${code})`,
    );

  switch (code) {
    case 'ENOENT': {
      if (file === undefined) {
        const line =
          argv.length === 1 && /\s/.test(name)
            ? `; if it is a line for the shell, run sh -c '${name}'`
            : '';
        return toError(NOT_FOUND, `not found on this node (ENOENT)${line}`);
      }
      if (interpreter === undefined)
        return toError(
          NOT_RUNNABLE,
          `${file} is there, but the loader or library that it needs is not (ENOENT)`,
        );
      const written = JSON.stringify(interpreter);
      const hint = interpreter.endsWith('\r') ? '; the file has Windows line ends' : '';
      return toError(
        NOT_RUNNABLE,
        `${file} is there, but its interpreter ${written} is not found (ENOENT)${hint}`,
      );
    }
    case 'EACCES':
      // execvp(3) reports EACCES for a missing program if PATH has a directory that the user cannot
      // search.
      if (file === undefined && !name.includes('/'))
        return explainStartError(program, { phase, code: 'ENOENT' });
      if (failure.isDirectory === true)
        return toError(NOT_RUNNABLE, `${file} is a directory (EACCES)`);
      return toError(
        NOT_RUNNABLE,
        `not allowed${program.user === null ? '' : ` for the user ${program.user.name}`}, or not executable (EACCES)`,
      );
    case 'ENOTDIR':
      return toError(NOT_FOUND, 'a part of its path is not a directory (ENOTDIR)');
    case 'E2BIG':
      return toError(NOT_RUNNABLE, 'arguments and environment are too long (E2BIG)');
    case 'ENOEXEC':
      return toError(NOT_RUNNABLE, 'it is not a program for this machine (ENOEXEC)');
    default:
      return toError(NOT_RUNNABLE, code);
  }
}
