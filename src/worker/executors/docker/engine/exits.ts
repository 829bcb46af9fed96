/* The calls that wait for the exit of a container, and that find its cause. */
import { addAbortSignal } from 'node:stream';
import { text } from 'node:stream/consumers';
import type { WallTime } from '../../../../model/time.ts';
import { type Clock, sleep, systemClock } from '../../../../shared/clock.ts';
import { signalNumber } from '../../signals.ts';
import type { ContainerDetails, ContainerEvent, ContainerState } from '../api-types.ts';
import { type EngineClaim, findUnreportedExit } from '../exits/unreported-exit.ts';
import {
  type EngineConnection,
  forEachLine,
  LIBPOD,
  NO_TIMEOUT,
  openStream,
} from './connection.ts';
import type { ContainerCalls } from './containers.ts';
import { DockerApiError, DockerUnavailableError } from './errors.ts';

/** Docker records a signal after sending it, which may be this long after the container's exit. */
const KILL_EVENT_DELAY_MS = 3000;
const EXITED_STATES: readonly ContainerState['Status'][] = [
  'exited',
  'stopped',
  'removing',
  'dead',
];
const MAX_UNMOUNT_WAIT_MS = 5000;
const UNMOUNT_POLL_MS = 50;

export class ExitCalls {
  readonly #engine: EngineConnection;
  readonly #containers: ContainerCalls;
  readonly #clock: Clock;

  constructor(engine: EngineConnection, containers: ContainerCalls, clock: Clock) {
    this.#engine = engine;
    this.#containers = containers;
    this.#clock = clock;
  }

  /**
   * Resolves when the container exits. Before its start, this resolves immediately. Rejects with
   * an ExitUnreportedError if the engine keeps denying the exit.
   */
  async wait(id: string): Promise<void> {
    const waiting = new AbortController();
    await Promise.race([
      this.waitForReport(id, waiting.signal),
      findUnreportedExit(id, () => this.#askAboutExit(id), this.#clock, waiting.signal),
    ]).finally(() => waiting.abort());

    if (await this.#engine.isPodman()) await this.#waitForUnmount(id);
  }

  /** Keeps one request open until the engine reports the container's exit. */
  async waitForReport(id: string, signal: AbortSignal): Promise<void> {
    // Read the response as a stream, because Container.wait() does not report a lost connection.
    const response = await this.#engine.request(async (docker) => {
      const stream = await openStream(docker, 'POST', `/containers/${id}/wait`);
      return text(addAbortSignal(signal, stream));
    }, NO_TIMEOUT);

    // The status -1 means that Docker has given up the wait, and not that the container has exited.
    if ((await this.#engine.isPodman()) || /"StatusCode":\d/.test(response)) return;
    throw new DockerUnavailableError('the container engine has ended a wait without an exit code');
  }

  /** Returns null if the engine cannot say. Rejects only if the container no longer exists. */
  async #askAboutExit(id: string): Promise<EngineClaim | null> {
    try {
      const { State } = await this.#containers.inspect(id);
      return { hasExited: EXITED_STATES.includes(State.Status), pid: State.Pid ?? 0 };
    } catch (error) {
      if (error instanceof DockerApiError && error.status === 404) throw error;
      return null;
    }
  }

  /** Until Podman has unmounted a stopped container, its files seem to be missing or empty. */
  async #waitForUnmount(id: string): Promise<void> {
    for (let waitedMs = 0; waitedMs < MAX_UNMOUNT_WAIT_MS; waitedMs += UNMOUNT_POLL_MS) {
      const { State } = await this.#engine.get<ContainerDetails>(`${LIBPOD}/containers/${id}/json`);
      if (State.Status === 'exited') return;
      await sleep(systemClock, UNMOUNT_POLL_MS);
    }
  }

  /** Resolves when the container has been removed. Used only with Docker (restart-watch.ts). */
  async waitForRemoval(id: string, signal: AbortSignal): Promise<void> {
    const options = { _query: { condition: 'removed' }, _body: {} };
    await this.#engine.request(async (docker) => {
      const stream = await openStream(docker, 'POST', `/containers/${id}/wait?`, options);
      return text(addAbortSignal(signal, stream));
    }, NO_TIMEOUT);
  }

  /**
   * Returns a container's events up to the time `wallMs`, oldest first, such as `start`, `kill`,
   * `oom` and `die`. The engine remembers only the last 256 events of all containers together, and
   * forgets them when it restarts.
   */
  async events(id: string, wallMs: WallTime): Promise<string[]> {
    const events = await this.#readEvents(id, Math.ceil(wallMs / 1000) + 1);
    return events.map(({ Action }) => Action);
  }

  /**
   * Whether somebody has stopped a container that has just exited, as with `docker stop`. Other
   * signals, such as a request to reload, do not count. `stopSignal` is that of the container.
   * `wallMs` is the worker's time, and `exitedAt` is the time of the exit on the engine's clock.
   */
  async wasStopped(
    id: string,
    stopSignal: string | undefined,
    { wallMs, exitedAt }: { readonly wallMs: WallTime; readonly exitedAt: WallTime },
  ): Promise<boolean> {
    if (await this.#engine.isPodman()) return this.#wasStoppedOnPodman(id, wallMs);

    const signal = String(signalNumber(stopSignal || 'SIGTERM'));
    // An engine in a virtual machine, such as Docker Desktop, can be hours behind after a laptop
    // has slept. That engine would not finish its response until its clock had reached the worker's
    // time.
    const until = exitedAt > 0 ? Math.min(wallMs, exitedAt + KILL_EVENT_DELAY_MS) : wallMs;
    const events = await this.#readEvents(id, Math.floor(until) / 1000);
    return events.some(
      ({ Action, Actor }) => Action === 'kill' && Actor?.Attributes?.signal === signal,
    );
  }

  async #wasStoppedOnPodman(id: string, wallMs: WallTime): Promise<boolean> {
    // Check the container's state before reading events. The events of Podman 5.8.2 are complete
    // only if the request lasts into the future, which would delay every job.
    const { State } = await this.#engine.get<ContainerDetails>(`${LIBPOD}/containers/${id}/json`);
    if (State.StoppedByUser !== true) return false;

    // Somebody has used either `podman stop` or `podman kill`. Podman 5.8.2 often leaves out the
    // event `stop`, so whatever was not a kill counts as a stop.
    const events = await this.events(id, wallMs);
    return events.includes('stop') || !events.includes('kill');
  }

  /**
   * `until` is a Unix time in seconds. The engine does not finish its response before that time.
   */
  async #readEvents(id: string, until: number): Promise<ContainerEvent[]> {
    const query = { since: 0, until, filters: { container: [id] } };
    const events: ContainerEvent[] = [];
    await this.#engine.request(async (docker, abortSignal) =>
      forEachLine<ContainerEvent>(await docker.getEvents({ ...query, abortSignal }), (event) =>
        events.push(event),
      ),
    );
    return events;
  }
}
