import type { AttemptResult } from '../../../model/task.ts';
import { shell } from '../../../model/text/shell.ts';
import { MAX_MESSAGE_CHARS } from '../describe-thrown.ts';
import type { Program, StartFailure } from './launcher.ts';

/** The exit codes of shells for commands that they cannot start. */
const NOT_FOUND = 127;
export const NOT_RUNNABLE = 126;

/**
 * The result of a failed start. `errors` distinguishes it from the result of a program that has
 * started, and has then exited with the same code.
 */
export type StartError = Pick<AttemptResult, 'exitCode' | 'error' | 'errors'>;

interface Diagnosis {
  readonly exitCode: number;
  readonly reason: string;
}

const notFound = (reason: string): Diagnosis => ({ exitCode: NOT_FOUND, reason });
const notRunnable = (reason: string): Diagnosis => ({ exitCode: NOT_RUNNABLE, reason });

/** Turns the errno of a failed start into a message that tells the user what to fix. */
export function explainStartError(program: Program, failure: StartFailure): StartError {
  const { exitCode, reason } = diagnose(program, failure);
  const error = `cannot start ${program.argv[0]}: ${reason}`;
  const message = error.slice(0, MAX_MESSAGE_CHARS);
  return { exitCode, error, errors: [{ name: 'StartError', message, code: null }] };
}

function diagnose(program: Program, failure: StartFailure): Diagnosis {
  const { phase, code } = failure;
  switch (phase) {
    case 'fork':
      return notRunnable(`this node could not create a process (${code})`);
    case 'group':
      return notRunnable(`its memory and processor time could not be limited (${code})`);
    case 'mount':
      return notRunnable(`its volume could not be made read-only (${code})`);
    case 'user':
      return notRunnable(`the worker could not switch to the user ${program.user?.name} (${code})`);
    case 'stdin':
      return notRunnable(`its stdin cannot be opened (${code})`);
    case 'chdir': {
      const problem = code === 'ENOTDIR' ? 'is not a directory' : 'cannot be used';
      return notRunnable(`the working directory ${program.cwd} ${problem} (${code})`);
    }
    default:
      return diagnoseExec(program, failure);
  }
}

function diagnoseExec(program: Program, failure: StartFailure): Diagnosis {
  switch (failure.code) {
    case 'ENOENT':
      return diagnoseMissing(program, failure);
    case 'EACCES':
      return diagnoseForbidden(program, failure);
    case 'ENOTDIR':
      return notFound('a part of its path is not a directory (ENOTDIR)');
    case 'E2BIG':
      return notRunnable('arguments and environment are too long (E2BIG)');
    case 'ENOEXEC':
      return notRunnable('it is not a program for this machine (ENOEXEC)');
    default:
      return notRunnable(failure.code);
  }
}

/** ENOENT can mean a missing program, loader or interpreter. */
function diagnoseMissing({ argv }: Program, { file, interpreter }: StartFailure): Diagnosis {
  if (file === undefined) {
    const name = argv[0] as string;
    const mayBeShellLine = argv.length === 1 && /\s/.test(name);
    const hint = mayBeShellLine ? shell`; if it is a line for the shell, run sh -c ${name}` : '';
    return notFound(`not found on this node (ENOENT)${hint}`);
  }
  if (interpreter === undefined)
    return notRunnable(`${file} is there, but the loader or library that it needs is not (ENOENT)`);

  const quoted = JSON.stringify(interpreter);
  const hint = interpreter.endsWith('\r') ? '; the file has Windows line ends' : '';
  return notRunnable(
    `${file} is there, but its interpreter ${quoted} is not found (ENOENT)${hint}`,
  );
}

function diagnoseForbidden(program: Program, failure: StartFailure): Diagnosis {
  const { file, isDirectory } = failure;
  // execvp(3) reports EACCES for a missing program if the user cannot search a directory of PATH.
  const isMissingFromPath = file === undefined && !program.argv[0]?.includes('/');
  if (isMissingFromPath) return diagnoseMissing(program, failure);
  if (isDirectory === true) return notRunnable(`${file} is a directory (EACCES)`);

  const forUser = program.user === null ? '' : ` for the user ${program.user.name}`;
  return notRunnable(`not allowed${forUser}, or not executable (EACCES)`);
}
