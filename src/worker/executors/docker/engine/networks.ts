/* The calls that list, create and remove networks. */
import { text } from 'node:stream/consumers';
import type { NetworkDetails } from '../api-types.ts';
import { type EngineConnection, LIBPOD, openStream } from './connection.ts';
import { ignoreStatus } from './errors.ts';

export class NetworkCalls {
  readonly #engine: EngineConnection;

  constructor(engine: EngineConnection) {
    this.#engine = engine;
  }

  list(label: string): Promise<NetworkDetails[]> {
    return this.#engine.request((docker, abortSignal) =>
      docker.listNetworks({ filters: { label: [label] }, abortSignal }),
    );
  }

  /** Takes a name, an id or the beginning of an id. Returns null if there is no such network. */
  inspect(name: string): Promise<NetworkDetails | null> {
    return this.#engine
      .request((docker) => docker.getNetwork(name).inspect())
      .catch(ignoreStatus(404));
  }

  async create(options: { Name: string; [field: string]: unknown }): Promise<void> {
    await this.#engine.request((docker, abortSignal) =>
      docker.createNetwork({ ...options, abortSignal }),
    );
  }

  /** Creates a network through Podman's own API. `network` must be in the format of that API. */
  async createOnPodman(network: object): Promise<void> {
    await this.#engine.request(async (docker) =>
      text(await openStream(docker, 'POST', `${LIBPOD}/networks/create`, network)),
    );
  }

  /**
   * Removes a network, unless it is gone or in use. The engines use different statuses for that.
   */
  async remove(id: string): Promise<void> {
    await this.#engine
      .request((docker) => docker.getNetwork(id).remove())
      .catch(ignoreStatus(403, 404, 409, 500));
  }
}
