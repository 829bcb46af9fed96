/** Workers ask the leader which of their container images they may delete to free disk space. */
import { findRollbackTarget } from '../../../cluster/queries/services/services.ts';
import type { ClusterState } from '../../../cluster/state/state.ts';
import type { Service, ServiceVersion } from '../../../model/service.ts';
import type { StoredRun, WorkflowSpec } from '../../../model/task.ts';
import type { ClusterTime } from '../../../model/time.ts';
import { workflowOf } from '../../../model/workflow.ts';
import {
  normalizeImageName,
  omitDefaultRegistry,
  splitImageName,
} from '../../../protocol/image-name.ts';
import type { LeadershipHost } from '../controllers/controller.ts';

const TASKS_PER_SLICE = 2000;
/** A search's result is cached for this long per full slice, so a costly search runs less often. */
const REUSE_MS_PER_SLICE = 100;

/** The images of unfinished tasks, of schedules, and of the versions that services keep. */
export class NeededImages {
  readonly #host: Pick<LeadershipHost, 'state' | 'clock'>;
  /** The latest search through the tasks, which may still be running. Null before the first. */
  #names: Promise<ImageNames> | null = null;
  /** When that search must be repeated. Infinite while it runs, so that callers share it. */
  #expiresAt = 0;

  constructor(host: Pick<LeadershipHost, 'state' | 'clock'>) {
    this.#host = host;
  }

  /**
   * Says which of a worker's images nothing needs, and which only older versions of services need,
   * oldest first. PERF: O(unfinished tasks), in slices, and shared by the workers that ask
   * meanwhile.
   */
  async judge(
    images: readonly string[],
  ): Promise<{ unneededImages: string[]; olderImages: string[] }> {
    if (images.length === 0) return { unneededImages: [], olderImages: [] };

    if (this.#names === null || this.#host.clock.nowMs() >= this.#expiresAt)
      this.#names = this.#search();
    const names = await this.#names;
    const { state } = this.#host;
    const { needed, older } = classifyServiceImages(state);
    for (const { task } of state.schedules.values()) names.add(task.run, workflowOf(task));
    for (const run of needed) names.add(run);

    const isOfOlderVersion = (image: string) => older.has(normalizeImageName(image));
    const getCreatedAt = (image: string) => older.get(normalizeImageName(image)) as ClusterTime;
    const spare = images.filter((image) => !names.has(image));
    return {
      unneededImages: spare.filter((image) => !isOfOlderVersion(image)),
      olderImages: spare.filter(isOfOlderVersion).sort((a, b) => getCreatedAt(a) - getCreatedAt(b)),
    };
  }

  async #search(): Promise<ImageNames> {
    const { state, clock } = this.#host;
    this.#expiresAt = Number.POSITIVE_INFINITY;

    const names = new ImageNames();
    let count = 0;
    for (const task of state.tasks.values()) {
      names.add(task.run, workflowOf(task));
      count += 1;
      if (count % TASKS_PER_SLICE === 0) await new Promise<void>((resume) => clock.soon(resume));
    }

    this.#expiresAt = clock.nowMs() + Math.floor(count / TASKS_PER_SLICE) * REUSE_MS_PER_SLICE;
    return names;
  }
}

/**
 * `needed` has the containers of the versions that must be able to start without a registry.
 * `older` has the images of the other versions, each with the time of its latest version.
 */
function classifyServiceImages(state: ClusterState) {
  const needed: StoredRun[] = [];
  const older = new Map<string, ClusterTime>();
  for (const service of state.services.byId.values()) {
    const inUse = listVersionsInUse(state, service);
    for (const version of service.versions) {
      for (const run of listImageRuns(version)) {
        const name = normalizeImageName(run.image);
        // A version that may not pull could never get its image back.
        if (inUse.has(version.number) || run.pull === 'never') needed.push(run);
        else older.set(name, Math.max(older.get(name) ?? 0, version.createdAt));
      }
    }
  }
  return { needed, older };
}

/** The versions that run or are about to run, and those to which the next rollback would return. */
function listVersionsInUse(state: ClusterState, service: Service) {
  const instances = [...state.services.instancesOf(service.id).values()];
  return new Set([
    service.version,
    service.stableVersion,
    findRollbackTarget(service)?.number,
    // `failedAt` is 0 unless the instance has failed.
    ...instances.filter(({ failedAt }) => failedAt === 0).map(({ version }) => version),
  ]);
}

/** A version's container under the name that its author wrote, and under its digest. */
function listImageRuns({ template, imageDigest }: ServiceVersion) {
  const { run } = template.task;
  if (run.type !== 'container') return [];
  if (imageDigest === null) return [run];
  return [run, { ...run, image: `${splitImageName(run.image).repository}@${imageDigest}` }];
}

class ImageNames {
  readonly #exact = new Set<string>();
  /** An image name with a parameter, such as `app:${tag}`, matches every name with that prefix. */
  readonly #prefixes = new Set<string>();

  add(run: StoredRun, workflow?: WorkflowSpec): void {
    // An array has one template for all its elements, and a workflow has a list of members.
    const members = workflow?.template ? [workflow.template] : workflow?.members;
    for (const member of members ?? []) this.add(member.run, member.links?.workflow);

    if (run.type !== 'container') return;
    const parameterAt = run.image.indexOf('$');
    if (parameterAt < 0) this.#exact.add(normalizeImageName(run.image));
    else this.#prefixes.add(omitDefaultRegistry(run.image.slice(0, parameterAt)));
  }

  has(image: string): boolean {
    const name = normalizeImageName(image);
    if (this.#exact.has(name)) return true;
    if (this.#prefixes.size === 0) return false;

    for (let length = 0; length <= name.length; length++) {
      if (this.#prefixes.has(name.slice(0, length))) return true;
    }
    return false;
  }
}
