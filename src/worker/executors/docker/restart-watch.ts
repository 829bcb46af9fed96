import { sleep, systemClock } from '../../../shared/clock.ts';
import type { DockerClient } from './client.ts';
import { DockerUnavailableError } from './engine/errors.ts';

/**
 * Notices a restart of Docker even if no call has failed. Under systemd, Docker's socket stays open
 * during a restart, so a call waits until the new daemon answers it. That daemon reports a
 * container that the restart has stopped like a container that has ended by itself, often with exit
 * code 0 (seen with Docker 20.10).
 *
 * The watch keeps one request open, because a request cannot outlive the daemon that accepted it.
 * Podman's containers need no watch, because they keep running when Podman's service restarts.
 */
export class RestartWatch {
  readonly #docker: DockerClient;
  #request: { readonly aborter: AbortController; hasEnded: boolean } | null = null;

  constructor(docker: DockerClient) {
    this.#docker = docker;
  }

  /** Watches from now on, and forgets earlier restarts. Rejects with the engine's errors. */
  async begin(containerId: string): Promise<void> {
    this.close();
    const request = { aborter: new AbortController(), hasEnded: false };
    this.#request = request;
    if (await this.#docker.isPodman()) return;

    // The container is not removed while its attempt runs, so even a normal end of this request
    // counts as a restart. An engine that merely refuses the request has not restarted.
    this.#docker.exits.waitForRemoval(containerId, request.aborter.signal).then(
      () => {
        request.hasEnded = true;
      },
      (error: unknown) => {
        request.hasEnded = error instanceof DockerUnavailableError;
      },
    );
  }

  /**
   * Like `begin`, for a command in a running container. Here it is Podman that needs the watch. A
   * restart cuts off the command's input and output, but the new service still reports the command's
   * exit code, which can be 0. A new Docker daemon does not know the command at all.
   */
  async beginForCommand(containerId: string): Promise<void> {
    if (!(await this.#docker.isPodman())) return;

    const request = { aborter: new AbortController(), hasEnded: false };
    this.#request = request;
    this.#docker.exits
      .waitForReport(containerId, request.aborter.signal)
      .catch((error: unknown) => {
        request.hasEnded = error instanceof DockerUnavailableError;
      });
  }

  /** Rejects with DockerUnavailableError if a response since `begin` may be from a new daemon. */
  async check(): Promise<void> {
    // Node.js reports a closed socket only at the end of a turn of the event loop, before timers.
    await sleep(systemClock, 1);
    if (this.#request?.hasEnded)
      throw new DockerUnavailableError('the container engine has restarted');
  }

  close(): void {
    this.#request?.aborter.abort();
  }
}
