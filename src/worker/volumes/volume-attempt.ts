/*
 * Runs an attempt that mounts volumes, by wrapping the attempt's real executor:
 *
 * 1. Wait until no conflicting writer uses the volumes, such as an instance that is still stopping.
 * 2. Find the volumes' directories, and fail if a volume is missing or outdated.
 * 3. Raise the generation of each volume to which the attempt writes (generations.ts).
 * 4. Run the executor.
 * 5. When all of the attempt's processes have ended, raise the generations again, and let the next
 *    writer in.
 */
import type { VolumeRef } from '../../model/volume.ts';
import type { Assignment } from '../../protocol/schemas/workers.ts';
import type { ExecUser } from '../executors/exec/exec-user.ts';
import {
  codedFailure,
  type ExecutionOutcome,
  type Executor,
  type ExecutorHooks,
  type RunningAttempt,
  stoppedBeforeStart,
  stoppedOutcome,
} from '../executors/executor.ts';
import { openTo, setOwnerOnce } from '../executors/volume-access.ts';
import type { AttemptResources } from '../resources/attempt-resources.ts';
import type { DirectoryLocks } from '../resources/directory-locks.ts';

type MountedVolumes = NonNullable<AttemptResources['volumes']>;

export type LocatedVolumes =
  | { readonly kind: 'found'; readonly volumes: MountedVolumes }
  | { readonly kind: 'missing'; readonly reason: string };

/** What an attempt needs from the volumes of its worker. */
export interface VolumeAttemptHost {
  readonly writers: DirectoryLocks;
  /** The user who runs programs, or null if programs run as the worker's user. */
  readonly execUser: ExecUser | null;
  /** Waits until no program of a killed worker uses these volumes. */
  waitForOrphans(
    volumes: readonly VolumeRef[],
    signal: AbortSignal,
    onWaiting: (reason: string) => void,
  ): Promise<void>;
  locate(assignment: Assignment): LocatedVolumes;
  /** Returns the function to call when the writer has ended. */
  openGeneration(volume: VolumeRef, epoch: number): () => void;
}

interface RunRequest {
  readonly assignment: Assignment;
  readonly hooks: ExecutorHooks;
  readonly resources: AttemptResources;
  /**
   * Whether an earlier worker has started this run, which therefore must not wait for its volumes.
   */
  readonly isRunning: boolean;
}

export function startWithVolumes(
  host: VolumeAttemptHost,
  executor: Executor,
  { assignment, hooks, resources, isRunning }: RunRequest,
): RunningAttempt {
  const { writers, execUser } = host;
  // A health check is not a separate writer, because its instance already holds the volumes.
  const writable = (assignment.volumes ?? []).filter((use) => !use.readOnly && !resources.isCheck);
  // The locks were made for directories. Here `ids` is what they compare, and `path` is only the
  // text for their messages.
  const writer = {
    name: assignment.taskId,
    writes: writable.map(({ name, shared }) => ({
      path: `volume ${name}`,
      isShared: shared,
      ids: [name],
    })),
  };

  const startController = new AbortController();
  /** Null until the executor has been started. */
  let run: RunningAttempt | null = null;
  /** Set if processes have outlived the run. Resolves when those processes have ended too. */
  let leftover: Promise<void> | null = null;
  let generationClosers: (() => void)[] = [];

  const runToEnd = async (): Promise<ExecutionOutcome> => {
    const { signal } = startController;
    if (isRunning) {
      writers.keep(writer);
    } else {
      const onWaiting = hooks.onWaiting ?? ((reason) => hooks.progress(null, reason));
      await writers.acquire(writer, signal, onWaiting);
      await host.waitForOrphans(writable, signal, onWaiting);
    }

    const located = host.locate(assignment);
    if (located.kind === 'found') openToProgram(assignment, located.volumes, execUser);
    if (signal.aborted) {
      const toOutcome = isRunning ? stoppedOutcome : stoppedBeforeStart;
      return toOutcome(signal.reason, assignment.timeout);
    }
    if (located.kind === 'missing') return codedFailure('volumeMissing', located.reason);

    generationClosers = writable.map((volume) => host.openGeneration(volume, assignment.epoch));
    run = executor.start(assignment, hooks, { ...resources, volumes: located.volumes, execUser });
    const outcome = await run.done;
    leftover = run.leftover?.() ?? null;
    return outcome;
  };

  const release = (): void => {
    for (const close of generationClosers) close();
    writers.release(writer);
  };

  const done = runToEnd()
    .catch(({ message }: Error) => codedFailure('volumeUnusable', message))
    .finally(() => {
      if (leftover === null) release();
      else void leftover.then(release);
    });

  return {
    done,
    stop: (reason, ...rest) =>
      run === null ? startController.abort(reason) : run.stop(reason, ...rest),
    leftover: () => leftover,
    measure: () => run?.measure?.(),
    detach: () => (run === null ? startController.abort('shutdown') : run.detach?.()),
    get startCommand() {
      return run?.startCommand?.bind(run);
    },
    get isAdoptable() {
      return run?.isAdoptable === true;
    },
  };
}

/** If the attempt is a program that runs as another user, lets that user into the volumes. */
function openToProgram(
  assignment: Assignment,
  volumes: MountedVolumes,
  user: ExecUser | null,
): void {
  const isProgram = assignment.run.type === 'exec' && assignment.volumeTask === undefined;
  if (!isProgram || user === null) return;

  for (const { path, readOnly } of volumes) {
    openTo(path, user);
    if (!readOnly) setOwnerOnce(path, user);
  }
}
