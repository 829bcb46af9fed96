/**
 * Decides the outcome of a container that has exited without being interrupted by this worker
 * process. The exit code is not enough for that. For example, a program that is stopped halfway
 * through its work by a restart of Docker often exits with 0.
 */
import type { Assignment } from '../../../../protocol/schemas/workers.ts';
import { codedFailure, createOutcome, type ExecutionOutcome } from '../../executor.ts';
import type { AttemptOutput } from '../../output.ts';
import { succeedWith, type ValueFile } from '../../value-file.ts';
import type { AttemptContext } from '../context.ts';
import { findDetourLink, whileCopying } from '../mounts/detour.ts';
import { fetchValueFile } from '../results-archive.ts';
import { countMachineOomKills, findOomKill } from './oom-kills.ts';

/** 128 + SIGKILL */
export const SIGKILL_EXIT_CODE = 137;
const UNKNOWN_EXIT_CODE = 255;

/** What an attempt knows about the exit of its container. */
interface ContainerExit {
  readonly id: string;
  /** The output and the exit code, which are part of every outcome. */
  readonly fields: ReturnType<AttemptOutput['result']> & { readonly exitCode: number };
  /** The engine says that a process of the container was killed for lack of memory. */
  readonly isOomReported: boolean;
  /** How many out-of-memory kills this machine is known to have had before the container ran. */
  readonly earlierOomKills: number;
  /** Somebody else has stopped the container, as with `docker stop`. */
  readonly wasStopped: boolean;
  /** The container exited while the worker was not connected to the engine. */
  readonly wasUnobserved: boolean;
  /** Whether Docker had live restore when the worker last saw the container run. */
  readonly hadLiveRestore: Promise<boolean>;
}

/** Rejects with the engine's errors. */
export async function toExitOutcome(
  assignment: Assignment,
  context: AttemptContext,
  exit: ContainerExit,
): Promise<ExecutionOutcome> {
  const { docker, clock, stopMark } = context;
  const { id, fields } = exit;
  const { exitCode } = fields;
  const wasKilled = exitCode === SIGKILL_EXIT_CODE;

  // The mark says that the container was told to stop before this process adopted it. A program
  // that was `ignoring` the stop signal keeps its own outcome, unless SIGKILL has followed.
  const wasEndedByEarlierStop =
    stopMark === 'interrupted' || (stopMark === 'ignoring' && wasKilled);
  if (wasEndedByEarlierStop)
    return createOutcome('released', {
      ...fields,
      error: 'the container had been told to stop before its worker restarted',
    });

  // The engine can miss an out-of-memory kill. So if the machine has had one, ask the kernel's log.
  const oomCause = countMachineOomKills() > exit.earlierOomKills ? findOomKill(id) : null;
  const isOomKilled = exit.isOomReported || oomCause !== null;
  const isCauseUnknown = exit.wasUnobserved || (wasKilled && !isOomKilled);
  const events = isCauseUnknown ? await docker.exits.events(id, clock.wallMs()) : [];

  if (exit.wasUnobserved && (await mayHaveBeenStoppedByEngine(context, exit, events)))
    return createOutcome('released', {
      ...fields,
      error: 'the container was stopped from outside: its engine was stopped or restarted',
    });
  if (exit.wasStopped)
    return codedFailure(
      'containerStopped',
      'the container was stopped from outside, as with docker stop, so its exit code 0 does not show that its work is done',
      fields,
    );

  // Exit code 0 is not enough, because a shell pipeline exits with 0 if only its first command
  // was killed for lack of memory.
  if (exitCode === 0 && !isOomKilled)
    return assignment.instance === undefined
      ? succeedWith(await fetchValue(assignment, context, id), fields)
      : createOutcome('succeeded', fields);

  if (!isOomKilled && !events.includes('oom'))
    return createOutcome('failed', { ...fields, error: `exited with code ${exitCode}` });

  const { memoryMiB = 0 } = assignment.resources ?? {};
  const reason =
    memoryMiB > 0 && oomCause !== 'node'
      ? `it took more than the ${memoryMiB} MiB of memory that it asked for`
      : 'the machine had no memory left for it';
  return codedFailure('outOfMemory', `${reason} (exited with code ${exitCode})`, fields);
}

async function fetchValue(
  { run }: Assignment,
  { docker, volumes }: AttemptContext,
  id: string,
): Promise<ValueFile> {
  // Most jobs mount nothing, and are spared the inspection.
  const hasMounts = volumes.length > 0 || (run.type === 'container' && Boolean(run.mounts?.length));
  const link = hasMounts ? findDetourLink(await docker.containers.inspect(id)) : null;
  return whileCopying(link, () => fetchValueFile(docker, id));
}

/**
 * When an engine restarts, it stops its containers, and many programs then exit with 0. So an exit
 * that the worker did not see counts only if the engine cannot have caused it.
 */
async function mayHaveBeenStoppedByEngine(
  { docker, stopMark }: AttemptContext,
  { fields: { exitCode }, hadLiveRestore }: ContainerExit,
  events: readonly string[],
): Promise<boolean> {
  const wasSignalled = events.includes('kill') && stopMark !== 'ignoring';
  if (wasSignalled) return true;

  // An engine that still remembers the container's start has not restarted since.
  if (events.includes('start')) return false;

  const mayHaveLostExitCode = exitCode === SIGKILL_EXIT_CODE || exitCode === UNKNOWN_EXIT_CODE;
  if (mayHaveLostExitCode) return true;

  // A container survives a restart only if both daemons have live restore. Without it, the old
  // daemon stops the containers, and the new daemon stops those that are left.
  const wasSpared = (await hadLiveRestore) && (await docker.hasLiveRestore());
  return !wasSpared;
}
