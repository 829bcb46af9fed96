import type { QueryOf } from '../../protocol/http.js';
import type {
  ApplyResult,
  Manifest,
  ServiceDefinition,
  ServiceEndpoint,
  ServiceSummary,
  ServiceView,
} from '../../protocol/schemas/services.js';
import { randomString } from '../../shared/random.js';
import { type RolloutOptions, waitForRollout } from '../services.js';
import { VolumeClient } from './volumes.js';
import { checkFinite } from './base.js';

/** The methods of `Client` for services. */
export abstract class ServiceClient extends VolumeClient {
  /**
   * Creates or changes services, queues and schedules, and returns what differed. Nothing is applied
   * if any part is invalid. It does not wait for rollouts: see `waitForService`.
   *
   * @throws QuorateError invalidRequest (with the path of the field), permissionDenied,
   * serviceConflict, upgradeUnfinished, stateFull.
   */
  async apply(
    manifest: Manifest,
    options: { readonly dryRun?: boolean | undefined } = {},
  ): Promise<ApplyResult> {
    const query = options.dryRun ? ({ dryRun: 'true' } as const) : {};
    return this.request('apply', { query, body: checkFinite(manifest) });
  }

  /**
   * Like `apply`, for one service, which it returns. Needs the role execute, and throws as `apply`
   * does.
   */
  async upsertService(id: string, definition: ServiceDefinition): Promise<ServiceView> {
    await this.apply({ services: { [id]: definition } });
    return this.getService(id);
  }

  /** All services, sorted by id. */
  async listServices(): Promise<ServiceSummary[]> {
    return (await this.request('listServices', {})).services;
  }

  /** A service with its instances. Throws QuorateError serviceNotFound. */
  getService(id: string, query: QueryOf<'getService'> = {}): Promise<ServiceView> {
    return this.request('getService', { params: { id }, query });
  }

  /**
   * The host and the named ports of each healthy instance.
   *
   * @throws QuorateError serviceNotFound.
   */
  async listEndpoints(id: string): Promise<ServiceEndpoint[]> {
    return (await this.request('listEndpoints', { params: { id } })).endpoints;
  }

  /**
   * Sets the number of replicas, without waiting for them. Needs the role execute.
   *
   * @throws QuorateError serviceNotFound; serviceConflict for a global service.
   */
  scaleService(id: string, replicas: number): Promise<ServiceView> {
    return this.request('scaleService', { params: { id }, body: { replicas } });
  }

  /**
   * Begins to replace all instances by a rollout of the same definition. Needs the role execute.
   *
   * @throws QuorateError serviceNotFound, serviceConflict.
   */
  restartService(id: string): Promise<ServiceView> {
    const body = { requestId: randomString(this.context.random, 16) };
    return this.request('restartService', { params: { id }, body });
  }

  /**
   * Begins to roll out an earlier version, by default the last other one that has served. Needs
   * the role execute.
   *
   * @throws QuorateError serviceNotFound; serviceConflict if there is no such version;
   * permissionDenied if the token was not granted the host of its route.
   */
  rollbackService(id: string, version?: number): Promise<ServiceView> {
    const requestId = randomString(this.context.random, 16);
    const body = version === undefined ? { requestId } : { version, requestId };
    return this.request('rollbackService', { params: { id }, body });
  }

  /**
   * Begins to stop its instances. The service is deleted when they have ended. Needs the role
   * execute.
   *
   * @throws QuorateError serviceNotFound.
   */
  removeService(id: string): Promise<void> {
    return this.remove('removeService', id, 'serviceNotFound');
  }

  /**
   * Resolves when the service has exactly its desired instances, healthy and of one version.
   *
   * @throws RolloutError rolloutFailed, rolloutIncomplete; the signal's reason.
   */
  waitForService(id: string, options: RolloutOptions = {}): Promise<ServiceView> {
    return waitForRollout(() => this.getService(id), this.context.clock, options);
  }
}
