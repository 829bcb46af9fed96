/**
 * Within the file of the application `shop`, the name `db` normally stands for the qualified id
 * `shop.db`. But if the application has adopted an existing service `db`, that service keeps its
 * id.
 */

import { getVolumeOwners } from '../../cluster/queries/deployments/applications.ts';
import { listVolumeUsers } from '../../cluster/queries/volumes.ts';
import type { ClusterState } from '../../cluster/state/state.ts';
import { canSee, EVERYTHING, inScope, type Scope } from '../../model/access/scope.ts';
import { type OwnedKind, qualify } from '../../model/application.ts';
import { scheduleId } from '../../model/ids.ts';
import { fieldError } from '../../protocol/errors.ts';
import type { ScheduleBody } from '../../protocol/schemas/schedules.ts';
import type { ServiceDefinition } from '../../protocol/schemas/services.ts';

const MAX_ID_CHARS = { service: 96, schedule: 96, volume: 63 };
const NO_OWNER = '';

/**
 * What happens if a name in the file matches something that belongs to no application, such as an
 * existing volume `data`:
 * - adopt: the application takes that volume over.
 * - ignore: the application gets a new volume.
 * - conflict: the name resolves to the existing volume, and the file is then refused.
 */
type UnownedPolicy = 'adopt' | 'ignore' | 'conflict';

function toUnownedPolicy(adopt: boolean | undefined): UnownedPolicy {
  if (adopt === undefined) return 'conflict';
  return adopt ? 'adopt' : 'ignore';
}

/**
 * The id of the service that an application calls `name`, whether it exists or not. A name with a
 * dot is already an id.
 */
export const findServiceId = (
  { services }: ClusterState,
  application: string | undefined,
  name: string,
): string =>
  name.includes('.') || services.byId.get(name)?.application === application
    ? name
    : qualify(application, name);

/** Turns the names in a file into ids. `apply` decides later whether the file may use those ids. */
export class FileNames {
  /** Empty for a file without a name, whose names are its ids. */
  readonly application: string;
  /** What the application may take over, such as `volume data`. */
  readonly adopts = new Set<string>();
  readonly #state: ClusterState;
  readonly #scope: Scope;
  readonly #onUnowned: UnownedPolicy;
  readonly #volumeOwners: ReadonlyMap<string, string>;

  constructor(state: ClusterState, application: string, scope: Scope, adopt: boolean | undefined) {
    this.application = application;
    this.#state = state;
    this.#scope = scope;
    this.#onUnowned = toUnownedPolicy(adopt);
    this.#volumeOwners = getVolumeOwners(state);
  }

  /**
   * The id of something that the file defines or mounts. If the application may take that item
   * over, this also records the item in `adopts`.
   */
  toId(kind: OwnedKind, name: string): string {
    const { application } = this;
    if (application === '') return name;

    const qualified = qualify(application, name);
    const own = [qualified, name].find((id) => this.#findOwner(kind, id) === application);
    if (own !== undefined) return own;

    const usesUnowned = this.#onUnowned !== 'ignore' && this.#findOwner(kind, name) === NO_OWNER;
    const id = usesUnowned ? name : qualified;
    if (id.length > MAX_ID_CHARS[kind])
      throw fieldError([], `${kind} ${id} has over ${MAX_ID_CHARS[kind]} characters: shorten it`);

    const isQualifiedVolume = kind === 'volume' && id === qualified;
    if (this.#onUnowned === 'adopt' || (isQualifiedVolume && this.#isPrepared(id)))
      this.adopts.add(`${kind} ${id}`);
    return id;
  }

  withVolumeIds<Task extends Pick<ServiceDefinition, 'volumes'>>(task: Task): Task {
    const volumes = task.volumes?.map((use) => ({ ...use, name: this.toId('volume', use.name) }));
    return volumes ? { ...task, volumes } : task;
  }

  toScheduleBody(name: string, schedule: Omit<ScheduleBody, 'id'>): ScheduleBody {
    const { task, workflow } = schedule;
    const tasks = workflow?.tasks.map((member) => this.withVolumeIds(member)) ?? [];
    return {
      ...schedule,
      id: this.toId('schedule', name),
      ...(task && { task: this.withVolumeIds(task) }),
      ...(workflow && { workflow: { ...workflow, tasks } }),
    };
  }

  /** Whether a user has created this volume to choose its node, and nothing uses it. */
  #isPrepared(id: string): boolean {
    const isPinned = this.#state.volumes.byName.get(id)?.isPinned === true;
    return isPinned && listVolumeUsers(this.#state, id, EVERYTHING).length === 0;
  }

  /**
   * Returns the application that owns the service, schedule or volume, or NO_OWNER. The result is
   * undefined if the item does not exist or is hidden from the caller.
   */
  #findOwner(kind: OwnedKind, id: string): string | undefined {
    const { services, schedules } = this.#state;
    // An item that the application has adopted is found even if it is hidden from the caller.
    // Otherwise the item would be created a second time.
    const reveal = (owner: string | undefined, isVisible: boolean) =>
      isVisible || owner === this.application ? owner : undefined;

    if (kind === 'volume') return reveal(this.#volumeOwners.get(id), inScope(this.#scope, id));
    if (kind === 'schedule') {
      const task = schedules.get(scheduleId(id))?.task;
      return task && reveal(task.options.application, canSee(this.#scope, task));
    }

    const service = services.byId.get(id);
    if (service === undefined) return undefined;
    const isVisible = !service.isRemoving && inScope(this.#scope, service.queue);
    return reveal(service.application ?? NO_OWNER, isVisible);
  }
}
