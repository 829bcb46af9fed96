import { type ChildProcess, spawn } from 'node:child_process';
import type { Logger } from '../../../shared/logger.js';
import { readScript } from '../../shared/assets.js';

/** How long containers wait for their worker to restart. By then their tasks run elsewhere. */
const RESTART_S = 10;
/** The time between the stop signal and SIGKILL, as for the programs of a killed worker. */
const GRACE_S = 5;

/** Removes the containers of a worker that was killed and does not restart. */
export class ContainerReaper {
  readonly #child: ChildProcess;

  constructor(socket: string, start: string, logger: Logger) {
    // In its own session: Ctrl-C in the worker's terminal must not end it.
    this.#child = spawn(
      'perl',
      [
        '-e',
        readScript('executors/docker/reaper.pl'),
        '--',
        socket,
        start,
        String(RESTART_S),
        String(GRACE_S),
      ],
      {
        detached: true,
        stdio: ['pipe', 'ignore', 'ignore'],
      },
    );
    this.#child.on('error', ({ message }) =>
      logger.log(
        'warn',
        'perl cannot be started to guard containers: if this worker is killed and does not restart, its containers keep running',
        {
          reason: message,
        },
      ),
    );
    const { stdin } = this.#child;
    stdin?.on('error', () => {});
    this.#child.unref();
    (stdin as { unref?(): void } | null)?.unref?.();
  }

  /** Ends the reaper. Call it when no container is left. */
  close(): void {
    this.#child.stdin?.end('bye\n');
  }
}
