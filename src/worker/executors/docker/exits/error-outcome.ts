import { errorToOutcome } from '../../errors.ts';
import { codedFailure, type ExecutionOutcome, failure } from '../../executor.ts';
import type { AttemptOutput } from '../../output.ts';
import { isResultPurged } from '../../results.ts';
import type { DockerClient } from '../client.ts';
import { DockerApiError, engineSays } from '../engine/errors.ts';
import { isSha256 } from '../images/image.ts';
import { ImagePullError } from '../images/pull.ts';
import { PolicyError } from '../policy.ts';
import { ExitUnreportedError } from './unreported-exit.ts';

export const NETWORK_NOT_FOUND = /network (\S+ )?not found/i;

interface RejectedAttempt {
  readonly docker: DockerClient;
  /** The id of its container, or null if there is none. */
  readonly id: string | null;
  readonly image: string;
  readonly output: AttemptOutput;
}

/** The outcome after the engine or this worker's policy rejected an attempt. Never rejects. */
export async function toErrorOutcome(
  error: Error,
  attempt: RejectedAttempt,
): Promise<ExecutionOutcome> {
  // The result of one of the task's dependencies is no longer stored.
  if (isResultPurged(error)) return errorToOutcome(error);
  if (error instanceof PolicyError)
    return codedFailure(error.code, error.message, {
      nonRetryable: error.code !== 'mountMissing' && error.code !== 'networkMissing',
    });
  if (error instanceof ImagePullError)
    return codedFailure(error.code, error.message, {
      nonRetryable: error.code === 'imageNotFound',
    });
  if (error instanceof ExitUnreportedError)
    return codedFailure('exitUnreported', error.message, attempt.output.result());
  if (error instanceof DockerApiError) return explainApiError(error, attempt);
  return failure(`the container could not be run: ${error.message}`);
}

async function explainApiError(
  error: DockerApiError,
  { docker, id, image, output }: RejectedAttempt,
): Promise<ExecutionOutcome> {
  const { status, message } = error;
  if (engineSays(error, /no such image/i))
    return codedFailure(
      'imageNotFound',
      isSha256(image)
        ? `image ${image} is not on this node any more: load it again, or deploy a build under a new tag`
        : `image ${image} is not on this node, and the task does not allow pulling it`,
      { nonRetryable: true },
    );
  if (engineSays(error, /no such container/i))
    return codedFailure(
      'containerRemoved',
      'the container was removed from outside while its task ran',
      output.result(),
    );
  if (engineSays(error, /bind source path does not exist/i))
    return codedFailure(
      'mountMissing',
      `a file or directory to mount does not exist on this node: ${message}`,
    );
  if (engineSays(error, NETWORK_NOT_FOUND))
    return codedFailure(
      'networkMissing',
      `the container engine of this node has no such network: ${message}`,
    );
  if (engineSays(error, /cannot assign requested address/i))
    return codedFailure(
      'containerNotStarted',
      `the advertised address is not one of this machine: start its worker with --bind-address (${message})`,
    );

  const isAboutProgram =
    status === 400 || engineSays(error, /executable|exec format|permission denied/i);
  const exitCode = isAboutProgram ? await findStartExitCode(docker, id) : null;
  return codedFailure(
    'containerNotStarted',
    `the container of ${image} could not be started: ${message}`,
    { exitCode },
  );
}

/** Like a shell, the engine sets 127 for a missing program and 126 for an unusable one. */
async function findStartExitCode(docker: DockerClient, id: string | null): Promise<number | null> {
  if (id === null) return null;
  return docker.containers.inspect(id).then(
    ({ State }) => (State.ExitCode > 0 ? State.ExitCode : null),
    () => null,
  );
}
