import type { QueryOf } from '../../protocol/http.ts';
import type {
  Manifest,
  ServiceDefinition,
  ServiceEndpoint,
  ServiceSummary,
  ServiceView,
} from '../../protocol/schemas/services.ts';
import { randomString } from '../../shared/random.ts';
import { type Caller, checkFinite } from '../caller.ts';
import { checkOptions } from '../check-options.ts';
import type { WithRun } from '../handler-types.ts';
import type { List } from '../list.ts';
import { type ExecOptions, type ExecResult, runCommand } from '../services/exec.ts';
import { type RolloutOptions, waitForRollout } from '../services/rollout.ts';
import { expandDefinition } from '../short-forms.ts';

/**
 * `client.services`: programs and containers that are kept running.
 * @beta This is a preview, which is less proven than the rest of Quorate.
 */
export class ServicesApi {
  readonly #caller: Caller;

  constructor(caller: Caller) {
    this.#caller = caller;
  }

  /**
   * Like `client.apply`, but for a single service, which the call returns. Needs the role execute,
   * and throws the same errors as `apply`. It cannot change a service that belongs to an
   * application, or a service with a volume that was stored by `apply`.
   */
  async upsert(id: string, definition: WithRun<ServiceDefinition>): Promise<ServiceView> {
    await this.#caller.request('apply', {
      query: { source: 'services.upsert' },
      body: checkFinite(expandDefinition<Manifest>({ services: { [id]: definition } })),
    });
    return this.get(id);
  }

  /** All services, sorted by id. */
  list(): List<ServiceSummary> {
    return this.#caller.list('listServices', {}, (page) => page.services);
  }

  /** A service with its instances. Throws QuorateError serviceNotFound. */
  get(id: string, query: QueryOf<'getService'> = {}): Promise<ServiceView> {
    return this.#caller.request('getService', { params: { id }, query });
  }

  /**
   * The host and the named ports of each healthy instance.
   *
   * @throws QuorateError serviceNotFound.
   */
  listEndpoints(id: string): List<ServiceEndpoint> {
    return this.#caller.list('listEndpoints', { params: { id } }, (page) => page.endpoints);
  }

  /**
   * Sets the number of replicas, without waiting for them. Needs the role execute.
   *
   * @throws QuorateError serviceNotFound; serviceConflict for a global service.
   */
  scale(id: string, replicas: number): Promise<ServiceView> {
    return this.#caller.request('scaleService', { params: { id }, body: { replicas } });
  }

  /**
   * Begins to replace all instances by a rollout of the same definition. With `migrate`, the
   * service's `beforeRollout` runs again first, for example after you have restored its database.
   * Needs the role execute.
   *
   * @throws QuorateError serviceNotFound, serviceConflict.
   */
  async restart(id: string, options: { readonly migrate?: boolean } = {}): Promise<ServiceView> {
    checkOptions('services.restart', options, { migrate: 'boolean' });
    const requestId = randomString(this.#caller.context.random, 16);
    // The id keeps a retried request from starting a second rollout.
    const body = { requestId, ...(options.migrate && { migrate: true }) };
    return this.#caller.request('restartService', { params: { id }, body });
  }

  /**
   * Begins to roll out the earlier version `to`. The default is the most recent version that has
   * served, other than the current version and those that were superseded during their rollout.
   * Needs the role execute.
   * @throws QuorateError serviceNotFound; serviceConflict if there is no such version;
   * permissionDenied if the token was not granted the host of its route.
   */
  async rollback(
    id: string,
    options: { readonly to?: number | undefined } = {},
  ): Promise<ServiceView> {
    checkOptions('services.rollback', options, { to: true });
    const requestId = randomString(this.#caller.context.random, 16);
    const body = { requestId, ...(options.to !== undefined && { version: options.to }) };
    return this.#caller.request('rollbackService', { params: { id }, body });
  }

  /**
   * Begins to stop the service's instances. The service is deleted when they have ended. Needs the
   * role execute.
   *
   * @throws QuorateError serviceNotFound.
   */
  delete(id: string): Promise<void> {
    return this.#caller.remove('removeService', id, 'serviceNotFound');
  }

  /**
   * Runs a command in an instance, and resolves when the command has exited, whatever its exit
   * code. The command runs at most once. Needs every right that applying the service needs, and a
   * worker with `allowServiceExec`.
   * @throws QuorateError serviceNotFound, execNotAllowed or execUnavailable if nothing has run;
   * execInterrupted if a part may have run; the error of a stream; the signal's reason.
   */
  exec(id: string, command: readonly string[], options: ExecOptions = {}): Promise<ExecResult> {
    return runCommand(this.#caller, id, command, options);
  }

  /**
   * Resolves when the service has exactly the desired number of instances, and all of them are
   * healthy and run the same version. Old instances that are `draining` may still be running.
   * @throws RolloutError rolloutFailed, rolloutIncomplete; the signal's reason.
   */
  waitFor(id: string, options: RolloutOptions = {}): Promise<ServiceView> {
    return waitForRollout(() => this.get(id), this.#caller.context.clock, { ...options });
  }
}
