/* The calls that pull, inspect, name and remove images. */
import type { Readable } from 'node:stream';
import { text } from 'node:stream/consumers';
import { promisify } from 'node:util';
import type Docker from 'dockerode';
import { splitImageName } from '../../../../protocol/image-name.ts';
import type { ContainerSummary, ImageDetails, PullEvent } from '../api-types.ts';
import type { RegistryLogin } from '../docker-config.ts';
import { type EngineConnection, forEachLine, LIBPOD, NO_TIMEOUT } from './connection.ts';
import { ORIGINAL_IMAGE_LABEL } from './containers.ts';
import { DockerApiError, ignoreStatus } from './errors.ts';

/** The message repeats the image's name, so a word must not be part of `acme/unknown-faces:1`. */
const MISSING_IMAGE = /not found|does not exist|(?<![\w./:-])(unknown|denied)(?![\w/@-]|[.:]\w)/i;
/** containerd adds the word `unknown` to a status such as `503 Service Unavailable`. */
const REGISTRY_OUTAGE = /\b(408|429|5\d\d) [A-Z]|toomanyrequests: /;

export class ImageCalls {
  readonly #engine: EngineConnection;

  constructor(engine: EngineConnection) {
    this.#engine = engine;
  }

  /** Pulls an image. Rejects with the error of the registry. */
  async pull(
    image: string,
    authconfig: RegistryLogin | null,
    abortSignal: AbortSignal,
    onEvent: (event: PullEvent) => void,
  ): Promise<void> {
    // If a pull fails after it has begun, the status is still 200, and the error comes as an event.
    let error: string | undefined;
    await this.#engine.request(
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
    return this.#engine.request(ask).then(
      () => true,
      () => false,
    );
  }

  /** Creates an image with the files of a tar archive. */
  async import(repo: string, archive: Readable): Promise<void> {
    await this.#engine.request(async (docker, abortSignal) =>
      text(await docker.importImage(archive, { repo, abortSignal })),
    );
  }

  list(): Promise<ImageDetails[]> {
    return this.#engine.get('/images/json');
  }

  /**
   * Lists the ids of the images that containers use, whoever has created those containers. Without
   * `all`, only running containers count.
   */
  async listUsed(query = { all: true }): Promise<string[]> {
    type Entry = ContainerSummary & { readonly ImageID: string };
    const containers = await this.#engine.get<Entry[]>('/containers/json', query);
    return containers.map(({ Labels, ImageID }) => Labels?.[ORIGINAL_IMAGE_LABEL] || ImageID);
  }

  /** Returns an empty object if the image was deleted by force while a container was using it. */
  async inspect(id: string): Promise<ImageDetails> {
    try {
      const image = (await this.#engine.request((docker) =>
        docker.getImage(id).inspect(),
      )) as ImageDetails;
      if (!(await this.#engine.isPodman())) return image;

      // Only Podman's own API has the HEALTHCHECK.
      const { Healthcheck } = await this.#engine.get<NonNullable<ImageDetails['Config']>>(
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

    if (!(await this.#engine.isPodman())) {
      if ((await this.inspect(image)).Id !== undefined) return image;
      // In the containerd store, the digest is the image's id.
      return (await this.inspect(digest)).Id ?? image;
    }

    const filters = JSON.stringify({ digest: [digest] });
    const [found] = await this.#engine.get<ImageDetails[]>(`${LIBPOD}/images/json`, {
      all: true,
      filters,
    });
    return found?.Id ?? image;
  }

  async tag(id: string, repo: string, tag: string): Promise<void> {
    await this.#engine.request((docker) => docker.getImage(id).tag({ repo, tag }));
  }

  /**
   * Removes an image by name or id. The engine deletes the image when its last name is removed,
   * unless a container uses the image. With `force`, only a running container prevents that.
   */
  async remove(name: string, { force = false } = {}): Promise<void> {
    await this.#engine
      .request((docker) => docker.getImage(name).remove({ noprune: true, force }))
      .catch(ignoreStatus(404));
  }
}
