/* The calls that create, inspect, stop and remove containers, and that read their output. */
import { addAbortSignal, type Duplex, type Readable } from 'node:stream';
import type { WallTime } from '../../../../model/time.ts';
import {
  findCgroupOf,
  measureGroup,
  type ResourceSample,
  toMemoryFigures,
} from '../../../resources/cgroups.ts';
import { signalNumber } from '../../signals.ts';
import type {
  ContainerDetails,
  ContainerState,
  ContainerStats,
  ContainerSummary,
} from '../api-types.ts';
import { type EngineConnection, LIBPOD, NO_TIMEOUT, openStream, TIMEOUT_MS } from './connection.ts';
import { DockerApiError, ignoreStatus } from './errors.ts';

export interface LogRange {
  /** Continues until the container exits. */
  readonly follow?: boolean;
  readonly since?: WallTime;
  readonly until?: WallTime;
}

/** Our containers are named quorate-EPOCH.OWNER, or quorate-EPOCH-NUMBER.OWNER in a restore. */
const OWN_NAME = /^\/quorate-\d+(-\d+)?\./;
/**
 * If a container was created from a temporary image (mounts/relative-links.ts), this label has the
 * id of the image that its task has asked for. Otherwise it is empty.
 */
export const ORIGINAL_IMAGE_LABEL = 'quorate.original-image';
const SIGKILL = 9;
/** Maps the states that only Podman has to Docker's states. */
const PODMAN_STATES: Record<string, ContainerState['Status']> = {
  configured: 'created',
  initialized: 'created',
  stopping: 'running',
  stopped: 'exited',
};

export class ContainerCalls {
  readonly #engine: EngineConnection;

  constructor(engine: EngineConnection) {
    this.#engine = engine;
  }

  /**
   * Lists the containers that workers have created with this label, in any state. The name is
   * checked too, because any container can inherit a label from its image, but not a name.
   */
  async list(label: string, timeoutMs = TIMEOUT_MS): Promise<ContainerSummary[]> {
    const listing = this.#engine.request(
      (docker, abortSignal) =>
        docker.listContainers({ all: true, filters: { label: [label] }, abortSignal }),
      timeoutMs,
    ) as Promise<ContainerSummary[]>;
    const listed = await listing.catch(async (error: unknown) => {
      const isServerError = error instanceof DockerApiError && error.status === 500;
      if (isServerError && (await this.#engine.isPodman()))
        return this.#listOnPodman(label, timeoutMs);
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
    const listed = await this.#engine.get<Listed[]>(`${LIBPOD}/containers/json`, query, timeoutMs);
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
    const container = await this.#engine.request((docker, abortSignal) =>
      docker.createContainer({ ...options, abortSignal }),
    );
    return container.id;
  }

  /** Does nothing if the container runs already. */
  async start(id: string): Promise<void> {
    await this.#engine
      .request((docker, abortSignal) => docker.getContainer(id).start({ abortSignal }))
      .catch(ignoreStatus(304));
  }

  async inspect(id: string): Promise<ContainerDetails> {
    const details = (await this.#engine.request((docker, abortSignal) =>
      docker.getContainer(id).inspect({ abortSignal }),
    )) as ContainerDetails;
    return { ...details, Image: details.Config.Labels?.[ORIGINAL_IMAGE_LABEL] || details.Image };
  }

  /** Saves the files and settings of a container as an image without a name, and returns its id. */
  async commit(id: string): Promise<string> {
    // The containerd store compares all files with those of the image, which can take long.
    const image = await this.#engine.request(
      (docker) => docker.getContainer(id).commit(),
      NO_TIMEOUT,
    );
    return (image as { readonly Id: string }).Id;
  }

  /** Reads what `docker stats` shows. Returns null if the engine has no control groups. */
  async measure(id: string): Promise<ResourceSample | null> {
    // Without `one-shot`, the engine would wait for a second sample.
    const { cpu_stats: cpu, memory_stats: memory } = await this.#engine.get<ContainerStats>(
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
    await this.#engine.request((docker, abortSignal) =>
      docker.getContainer(id).rename({ name, abortSignal }),
    );
  }

  /** Sends the stop signal, then SIGKILL after `graceS` seconds. Ignores a finished container. */
  async stop(id: string, graceS: number): Promise<void> {
    await this.#engine
      .request((docker) => docker.getContainer(id).stop({ t: graceS }), NO_TIMEOUT)
      .catch(ignoreStatus(304, 404));
  }

  /** Whether stop() cannot interrupt the program: it ignores its stop signal, or has exited. */
  async ignoresStop(id: string): Promise<boolean> {
    const { State, Config, HostConfig } = await this.inspect(id);
    if (State.Status === 'exited') return true;
    if (HostConfig.Init !== true) return false;

    const stopSignal = signalNumber(Config.StopSignal || 'SIGTERM') ?? SIGKILL;
    // Podman runs ps in the container, and does not select the processes for it.
    const options = `${(await this.#engine.isPodman()) ? '-eo' : '-o'} pid,ppid,ignored`;
    const { Processes }: { readonly Processes: readonly string[][] } = await this.#engine.request(
      (docker, abortSignal) => docker.getContainer(id).top({ ps_args: options, abortSignal }),
    );
    return childrenOfInitIgnore(stopSignal, Processes);
  }

  async kill(id: string): Promise<void> {
    await this.#engine
      .request((docker, abortSignal) => docker.getContainer(id).kill({ abortSignal }))
      .catch(ignoreStatus(404, 409));
  }

  /** Removes a container in any state, with its anonymous volumes. */
  async remove(id: string): Promise<void> {
    // Status 409 means that another client is already removing the container.
    await this.#engine
      .request((docker, abortSignal) =>
        docker.getContainer(id).remove({ force: true, v: true, abortSignal } as object),
      )
      .catch(ignoreStatus(404, 409));
  }

  /**
   * Streams the container's output until it exits (logs/frames.ts). The caller must keep reading
   * the stream, or the container will block.
   */
  attach(id: string, signal: AbortSignal): Promise<Readable> {
    return this.#openOutput('POST', `/containers/${id}/attach`, { stream: true }, signal);
  }

  /** Opens the stdin of a container that was created with `OpenStdin`. */
  attachInput(id: string): Promise<Duplex> {
    return this.#engine.upgrade(`/containers/${id}/attach?stream=1&stdin=1`);
  }

  /**
   * Streams the log as frames. Each frame holds a timestamp, a space, and all or part of a line.
   */
  logs(id: string, range: LogRange, signal: AbortSignal): Promise<Readable> {
    const { follow = false, since, until } = range;
    const toSeconds = (wallMs = 0): string => (wallMs === 0 ? '0' : (wallMs / 1000).toFixed(3));
    const query = {
      follow,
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
    const stream = await this.#engine.request((docker) =>
      openStream(docker, method, `${path}?`, options),
    );
    // Keep an early error from crashing the process. A reader that starts later still gets the
    // error.
    stream.on('error', () => {});
    return addAbortSignal(signal, stream);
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
