/** Turns the exit of a program into the outcome of its attempt. */
import type { Assignment } from '../../../protocol/schemas/workers.ts';
import {
  type AttemptResult,
  codedFailure,
  createOutcome,
  type ExecutionOutcome,
} from '../executor.ts';
import { signalName } from '../signals.ts';
import { readValueFile, succeedWith } from '../value-file.ts';
import type { Program, ProgramExit } from './launcher.ts';
import type { AttemptCgroup } from './limits.ts';

export const SIGKILL = 9;
/** A shell reports a command that a signal has killed with this code, plus the signal's number. */
export const SIGNAL_EXIT_BASE = 128;

interface EndedProgram {
  readonly assignment: Assignment;
  readonly program: Program;
  readonly group: AttemptCgroup | null;
}

export function describeExit({
  code,
  signal,
}: ProgramExit): Pick<AttemptResult, 'exitCode' | 'signal'> {
  if (signal === null) return { exitCode: code, signal: null };

  // Real-time signals have no names, so report them as a shell does.
  const name = signalName(signal);
  return { exitCode: name === null ? SIGNAL_EXIT_BASE + signal : code, signal: name };
}

/** The outcome of a program that the worker has not interrupted. `fields` go into the result. */
export function toExitOutcome(
  { assignment, program, group }: EndedProgram,
  { code, signal }: ProgramExit,
  fields: Partial<AttemptResult>,
): ExecutionOutcome {
  const cause = signal === null ? `exited with code ${code}` : `killed by ${formatSignal(signal)}`;
  const wasKilled = signal === SIGKILL || code === SIGNAL_EXIT_BASE + SIGKILL;
  const outOfMemory = (message: string) => codedFailure('outOfMemory', message, fields);

  // Check this before the exit code, because a shell pipeline exits with 0 if only its first
  // command was killed.
  const exhausted = group?.outOfMemory(wasKilled) ?? null;
  if (exhausted === 'task')
    return outOfMemory(
      `it took more than the ${assignment.resources?.memoryMiB} MiB of memory that it asked for (${cause})`,
    );
  if (exhausted === 'node')
    return outOfMemory(
      `the node ran out of memory for tasks, and the kernel killed a process of this one (${cause})`,
    );

  if (code !== 0) return createOutcome('failed', { ...fields, error: cause });
  // An instance of a service returns no value, so there is no result to doubt or to read.
  if (assignment.instance !== undefined) return createOutcome('succeeded', fields);
  if (exhausted === 'possibly')
    return outOfMemory(
      `the node ran out of memory, and the kernel killed a process that may have been one of this task (${cause}): a worker needs control groups to tell`,
    );
  return succeedWith(readValueFile(program.scratch, program.user?.uid), fields);
}

const formatSignal = (signal: number): string => signalName(signal) ?? `signal ${signal}`;
