/* Sends requests to the engine's Unix socket, with a timeout and with errors of two kinds. */
import { accessSync, constants } from 'node:fs';
import { Agent, request } from 'node:http';
import type { Duplex, Readable } from 'node:stream';
import { text } from 'node:stream/consumers';
import { inspect, promisify } from 'node:util';
import type Docker from 'dockerode';
import { LineSplitter } from '../../../../protocol/ndjson.ts';
import { systemClock, type Timer } from '../../../../shared/clock.ts';
import type { EngineVersion } from '../api-types.ts';
import { DockerApiError, DockerUnavailableError } from './errors.ts';

/** The default timeout. It is long, because removing a large container is slow on a slow disk. */
export const TIMEOUT_MS = 60_000;
/** For requests that wait for a container, a registry or a large copy. */
export const NO_TIMEOUT = null;
/** The prefix of Podman's own API, which it serves on the same socket. */
export const LIBPOD = '/v4.0.0/libpod';
const MAX_LINE_BYTES = 16 << 20;

export class EngineConnection {
  readonly #socket: string;
  /**
   * dockerode 5.0.1 formats the agent for its debug log at every call, even if that log is off.
   * Without a short description, each call would walk all open sockets.
   */
  readonly #agent = Object.assign(new Agent(), { [inspect.custom]: () => 'Agent' });
  #docker: Docker | null = null;
  #isPodman: boolean | null = null;
  #isClosed = false;

  constructor(socket: string) {
    this.#socket = socket;
  }

  close(): void {
    this.#isClosed = true;
    this.#agent.destroy();
  }

  async isPodman(): Promise<boolean> {
    if (this.#isPodman === null) {
      const { Components } = await this.get<EngineVersion>('/version');
      this.#isPodman = (Components ?? []).some(({ Name }) => Name.startsWith('Podman'));
    }
    return this.#isPodman;
  }

  /** `path` must not contain a query, because docker-modem would cut off its last character. */
  get<Response>(path: string, query: object = {}, timeoutMs = TIMEOUT_MS): Promise<Response> {
    return this.request(
      async (docker) => JSON.parse(await text(await openStream(docker, 'GET', `${path}?`, query))),
      timeoutMs,
    );
  }

  /** Sends a POST, after which the connection carries raw bytes. dockerode would send a body too. */
  upgrade(path: string): Promise<Duplex> {
    return this.request((_, signal) => {
      const { promise, resolve, reject } = Promise.withResolvers<Duplex>();
      const headers = { connection: 'Upgrade', upgrade: 'tcp' };
      request({ socketPath: this.#socket, method: 'POST', path, headers, agent: false, signal })
        .on('upgrade', (_response, socket) => resolve(socket))
        .on('response', (response) =>
          text(response).then(
            (body) => reject(new DockerApiError(response.statusCode ?? 0, body)),
            reject,
          ),
        )
        .on('error', reject)
        .end();
      return promise;
    });
  }

  /** Sends a request, and turns any failure into a DockerApiError or a DockerUnavailableError. */
  async request<Result>(
    send: (docker: Docker, signal: AbortSignal) => Promise<Result>,
    timeoutMs: number | null = TIMEOUT_MS,
  ): Promise<Result> {
    const aborter = new AbortController();
    let timer: Timer | undefined;
    try {
      this.#docker ??= await connect(this.#socket, this.#agent);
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
        `the container engine at ${this.#socket} does not respond: ${message}`,
      );
    } finally {
      timer?.cancel();
    }
  }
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

export function openStream(
  { modem }: Docker,
  method: string,
  path: string,
  options: object = {},
): Promise<Readable> {
  const request = { method, path, options, isStream: true, statusCodes: { 200: true } };
  return promisify(modem.dial.bind(modem))(request) as Promise<Readable>;
}

/** Parses a stream of JSON lines. */
export async function forEachLine<Line>(
  stream: NodeJS.ReadableStream,
  onLine: (line: Line) => void,
): Promise<void> {
  const splitter = new LineSplitter(MAX_LINE_BYTES);
  for await (const chunk of stream) {
    for (const line of splitter.push(chunk as Buffer)) onLine(JSON.parse(line.text ?? '{}'));
  }
}
