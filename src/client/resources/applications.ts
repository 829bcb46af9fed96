import { QuorateError } from '../../protocol/errors.ts';
import type { DeploymentView } from '../../protocol/schemas/deployments.ts';
import { randomString } from '../../shared/random.ts';
import type { Caller } from '../caller.ts';
import { checkOptions } from '../check-options.ts';
import { createList, type List } from '../list.ts';
import { type DeploymentOptions, waitForDeployment } from '../services/deployment.ts';

/**
 * An application, with the ids of what it owns and the caller can see.
 * @beta This is a preview, which is less proven than the rest of Quorate.
 */
export interface ApplicationView {
  /** The `name` in its file. */
  readonly name: string;
  /** Its services, including those that are being removed. */
  readonly services: string[];
  /** Its schedules. */
  readonly schedules: string[];
  /** Its volumes, which stay when it is removed. */
  readonly volumes: string[];
}

/** The options of `client.apply` (docs/guides/services.md#applications). */
export interface ApplyOptions {
  /** Only returns what would change. */
  readonly dryRun?: boolean | undefined;
  /**
   * Removes the services and schedules that are no longer in the application's manifest. Volumes
   * are never removed.
   * @beta This is a preview, which is less proven than the rest of Quorate.
   */
  readonly prune?: boolean | undefined;
  /**
   * What to do if something with the same name already exists and belongs to no application. With
   * true, the application takes it over. With false, the application creates its own beside it. By
   * default, the manifest is refused.
   * @beta This is a preview, which is less proven than the rest of Quorate.
   */
  readonly adopt?: boolean | undefined;
  /**
   * Allows changing a service that has a volume, even if the service was applied from another
   * manifest without a name.
   * @beta This is a preview, which is less proven than the rest of Quorate.
   */
  readonly replace?: boolean | undefined;
  /**
   * Identifies this manifest among the manifests without a name, so that it can change its own
   * services with volumes without `replace`. `quorate apply` passes the path of the file.
   * @beta This is a preview, which is less proven than the rest of Quorate.
   */
  readonly source?: string | undefined;
}

/**
 * `client.applications`: what `client.apply` has created from manifests with a name.
 * @beta This is a preview, which is less proven than the rest of Quorate.
 */
export class ApplicationsApi {
  readonly #caller: Caller;

  constructor(caller: Caller) {
    this.#caller = caller;
  }

  /**
   * Lists all applications, sorted by name. A removed application is still listed for as long as it
   * has a volume.
   */
  list(): List<ApplicationView> {
    return createList(
      () => this.#read(),
      (all) => all,
    );
  }

  /** One application. Throws QuorateError applicationNotFound. */
  async get(name: string): Promise<ApplicationView> {
    const found = (await this.list()).find((application) => application.name === name);
    if (found !== undefined) return found;
    const detail = `there is no application ${name}: quorate applications lists them`;
    throw new QuorateError('applicationNotFound', detail);
  }

  /**
   * The application's last 20 deployments, newest first.
   * @throws QuorateError applicationNotFound.
   */
  listDeployments(name: string): List<DeploymentView> {
    return this.#caller.list(
      'listDeployments',
      { params: { id: name } },
      (page) => page.deployments,
    );
  }

  /**
   * Begins to return the services and schedules to the previous successful deployment, or to the
   * deployment with the number `to`. No migration runs, and a database whose code has changed is
   * left alone. Returns the new deployment that does this, for `waitFor`. Needs the role execute.
   * @throws QuorateError applicationNotFound; deploymentConflict if there is nothing to return to;
   * secretUnset if an old definition uses a deleted secret; permissionDenied, upgradeUnfinished.
   */
  async rollback(
    name: string,
    options: { readonly to?: number | undefined } = {},
  ): Promise<DeploymentView> {
    checkOptions('applications.rollback', options, { to: true });
    // The id keeps a retried request from going back a second time.
    const requestId = randomString(this.#caller.context.random, 16);
    const body = { requestId, ...(options.to !== undefined && { to: options.to }) };
    return this.#caller.request('rollbackApplication', { params: { id: name }, body });
  }

  /**
   * Resolves when a deployment has succeeded. If the deployment fails, this rejects once the
   * services have gone back. The wait continues through a failover.
   * @throws DeploymentError rolloutFailed, rolloutIncomplete; QuorateError applicationNotFound,
   * deploymentNotFound; the signal's reason.
   */
  async waitFor(name: string, options: DeploymentOptions = {}): Promise<DeploymentView> {
    checkOptions('applications.waitFor', options, {
      deployment: true,
      timeout: true,
      signal: true,
      onProgress: true,
    });
    const read = (number: number | undefined) => this.#getDeployment(name, number);
    return waitForDeployment(read, this.#caller.context.clock, options);
  }

  async #getDeployment(name: string, wanted: number | undefined): Promise<DeploymentView> {
    const all = await this.listDeployments(name);
    const found = wanted === undefined ? all[0] : all.find(({ number }) => number === wanted);
    if (found !== undefined) return found;

    const subject = wanted === undefined ? 'deployment' : `deployment ${wanted}`;
    const detail = `the history of application ${name} has no ${subject}: wait for its services instead`;
    throw new QuorateError('deploymentNotFound', detail);
  }

  /**
   * Removes the application's schedules, and begins to remove its services. The application's
   * volumes and secrets are kept. Needs the same rights as applying the application's manifest.
   * @throws QuorateError applicationNotFound, permissionDenied.
   */
  async delete(name: string): Promise<void> {
    // This throws if there is no such application.
    await this.get(name);
    // Applying an empty manifest with `prune` removes what the application has declared.
    await this.#caller.request('apply', { query: { prune: 'true' }, body: { name } });
  }

  /**
   * Builds the applications from their parts. The cluster keeps no list of applications,
   * but each service, schedule and volume names the application to which it belongs.
   */
  async *#read(): AsyncIterable<ApplicationView[]> {
    const caller = this.#caller;
    const parts = {
      services: caller.list('listServices', {}, (page) => page.services),
      schedules: caller.list('listSchedules', {}, (page) => page.schedules),
      volumes: caller.list('listVolumes', {}, (page) => page.volumes),
    };

    const byName = new Map<string, ApplicationView>();
    for (const kind of ['services', 'schedules', 'volumes'] as const) {
      for await (const part of parts[kind]) {
        const { application: name } = part;
        if (!name) continue;
        const view = byName.get(name) ?? { name, services: [], schedules: [], volumes: [] };
        view[kind].push('id' in part ? part.id : part.name);
        byName.set(name, view);
      }
    }

    yield [...byName.values()].sort((a, b) => (a.name < b.name ? -1 : 1));
  }
}
