import { accessSync, constants, existsSync } from 'node:fs';
import { Agent } from 'node:http';
import { join } from 'node:path';
import type { Readable } from 'node:stream';
import { text } from 'node:stream/consumers';
import { promisify } from 'node:util';
import type Docker from 'dockerode';
import { systemClock, type Timer } from '../../../clock.js';
import { LineSplitter } from '../../../protocol/ndjson.js';
import type { RegistryLogin } from './registry-login.js';
import type { WallTime } from '../../../model/time.js';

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

export interface ContainerState {
  readonly Status:
    | 'created'
    | 'running'
    | 'paused'
    | 'restarting'
    | 'removing'
    | 'exited'
    | 'dead'
    | 'configured'
    | 'initialized'
    | 'stopped';
  readonly ExitCode: number;
  readonly OOMKilled: boolean;
  /** Why the container could not be started, or ''. */
  readonly Error: string;
}
export interface ContainerSummary {
  readonly Id: string;
  readonly State: ContainerState['Status'];
  /** Unix time in seconds. */
  readonly Created: number;
  readonly Labels: { readonly [name: string]: string };
}

interface ContainerDetails {
  readonly Id: string;
  readonly State: ContainerState;
  readonly Config: { readonly Labels: ContainerSummary['Labels'] };
}

/** The default timeout. To remove a large container takes seconds on a slow disk. */
const TIMEOUT_MS = 60_000;
const MAX_LINE_BYTES = 16 << 20;

/** A client for Docker or Podman. Methods reject with DockerApiError or DockerUnavailableError. */
export class DockerClient {
  readonly socket: string;
  #docker: Docker | null = null;

  constructor(socket: string) {
    this.socket = socket;
  }

  /** Lists the containers with this label, in any state. */
  list(label: string, timeoutMs: number): Promise<ContainerSummary[]> {
    return this.#request(
      (docker, abortSignal) =>
        docker.listContainers({ all: true, filters: { label: [label] }, abortSignal }),
      timeoutMs,
    ) as Promise<ContainerSummary[]>;
  }

  async create(name: string, body: object): Promise<string> {
    // Without `_query` and `_body`, dockerode repeats the body in the URL, secrets included.
    const options = { _query: { name }, _body: body };
    return (
      await this.#request((docker, abortSignal) =>
        docker.createContainer({ ...options, abortSignal }),
      )
    ).id;
  }

  /** Does nothing if the container runs already. */
  async start(id: string): Promise<void> {
    await this.#request((docker, abortSignal) =>
      docker.getContainer(id).start({ abortSignal }),
    ).catch(ignoreStatus(304));
  }

  inspect(id: string): Promise<ContainerDetails> {
    return this.#request((docker, abortSignal) =>
      docker.getContainer(id).inspect({ abortSignal }),
    ) as Promise<ContainerDetails>;
  }

  async rename(id: string, name: string): Promise<void> {
    await this.#request((docker, abortSignal) =>
      docker.getContainer(id).rename({ name, abortSignal }),
    );
  }

  /** Resolves when the container exits. Call start() first, or it resolves immediately. */
  async wait(id: string): Promise<void> {
    // Read as a stream, which reports a lost connection. Container.wait() does not.
    const options = {
      method: 'POST',
      path: `/containers/${id}/wait`,
      isStream: true,
      statusCodes: { 200: true },
    };
    await this.#request(
      async ({ modem }) => text((await promisify(modem.dial.bind(modem))(options)) as Readable),
      null,
    );
  }

  /** Sends the stop signal, then SIGKILL after `graceS` seconds. Ignores a finished container. */
  async stop(id: string, graceS: number): Promise<void> {
    await this.#request((docker) => docker.getContainer(id).stop({ t: graceS }), null).catch(
      ignoreStatus(304, 404),
    );
  }

  async kill(id: string): Promise<void> {
    await this.#request((docker, abortSignal) =>
      docker.getContainer(id).kill({ abortSignal }),
    ).catch(ignoreStatus(404, 409));
  }

  /** Removes a container in any state, with its anonymous volumes. */
  async remove(id: string): Promise<void> {
    // 409: another client is removing it.
    await this.#request((docker, abortSignal) =>
      docker.getContainer(id).remove({ force: true, v: true, abortSignal } as object),
    ).catch(ignoreStatus(404, 409));
  }

  /** The whole log, until the container has ended. log-frames.ts decodes it. */
  logs(id: string): Promise<NodeJS.ReadableStream> {
    return this.#request(
      (docker) =>
        docker
          .getContainer(id)
          .logs({ follow: true, stdout: true, stderr: true, timestamps: true }),
      null,
    );
  }

  /**
   * Returns the events of a container up to now (`wallMs`), oldest first: `start`, `kill`, `oom`,
   * `die`. The engine has only the last 256 events of all containers, and none from before its own
   * start.
   */
  async events(id: string, wallMs: WallTime): Promise<string[]> {
    const query = { since: 0, until: Math.ceil(wallMs / 1000) + 1, filters: { container: [id] } };
    return this.#request(async (docker, abortSignal) =>
      readField(await docker.getEvents({ ...query, abortSignal }), 'Action'),
    );
  }

  /** Pulls an image. Rejects with the error of the registry. */
  async pull(
    image: string,
    authconfig: RegistryLogin | null,
    abortSignal: AbortSignal,
  ): Promise<void> {
    // A pull that fails after it has begun has the status 200.
    const [error] = await this.#request(
      async (docker) => readField(await docker.pull(image, { authconfig, abortSignal }), 'error'),
      null,
    );
    if (error !== undefined)
      throw new DockerApiError(
        /not found|unknown|denied|does not exist/i.test(error) ? 404 : 500,
        error,
      );
  }

  /** `timeoutMs` is null for requests that wait for a container or a registry. */
  async #request<Result>(
    send: (docker: Docker, signal: AbortSignal) => Promise<Result>,
    timeoutMs: number | null = TIMEOUT_MS,
  ): Promise<Result> {
    const aborter = new AbortController();
    let timer: Timer | undefined;
    try {
      this.#docker ??= await connect(this.socket);
      const response = send(this.#docker, aborter.signal);
      return await new Promise((resolve, reject) => {
        response.then(resolve, reject);
        if (timeoutMs !== null)
          timer = systemClock.after(timeoutMs, () =>
            reject(new Error(`no response within ${timeoutMs} ms`)),
          );
      });
    } catch (error) {
      const { statusCode, message } = error as Error & { readonly statusCode?: number };
      // dockerode's prefix guesses the reason from the status, such as "no such container" for a
      // missing network.
      if (statusCode !== undefined)
        throw new DockerApiError(
          statusCode,
          message.replace(/^\(HTTP code \d+\) .*? - /, '').trim(),
        );
      aborter.abort();
      throw new DockerUnavailableError(
        `the container engine at ${this.socket} does not respond: ${message}`,
      );
    } finally {
      timer?.cancel();
    }
  }
}

/** Loads dockerode, which is large, only if there is a socket that this user may use. */
async function connect(socketPath: string): Promise<Docker> {
  accessSync(socketPath, constants.W_OK);
  const { default: Dockerode } = await import('dockerode');
  // Each option overrides a default from the DOCKER_* variables or the application's global agent.
  return new Dockerode({
    socketPath,
    host: '',
    protocol: 'http',
    timeout: 0,
    agent: new Agent(),
  } as Docker.DockerOptions);
}

function ignoreStatus(...statuses: number[]): (error: unknown) => void {
  return (error) => {
    if (!(error instanceof DockerApiError && statuses.includes(error.status))) throw error;
  };
}

/** Returns the values of one field in a stream of JSON lines. */
async function readField(stream: NodeJS.ReadableStream, field: string): Promise<string[]> {
  const splitter = new LineSplitter(MAX_LINE_BYTES);
  const values: string[] = [];
  for await (const chunk of stream)
    values.push(
      ...splitter
        .push(chunk as Buffer)
        .flatMap((line) => JSON.parse(line.text ?? '{}')[field] ?? []),
    );
  return values;
}

/** DOCKER_HOST (null if not a unix socket), else the first usual socket found, else Docker's. */
export function findDockerSocket(environment: NodeJS.ProcessEnv = process.env): string | null {
  const { DOCKER_HOST: dockerHost = '', XDG_RUNTIME_DIR: runtimeDir = '' } = environment;
  if (dockerHost !== '')
    return dockerHost.startsWith('unix://') ? dockerHost.slice('unix://'.length) : null;
  const userSockets =
    runtimeDir === ''
      ? []
      : [join(runtimeDir, 'docker.sock'), join(runtimeDir, 'podman', 'podman.sock')];
  const candidates = ['/var/run/docker.sock', ...userSockets, '/run/podman/podman.sock'];
  return candidates.find((path) => existsSync(path)) ?? (candidates[0] as string);
}
