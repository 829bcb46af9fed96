import { closeSync, existsSync, openSync, readSync, statSync } from 'node:fs';
import { constants } from 'node:os';
import { isAbsolute, join, resolve } from 'node:path';
import type { Program, StartStep } from './launcher.js';

/** The exit codes of shells for commands that they cannot start. */
const NOT_FOUND = 127;
const NOT_RUNNABLE = 126;

export interface StartError {
  readonly exitCode: number;
  readonly error: string;
}

const { ENOENT, EACCES, ENOTDIR, E2BIG, ENOEXEC } = constants.errno;

const errnoName = (errno: number): string =>
  Object.entries(constants.errno).find(([, value]) => value === errno)?.[0] ?? `errno ${errno}`;

/** Explains a failed start. ENOENT can mean a missing program, directory, interpreter or loader. */
export function explainStartError(program: Program, step: StartStep, errno: number): StartError {
  const { argv, cwd } = program;
  const name = argv[0] as string;
  const toError = (exitCode: number, reason: string): StartError => ({
    exitCode,
    error: `cannot start ${name}: ${reason}`,
  });
  if (step === 'fork')
    return toError(NOT_RUNNABLE, `this node could not create a process (${errnoName(errno)})`);
  if (step === 'group')
    return toError(
      NOT_RUNNABLE,
      `its memory and processor time could not be limited (${errnoName(errno)})`,
    );
  if (step === 'user')
    return toError(
      NOT_RUNNABLE,
      `the worker could not switch to the user ${program.user?.name} (${errnoName(errno)})`,
    );
  if (cwd !== null) {
    const problem =
      directoryProblem(cwd) ?? (step === 'chdir' ? `cannot be used (${errnoName(errno)})` : null);
    if (problem !== null) return toError(NOT_RUNNABLE, `the working directory ${cwd} ${problem}`);
  }
  const file = find(program);
  switch (errno) {
    case ENOENT: {
      if (file === null) {
        const line =
          argv.length === 1 && /\s/.test(name)
            ? `; if it is a line for the shell, run sh -c '${name}'`
            : '';
        return toError(NOT_FOUND, `not found on this node (ENOENT)${line}`);
      }
      const interpreter = readInterpreter(file);
      if (interpreter === null)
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
    case EACCES:
      // execvp(3) reports EACCES for a missing program if PATH has a directory that the user cannot
      // search.
      if (file === null && !name.includes('/')) return explainStartError(program, step, ENOENT);
      if (file !== null && directoryProblem(file) === null)
        return toError(NOT_RUNNABLE, `${file} is a directory (EACCES)`);
      return toError(
        NOT_RUNNABLE,
        `not allowed${program.user === null ? '' : ` for the user ${program.user.name}`}, or not executable (EACCES)`,
      );
    case ENOTDIR:
      return toError(NOT_FOUND, 'a part of its path is not a directory (ENOTDIR)');
    case E2BIG:
      return toError(NOT_RUNNABLE, 'arguments and environment are too long (E2BIG)');
    case ENOEXEC:
      return toError(NOT_RUNNABLE, 'it is not a program for this machine (ENOEXEC)');
    default:
      return toError(NOT_RUNNABLE, errnoName(errno));
  }
}

function directoryProblem(cwd: string): string | null {
  try {
    return statSync(cwd).isDirectory() ? null : 'is not a directory (ENOTDIR)';
  } catch (problem) {
    return `cannot be used (${(problem as NodeJS.ErrnoException).code})`;
  }
}

/** Finds the file of a program like execvp(3). */
function find({ argv, cwd, environment }: Program): string | null {
  const name = argv[0] as string;
  const from = cwd ?? process.cwd();
  const directories = name.includes('/')
    ? ['']
    : (environment['PATH'] ?? '/bin:/usr/bin').split(':');
  for (const directory of directories) {
    const path = isAbsolute(name) ? name : resolve(from, join(directory, name));
    if (existsSync(path)) return path;
  }
  return null;
}

/** The path after `#!` in the first line, or null if the file is not a script or cannot be read. */
function readInterpreter(file: string): string | null {
  const start = Buffer.alloc(256);
  try {
    const fd = openSync(file, 'r');
    try {
      readSync(fd, start);
    } finally {
      closeSync(fd);
    }
  } catch {
    return null;
  }
  return /^#![ \t]*([^\n \t\0]+)/.exec(start.toString('latin1'))?.[1] ?? null;
}
