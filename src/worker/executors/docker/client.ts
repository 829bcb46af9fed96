/**
 * The worker's calls to its container engine, which is Docker or Podman. Both serve Docker's API on
 * a Unix socket. Where Podman's version of that API falls short, a method uses Podman's own API
 * instead, so that callers rarely need to know which engine they have.
 *
 * The engine answers with the status 304 if a container is already started or stopped, with 404 if
 * a thing does not exist, and with 409 if the thing's state does not allow the call.
 */
import { accessSync, constants } from 'node:fs';
import { Agent } from 'node:http';
import { addAbortSignal, type Readable } from 'node:stream';
import { text } from 'node:stream/consumers';
import { inspect, promisify } from 'node:util';
import type Docker from 'dockerode';
import type { MonotonicTime, WallTime } from '../../../model/time.ts';
import { splitImageName } from '../../../protocol/image-name.ts';
import { LineSplitter } from '../../../protocol/ndjson.ts';
import type { TerminalSize } from '../../../protocol/schemas/exec.ts';
import { type Clock, sleep, systemClock, type Timer } from '../../../shared/clock.ts';
import {
  findCgroupOf,
  measureGroup,
  type ResourceSample,
  toMemoryFigures,
} from '../../resources/cgroups.ts';
import type { CommandRunner } from '../executor.ts';
import { signalNumber } from '../signals.ts';
import type {
  ContainerDetails,
  ContainerEvent,
  ContainerState,
  ContainerStats,
  ContainerSummary,
  EngineInfo,
  EngineVersion,
  ImageDetails,
  NetworkDetails,
  PullEvent,
} from './api-types.ts';
import { runCheckCommand } from './check-command.ts';
import type { RegistryLogin } from './docker-config.ts';
import { type EngineClaim, findUnreportedExit } from './exits/unreported-exit.ts';

/** The engine rejected a call, with this HTTP status and message. */
export class DockerApiError extends Error {
  readonly status: number;
  constructor(status: number, message: string) {
    super(message);
    this.status = status;
  }
}

/** The engine did not respond. It may have carried out the call all the same. */
export class DockerUnavailableError extends Error {}

/**
 * Whether the engine enforces the memory limits of containers. Podman's `MemoryLimit` only says
 * what the kernel supports. It is true even for a rootless engine with version 1 of control groups,
 * which such an engine cannot use.
 */
export function limitsMemory(info: EngineInfo): boolean {
  if (info.MemoryLimit === false || info.CgroupDriver === 'none') return false;
  const isRootlessOnVersion1 =
    info.CgroupVersion === '1' && info.SecurityOptions?.includes('name=rootless');
  return !isRootlessOnVersion1;
}

export interface LogRange {
  /** Continues until the container exits. */
  readonly follow?: boolean;
  readonly since?: WallTime;
  readonly until?: WallTime;
  /** Only so many lines from the end. Each part of a long line counts as one line. */
  readonly tail?: number;
}

/** The default timeout. It is long, because removing a large container is slow on a slow disk. */
const TIMEOUT_MS = 60_000;
/** Our containers are named quorate-EPOCH.OWNER, or quorate-EPOCH-NUMBER.OWNER in a restore. */
const OWN_NAME = /^\/quorate-\d+(-\d+)?\./;
/** For requests that wait for a container, a registry or a large copy. */
export const NO_TIMEOUT = null;
/**
 * If a container was created from a temporary image (mounts/relative-links.ts), this label has the
 * id of the image that its task has asked for. Otherwise it is empty.
 */
export const ORIGINAL_IMAGE_LABEL = 'quorate.original-image';
const SIGKILL = 9;
/** Docker records a signal after sending it, which may be this long after the container's exit. */
const KILL_EVENT_DELAY_MS = 3000;
/** The prefix of Podman's own API, which it serves on the same socket. */
const LIBPOD = '/v4.0.0/libpod';
/** Maps the states that only Podman has to Docker's states. */
const PODMAN_STATES: Record<string, ContainerState['Status']> = {
  configured: 'created',
  initialized: 'created',
  stopping: 'running',
  stopped: 'exited',
};
const EXITED_STATES: readonly ContainerState['Status'][] = [
  'exited',
  'stopped',
  'removing',
  'dead',
];
const MISSING_IMAGE = /not found|unknown|denied|does not exist/i;
/** containerd adds the word `unknown` to a status such as `503 Service Unavailable`. */
const REGISTRY_OUTAGE = /\b(408|429|5\d\d) [A-Z]|toomanyrequests/;
const MAX_UNMOUNT_WAIT_MS = 5000;
const UNMOUNT_POLL_MS = 50;
const MAX_LINE_BYTES = 16 << 20;

/** A client for Docker or Podman. Methods reject with DockerApiError or DockerUnavailableError. */
export class DockerClient {
  readonly socket: string;
  /**
   * dockerode 5.0.1 formats the agent for its debug log at every call, even if that log is off.
   * Without a short description, each call would walk all open sockets.
   */
  readonly #agent = Object.assign(new Agent(), { [inspect.custom]: () => 'Agent' });
  readonly #clock: Clock;
  #docker: Docker | null = null;
  #isPodman: boolean | null = null;
  #lackedLiveRestoreAt: MonotonicTime = Number.NEGATIVE_INFINITY;
  #isClosed = false;

  /** The clock paces the checks for an unreported exit. */
  constructor(socket: string, clock: Clock = systemClock) {
    this.socket = socket;
    this.#clock = clock;
  }

  /** Aborts all requests, including those that are waiting for a container to exit. */
  close(): void {
    this.#isClosed = true;
    this.#agent.destroy();
  }

  // The engine.

  async isPodman(): Promise<boolean> {
    if (this.#isPodman === null) {
      const { Components } = await this.#get<EngineVersion>('/version');
      this.#isPodman = (Components ?? []).some(({ Name }) => Name.startsWith('Podman'));
    }
    return this.#isPodman;
  }

  getInfo(): Promise<EngineInfo> {
    return this.#get('/info');
  }

  async getKernelVersion(): Promise<string> {
    return (await this.#get<EngineVersion>('/version')).KernelVersion;
  }

  /**
   * Whether Docker leaves its containers running when it stops. Docker starts several programs to
   * answer this, so a "no" that is younger than `maxAgeMs` is used again. A "yes" is never used
   * again, because an outdated "yes" could turn an interrupted job into a success.
   */
  async hasLiveRestore(maxAgeMs = 0): Promise<boolean> {
    if (systemClock.nowMs() - this.#lackedLiveRestoreAt < maxAgeMs) return false;
    const isOn = !(await this.isPodman()) && (await this.getInfo()).LiveRestoreEnabled === true;
    if (!isOn) this.#lackedLiveRestoreAt = systemClock.nowMs();
    return isOn;
  }

  // Containers.

  /**
   * Lists the containers that workers have created with this label, in any state. The name is
   * checked too, because any container can inherit a label from its image, but not a name.
   */
  async list(label: string, timeoutMs = TIMEOUT_MS): Promise<ContainerSummary[]> {
    const listing = this.#request(
      (docker, abortSignal) =>
        docker.listContainers({ all: true, filters: { label: [label] }, abortSignal }),
      timeoutMs,
    ) as Promise<ContainerSummary[]>;
    const listed = await listing.catch(async (error: unknown) => {
      const isServerError = error instanceof DockerApiError && error.status === 500;
      if (isServerError && (await this.isPodman())) return this.#listOnPodman(label, timeoutMs);
      throw error;
    });

    return listed.filter(({ Names }) => Names.some((name) => OWN_NAME.test(name)));
  }

  /**
   * If Podman 5.8.2 is killed while it removes a container, its Docker API fails every list that
   * would contain that container (Podman's issue 15526). Podman's own list still works, and lets
   * the worker find the container and remove it again.
   */
  async #listOnPodman(label: string, timeoutMs: number): Promise<ContainerSummary[]> {
    type Listed = Omit<ContainerSummary, 'Created'> & { readonly Created: string };
    const query = { all: true, filters: JSON.stringify({ label: [label] }) };
    const listed = await this.#get<Listed[]>(`${LIBPOD}/containers/json`, query, timeoutMs);
    return listed.map(({ Id, Names, State, Created, Labels }) => ({
      Id,
      Names: Names.map((name) => `/${name}`),
      State: PODMAN_STATES[State] ?? State,
      Created: Math.floor(Date.parse(Created) / 1000),
      Labels,
    }));
  }

  async create(name: string, body: object): Promise<string> {
    // Without `_query` and `_body`, dockerode repeats the body in the URL, secrets included.
    const options = { _query: { name }, _body: body };
    const container = await this.#request((docker, abortSignal) =>
      docker.createContainer({ ...options, abortSignal }),
    );
    return container.id;
  }

  /** Does nothing if the container runs already. */
  async start(id: string): Promise<void> {
    await this.#request((docker, abortSignal) =>
      docker.getContainer(id).start({ abortSignal }),
    ).catch(ignoreStatus(304));
  }

  async inspect(id: string): Promise<ContainerDetails> {
    const details = (await this.#request((docker, abortSignal) =>
      docker.getContainer(id).inspect({ abortSignal }),
    )) as ContainerDetails;
    return { ...details, Image: details.Config.Labels?.[ORIGINAL_IMAGE_LABEL] || details.Image };
  }

  /** Saves the files and settings of a container as an image without a name, and returns its id. */
  async commit(id: string): Promise<string> {
    // The containerd store compares all files with those of the image, which can take long.
    const image = await this.#request((docker) => docker.getContainer(id).commit(), NO_TIMEOUT);
    return (image as { readonly Id: string }).Id;
  }

  /** Reads what `docker stats` shows. Returns null if the engine has no control groups. */
  async measure(id: string): Promise<ResourceSample | null> {
    // Without `one-shot`, the engine would wait for a second sample.
    const { cpu_stats: cpu, memory_stats: memory } = await this.#get<ContainerStats>(
      `/containers/${id}/stats`,
      { stream: false, 'one-shot': true },
    );
    if (!memory?.usage) return null;

    const cpuMs = (cpu?.cpu_usage?.total_usage ?? 0) / 1e6;
    if (memory.stats) return { cpuMs, ...toMemoryFigures(memory.usage, memory.stats) };

    // Podman does not say how much of the memory is cached files, but the container's group does.
    const group = findCgroupOf((await this.inspect(id)).State.Pid ?? 0, 'memory');
    // If the worker runs in a container itself, it sees different process ids than the engine does.
    // So check that the control group really belongs to this container.
    const sample = group?.directory.includes(id) && measureGroup(group.version, group.directory);
    if (sample) return { ...sample, cpuMs };
    return { memoryBytes: memory.usage, anonymousBytes: 0, cpuMs };
  }

  async rename(id: string, name: string): Promise<void> {
    await this.#request((docker, abortSignal) =>
      docker.getContainer(id).rename({ name, abortSignal }),
    );
  }

  /** Sends the stop signal, then SIGKILL after `graceS` seconds. Ignores a finished container. */
  async stop(id: string, graceS: number): Promise<void> {
    await this.#request((docker) => docker.getContainer(id).stop({ t: graceS }), NO_TIMEOUT).catch(
      ignoreStatus(304, 404),
    );
  }

  /** Whether stop() cannot interrupt the program: it ignores its stop signal, or has exited. */
  async ignoresStop(id: string): Promise<boolean> {
    const { State, Config, HostConfig } = await this.inspect(id);
    if (State.Status === 'exited') return true;
    if (HostConfig.Init !== true) return false;

    const stopSignal = signalNumber(Config.StopSignal || 'SIGTERM') ?? SIGKILL;
    // Podman runs ps in the container, and does not select the processes for it.
    const options = `${(await this.isPodman()) ? '-eo' : '-o'} pid,ppid,ignored`;
    const { Processes }: { readonly Processes: readonly string[][] } = await this.#request(
      (docker, abortSignal) => docker.getContainer(id).top({ ps_args: options, abortSignal }),
    );
    return childrenOfInitIgnore(stopSignal, Processes);
  }

  async kill(id: string): Promise<void> {
    await this.#request((docker, abortSignal) =>
      docker.getContainer(id).kill({ abortSignal }),
    ).catch(ignoreStatus(404, 409));
  }

  /** Removes a container in any state, with its anonymous volumes. */
  async remove(id: string): Promise<void> {
    // Status 409 means that another client is already removing the container.
    await this.#request((docker, abortSignal) =>
      docker.getContainer(id).remove({ force: true, v: true, abortSignal } as object),
    ).catch(ignoreStatus(404, 409));
  }

  // Waiting for an exit, and finding its cause.

  /**
   * Resolves when the container exits. Call start() first, or it resolves immediately. Rejects with
   * an ExitUnreportedError if the engine keeps denying the exit.
   */
  async wait(id: string): Promise<void> {
    const waiting = new AbortController();
    await Promise.race([
      this.waitForReport(id, waiting.signal),
      findUnreportedExit(id, () => this.#askAboutExit(id), this.#clock, waiting.signal),
    ]).finally(() => waiting.abort());

    if (await this.isPodman()) await this.#waitForUnmount(id);
  }

  /** Keeps one request open until the engine reports the container's exit. */
  async waitForReport(id: string, signal: AbortSignal): Promise<void> {
    // Read the response as a stream, because Container.wait() does not report a lost connection.
    const response = await this.#request(async (docker) => {
      const stream = await openStream(docker, 'POST', `/containers/${id}/wait`);
      return text(addAbortSignal(signal, stream));
    }, NO_TIMEOUT);

    // The status -1 means that Docker has given up the wait, and not that the container has exited.
    if ((await this.isPodman()) || /"StatusCode":\d/.test(response)) return;
    throw new DockerUnavailableError('the container engine has ended a wait without an exit code');
  }

  /** Returns null if the engine cannot say. Rejects only if the container no longer exists. */
  async #askAboutExit(id: string): Promise<EngineClaim | null> {
    try {
      const { State } = await this.inspect(id);
      return { hasExited: EXITED_STATES.includes(State.Status), pid: State.Pid ?? 0 };
    } catch (error) {
      if (error instanceof DockerApiError && error.status === 404) throw error;
      return null;
    }
  }

  /** Until Podman has unmounted a stopped container, its files seem to be missing or empty. */
  async #waitForUnmount(id: string): Promise<void> {
    for (let waitedMs = 0; waitedMs < MAX_UNMOUNT_WAIT_MS; waitedMs += UNMOUNT_POLL_MS) {
      const { State } = await this.#get<ContainerDetails>(`${LIBPOD}/containers/${id}/json`);
      if (State.Status === 'exited') return;
      await sleep(systemClock, UNMOUNT_POLL_MS);
    }
  }

  /** Resolves when the container has been removed. Used only with Docker (restart-watch.ts). */
  async waitForRemoval(id: string, signal: AbortSignal): Promise<void> {
    const options = { _query: { condition: 'removed' }, _body: {} };
    await this.#request(async (docker) => {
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
    if (await this.isPodman()) return this.#wasStoppedOnPodman(id, wallMs);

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
    const { State } = await this.#get<ContainerDetails>(`${LIBPOD}/containers/${id}/json`);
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
    await this.#request(async (docker, abortSignal) =>
      forEachLine<ContainerEvent>(await docker.getEvents({ ...query, abortSignal }), (event) =>
        events.push(event),
      ),
    );
    return events;
  }

  // Output.

  /**
   * Streams the container's output until it exits (logs/frames.ts). The caller must keep reading
   * the stream, or the container will block.
   */
  attach(id: string, signal: AbortSignal): Promise<Readable> {
    return this.#openOutput('POST', `/containers/${id}/attach`, { stream: true }, signal);
  }

  /**
   * Streams the log as frames. Each frame holds a timestamp, a space, and all or part of a line.
   */
  logs(id: string, range: LogRange, signal: AbortSignal): Promise<Readable> {
    const { follow = false, since, until, tail = 'all' } = range;
    const toSeconds = (wallMs = 0): string => (wallMs === 0 ? '0' : (wallMs / 1000).toFixed(3));
    const query = {
      follow,
      tail,
      timestamps: true,
      since: toSeconds(since),
      until: toSeconds(until),
    };
    return this.#openOutput('GET', `/containers/${id}/logs`, query, signal);
  }

  async #openOutput(
    method: string,
    path: string,
    query: object,
    signal: AbortSignal,
  ): Promise<Readable> {
    const options = { _query: { ...query, stdout: true, stderr: true }, _body: {} };
    const stream = await this.#request((docker) => openStream(docker, method, `${path}?`, options));
    // Keep an early error from crashing the process. A reader that starts later still gets the
    // error.
    stream.on('error', () => {});
    return addAbortSignal(signal, stream);
  }

  // Files in containers.

  /** Extracts a tar archive into a directory of a container. */
  async extract(id: string, archive: Readable, path = '/'): Promise<void> {
    await this.#request((docker, abortSignal) =>
      docker.getContainer(id).putArchive(archive, { path, abortSignal }),
    );
  }

  /** Like `extract`, but the files keep the owners that they have in the archive, on any engine. */
  async extractWithOwners(id: string, archive: Readable, path: string): Promise<void> {
    const options = { path, copyUIDGID: false };
    await this.#request((docker, abortSignal) =>
      docker.getContainer(id).putArchive(archive, { ...options, abortSignal }),
    );
  }

  /** Like `extractWithOwners`, but it has no timeout, and runs until `abortSignal` aborts. */
  async extractUntil(id: string, archive: Readable, path: string, abortSignal: AbortSignal) {
    const options = { path, abortSignal, copyUIDGID: false };
    await this.#request(
      (docker) => docker.getContainer(id).putArchive(archive, options),
      NO_TIMEOUT,
    );
  }

  /** Passes a container's path to `read`, as a tar archive. Returns null if the path is missing. */
  readArchive<Result>(
    id: string,
    path: string,
    read: (archive: Readable) => Promise<Result>,
    timeoutMs: number | null = TIMEOUT_MS,
  ): Promise<Result | null> {
    return this.#request(async (docker, abortSignal) => {
      const archive = (await docker.getContainer(id).getArchive({ path, abortSignal })) as Readable;
      return read(archive).finally(() => archive.destroy());
    }, timeoutMs).catch(ignoreStatus(404));
  }

  /** Like `readArchive`, but returns a response that has only the headers. */
  async headArchive(id: string, path: string): Promise<Readable | null> {
    const response = await this.#request(
      (docker) => docker.getContainer(id).infoArchive({ path }) as Promise<Readable>,
      NO_TIMEOUT,
    ).catch(ignoreStatus(404));
    return response?.resume() ?? null;
  }

  /** Passes all files of a container to `read`, as a tar archive, without those of its mounts. */
  readExport(id: string, read: (archive: Readable) => Promise<void>): Promise<void> {
    return this.#request(async (docker) => {
      const archive = await openStream(docker, 'GET', `/containers/${id}/export`);
      return read(archive).finally(() => archive.destroy());
    }, NO_TIMEOUT);
  }

  // Commands in containers.

  /** Runs a health check in a container. */
  exec(id: string, ...check: Parameters<CommandRunner>): ReturnType<CommandRunner> {
    return this.#request(
      (docker) => runCheckCommand(docker.getContainer(id), ...check),
      NO_TIMEOUT,
    );
  }

  /** Prepares a command in a container, and returns its id. command.ts starts it. */
  async createExec(id: string, body: object): Promise<string> {
    const exec = await this.#request((docker, abortSignal) =>
      docker.getContainer(id).exec({ ...body, abortSignal }),
    );
    return exec.id;
  }

  inspectExec(
    id: string,
  ): Promise<{ readonly Running: boolean; readonly ExitCode: number | null }> {
    return this.#request((docker, abortSignal) => docker.getExec(id).inspect({ abortSignal }));
  }

  async resizeExec(id: string, { rows, columns }: TerminalSize): Promise<void> {
    await this.#request((docker) => docker.getExec(id).resize({ h: rows, w: columns }));
  }

  // Images.

  /** Pulls an image. Rejects with the error of the registry. */
  async pull(
    image: string,
    authconfig: RegistryLogin | null,
    abortSignal: AbortSignal,
    onEvent: (event: PullEvent) => void,
  ): Promise<void> {
    // If a pull fails after it has begun, the status is still 200, and the error comes as an event.
    let error: string | undefined;
    await this.#request(
      async (docker) =>
        forEachLine<PullEvent>(await docker.pull(image, { authconfig, abortSignal }), (event) => {
          error ??= event.error;
          onEvent(event);
        }),
      NO_TIMEOUT,
    );

    if (error === undefined) return;
    const isMissing = MISSING_IMAGE.test(error) && !REGISTRY_OUTAGE.test(error);
    throw new DockerApiError(isMissing ? 404 : 500, error);
  }

  /** Whether the image's registry offers the image to this login. Never rejects. */
  canPull(image: string, login: RegistryLogin | null, abortSignal: AbortSignal): Promise<boolean> {
    const authconfig = login ?? undefined;
    const path = `/distribution/${image}/json`;
    const request = { method: 'GET', path, authconfig, abortSignal, statusCodes: { 200: true } };
    const ask = ({ modem }: Docker) => promisify(modem.dial.bind(modem))(request);
    return this.#request(ask).then(
      () => true,
      () => false,
    );
  }

  /** Creates an image with the files of a tar archive. */
  async importImage(repo: string, archive: Readable): Promise<void> {
    await this.#request(async (docker, abortSignal) =>
      text(await docker.importImage(archive, { repo, abortSignal })),
    );
  }

  listImages(): Promise<ImageDetails[]> {
    return this.#get('/images/json');
  }

  /**
   * Lists the ids of the images that containers use, whoever has created those containers. Without
   * `all`, only running containers count.
   */
  async listUsedImages(query = { all: true }): Promise<string[]> {
    type Entry = ContainerSummary & { readonly ImageID: string };
    const containers = await this.#get<Entry[]>('/containers/json', query);
    return containers.map(({ Labels, ImageID }) => Labels?.[ORIGINAL_IMAGE_LABEL] || ImageID);
  }

  /** Returns an empty object if the image was deleted by force while a container was using it. */
  async inspectImage(id: string): Promise<ImageDetails> {
    try {
      const image = (await this.#request((docker) =>
        docker.getImage(id).inspect(),
      )) as ImageDetails;
      if (!(await this.isPodman())) return image;

      // Only Podman's own API has the HEALTHCHECK.
      const { Healthcheck } = await this.#get<NonNullable<ImageDetails['Config']>>(
        `${LIBPOD}/images/${image.Id}/json`,
      );
      return { ...image, Config: { ...image.Config, ...(Healthcheck && { Healthcheck }) } };
    } catch (error) {
      if (error instanceof DockerApiError) return {};
      throw error;
    }
  }

  /**
   * Returns the name under which the engine knows an image. Podman and Docker's containerd store
   * forget REPOSITORY@DIGEST when the tag moves to another image, so there such a name is replaced
   * by the image's id.
   */
  async toLocalName(image: string): Promise<string> {
    const { digest } = splitImageName(image);
    if (digest === null) return image;

    if (!(await this.isPodman())) {
      if ((await this.inspectImage(image)).Id !== undefined) return image;
      // In the containerd store, the digest is the image's id.
      return (await this.inspectImage(digest)).Id ?? image;
    }

    const filters = JSON.stringify({ digest: [digest] });
    const [found] = await this.#get<ImageDetails[]>(`${LIBPOD}/images/json`, {
      all: true,
      filters,
    });
    return found?.Id ?? image;
  }

  async tagImage(id: string, repo: string, tag: string): Promise<void> {
    await this.#request((docker) => docker.getImage(id).tag({ repo, tag }));
  }

  /**
   * Removes an image by name or id. The engine deletes the image when its last name is removed,
   * unless a container uses the image. With `force`, only a running container prevents that.
   */
  async removeImage(name: string, { force = false } = {}): Promise<void> {
    await this.#request((docker) => docker.getImage(name).remove({ noprune: true, force })).catch(
      ignoreStatus(404),
    );
  }

  // Networks.

  listNetworks(label: string): Promise<NetworkDetails[]> {
    return this.#request((docker, abortSignal) =>
      docker.listNetworks({ filters: { label: [label] }, abortSignal }),
    );
  }

  /** Takes a name, an id or the beginning of an id. Returns null if there is no such network. */
  inspectNetwork(name: string): Promise<NetworkDetails | null> {
    return this.#request((docker) => docker.getNetwork(name).inspect()).catch(ignoreStatus(404));
  }

  async createNetwork(options: { Name: string; [field: string]: unknown }): Promise<void> {
    await this.#request((docker, abortSignal) => docker.createNetwork({ ...options, abortSignal }));
  }

  /** Creates a network through Podman's own API. `network` must be in the format of that API. */
  async createPodmanNetwork(network: object): Promise<void> {
    await this.#request(async (docker) =>
      text(await openStream(docker, 'POST', `${LIBPOD}/networks/create`, network)),
    );
  }

  /**
   * Removes a network, unless it is gone or in use. The engines use different statuses for that.
   */
  async removeNetwork(id: string): Promise<void> {
    await this.#request((docker) => docker.getNetwork(id).remove()).catch(
      ignoreStatus(403, 404, 409, 500),
    );
  }

  // Sending requests.

  /** `path` must not contain a query, because docker-modem would cut off its last character. */
  #get<Response>(path: string, query: object = {}, timeoutMs = TIMEOUT_MS): Promise<Response> {
    return this.#request(
      async (docker) => JSON.parse(await text(await openStream(docker, 'GET', `${path}?`, query))),
      timeoutMs,
    );
  }

  /** Sends a request, and turns any failure into a DockerApiError or a DockerUnavailableError. */
  async #request<Result>(
    send: (docker: Docker, signal: AbortSignal) => Promise<Result>,
    timeoutMs: number | null = TIMEOUT_MS,
  ): Promise<Result> {
    const aborter = new AbortController();
    let timer: Timer | undefined;
    try {
      this.#docker ??= await connect(this.socket, this.#agent);
      // A request to an engine that hangs would keep the process alive.
      if (this.#isClosed) throw new Error('the worker has stopped');

      const response = send(this.#docker, aborter.signal);
      return await new Promise((resolve, reject) => {
        response.then(resolve, reject);
        if (timeoutMs !== NO_TIMEOUT)
          timer = systemClock.after(timeoutMs, () =>
            reject(new Error(`no response within ${timeoutMs} ms`)),
          );
      });
    } catch (error) {
      if (error instanceof DockerApiError) throw error;

      const { statusCode, message } = error as Error & { readonly statusCode?: number };
      if (statusCode !== undefined)
        throw new DockerApiError(statusCode, omitGuessedReason(message));

      aborter.abort();
      throw new DockerUnavailableError(
        `the container engine at ${this.socket} does not respond: ${message}`,
      );
    } finally {
      timer?.cancel();
    }
  }
}

/**
 * The init process forwards a signal only to its direct children, so only they matter. Each row of
 * `processes` has a pid, the parent's pid, and a mask of ignored signals, whose bit 0 is signal 1.
 */
function childrenOfInitIgnore(signal: number, processes: readonly string[][]): boolean {
  const pids = new Set(processes.map(([pid]) => pid));
  const roots = processes.filter(([, parent]) => !pids.has(parent)).map(([pid]) => pid);
  const children = processes.filter(([, parent]) => roots.includes(parent));

  const signalBit = 1n << BigInt(signal - 1);
  const ignoredMasks = children.map(([, , hexMask]) => `0x${hexMask}`);
  return children.length > 0 && ignoredMasks.every((mask) => (BigInt(mask) & signalBit) !== 0n);
}

/**
 * dockerode begins a message with a reason that it guesses from the status. The guess can be wrong:
 * it says "no such container" for a missing network.
 */
const omitGuessedReason = (message: string): string =>
  message.replace(/^\(HTTP code \d+\) .*? - /, '').trim();

async function connect(socketPath: string, agent: Agent): Promise<Docker> {
  // Load these modules even if no engine is running yet. By the time an engine appears, an upgrade
  // of Quorate may have replaced their files.
  const [{ default: Dockerode }] = await Promise.all([import('dockerode'), import('tar-stream')]);
  accessSync(socketPath, constants.W_OK);
  // Set every option explicitly, or dockerode would take it from the DOCKER_* variables or from the
  // application's global agent.
  return new Dockerode({
    socketPath,
    host: '',
    protocol: 'http',
    timeout: 0,
    agent,
  } as Docker.DockerOptions);
}

/**
 * Returns a handler for `catch` that turns these HTTP statuses into null, and rethrows the rest.
 */
function ignoreStatus(...statuses: number[]): (error: unknown) => null {
  return (error) => {
    if (error instanceof DockerApiError && statuses.includes(error.status)) return null;
    throw error;
  };
}

function openStream(
  { modem }: Docker,
  method: string,
  path: string,
  options: object = {},
): Promise<Readable> {
  const request = { method, path, options, isStream: true, statusCodes: { 200: true } };
  return promisify(modem.dial.bind(modem))(request) as Promise<Readable>;
}

/** Parses a stream of JSON lines. */
async function forEachLine<Line>(
  stream: NodeJS.ReadableStream,
  onLine: (line: Line) => void,
): Promise<void> {
  const splitter = new LineSplitter(MAX_LINE_BYTES);
  for await (const chunk of stream) {
    for (const line of splitter.push(chunk as Buffer)) onLine(JSON.parse(line.text ?? '{}'));
  }
}
