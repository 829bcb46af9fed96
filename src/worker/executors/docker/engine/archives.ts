/* The calls that copy files into and out of containers, as tar archives. */
import type { Readable } from 'node:stream';
import { type EngineConnection, NO_TIMEOUT, openStream, TIMEOUT_MS } from './connection.ts';
import { ignoreStatus } from './errors.ts';

export class ArchiveCalls {
  readonly #engine: EngineConnection;

  constructor(engine: EngineConnection) {
    this.#engine = engine;
  }

  /** Extracts a tar archive into a directory of a container. */
  async extract(id: string, archive: Readable, path = '/'): Promise<void> {
    await this.#engine.request((docker, abortSignal) =>
      docker.getContainer(id).putArchive(archive, { path, abortSignal }),
    );
  }

  /** Like `extract`, but the files keep the owners that they have in the archive, on any engine. */
  async extractWithOwners(id: string, archive: Readable, path: string): Promise<void> {
    const options = { path, copyUIDGID: false };
    await this.#engine.request((docker, abortSignal) =>
      docker.getContainer(id).putArchive(archive, { ...options, abortSignal }),
    );
  }

  /** Like `extractWithOwners`, but it has no timeout, and runs until `abortSignal` aborts. */
  async extractUntil(id: string, archive: Readable, path: string, abortSignal: AbortSignal) {
    const options = { path, abortSignal, copyUIDGID: false };
    await this.#engine.request(
      (docker) => docker.getContainer(id).putArchive(archive, options),
      NO_TIMEOUT,
    );
  }

  /** Passes a container's path to `read`, as a tar archive. Returns null if the path is missing. */
  read<Result>(
    id: string,
    path: string,
    read: (archive: Readable) => Promise<Result>,
    timeoutMs: number | null = TIMEOUT_MS,
  ): Promise<Result | null> {
    return this.#engine
      .request(async (docker, abortSignal) => {
        const archive = (await docker
          .getContainer(id)
          .getArchive({ path, abortSignal })) as Readable;
        return read(archive).finally(() => archive.destroy());
      }, timeoutMs)
      .catch(ignoreStatus(404));
  }

  /** Opens a container's path as a tar archive, which the caller must read or destroy. */
  open(id: string, path: string): Promise<Readable> {
    return this.#engine.request(
      (docker) => docker.getContainer(id).getArchive({ path }) as Promise<Readable>,
      NO_TIMEOUT,
    );
  }

  /** Like `read`, but returns a response that has only the headers. */
  async head(id: string, path: string): Promise<Readable | null> {
    const response = await this.#engine
      .request(
        (docker) => docker.getContainer(id).infoArchive({ path }) as Promise<Readable>,
        NO_TIMEOUT,
      )
      .catch(ignoreStatus(404));
    return response?.resume() ?? null;
  }

  /** Passes all files of a container to `read`, as a tar archive, without those of its mounts. */
  readExport(id: string, read: (archive: Readable) => Promise<void>): Promise<void> {
    return this.#engine.request(async (docker) => {
      const archive = await openStream(docker, 'GET', `/containers/${id}/export`);
      return read(archive).finally(() => archive.destroy());
    }, NO_TIMEOUT);
  }
}
