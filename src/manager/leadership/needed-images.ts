import type { ClusterState } from '../../cluster/state/state.js';
import type { StoredRun, WorkflowSpec } from '../../model/model.js';
import { workflowOf } from '../../model/workflow.js';
import {
  normalizeImageName,
  omitDefaultRegistry,
  splitImageName,
} from '../../protocol/image-name.js';
import type { LeadershipHost } from './controllers/controller.js';

const TASKS_PER_SLICE = 2000;
/** The result of a search is used again for this long for each slice that it has filled. */
const REUSE_MS_PER_SLICE = 100;

/** The images of unfinished tasks, of schedules, and of the versions that services keep. */
export class NeededImages {
  readonly #host: Pick<LeadershipHost, 'state' | 'clock'>;
  #names: Promise<ImageNames> | null = null;
  #expiresAt = 0;

  constructor(host: Pick<LeadershipHost, 'state' | 'clock'>) {
    this.#host = host;
  }

  /** PERF: O(unfinished tasks), in slices, and shared by the workers that ask meanwhile. */
  async selectUnneeded(images: readonly string[]): Promise<string[]> {
    if (images.length === 0) return [];
    if (this.#names === null || this.#host.clock.nowMs() >= this.#expiresAt)
      this.#names = this.#search();
    const names = await this.#names;
    names.addDefinitions(this.#host.state);
    return images.filter((image) => !names.has(image));
  }

  async #search(): Promise<ImageNames> {
    const { state, clock } = this.#host;
    this.#expiresAt = Number.POSITIVE_INFINITY;
    const names = new ImageNames();
    let count = 0;
    for (const task of state.tasks.values()) {
      names.add(task.run, workflowOf(task));
      if (++count % TASKS_PER_SLICE === 0) await new Promise<void>((resume) => clock.soon(resume));
    }
    this.#expiresAt = clock.nowMs() + Math.floor(count / TASKS_PER_SLICE) * REUSE_MS_PER_SLICE;
    return names;
  }
}

class ImageNames {
  readonly #exact = new Set<string>();
  /** A name with a parameter stands for all that begin like it. */
  readonly #prefixes = new Set<string>();

  add(run: StoredRun, workflow?: WorkflowSpec): void {
    for (const member of workflow?.template ? [workflow.template] : (workflow?.members ?? []))
      this.add(member.run, member.links?.workflow);
    if (run.type !== 'container') return;
    const parameterAt = run.image.indexOf('$');
    if (parameterAt < 0) this.#exact.add(normalizeImageName(run.image));
    else this.#prefixes.add(omitDefaultRegistry(run.image.slice(0, parameterAt)));
  }

  addDefinitions({ services, schedules }: ClusterState): void {
    for (const { task } of schedules.values()) this.add(task.run, workflowOf(task));
    for (const { versions } of services.byId.values())
      for (const { template, imageDigest } of versions) {
        const { run } = template.task;
        this.add(run);
        if (run.type === 'container' && imageDigest !== null)
          this.add({ ...run, image: `${splitImageName(run.image).repository}@${imageDigest}` });
      }
  }

  has(image: string): boolean {
    const name = normalizeImageName(image);
    if (this.#exact.has(name)) return true;
    for (let length = 0; length <= name.length && this.#prefixes.size > 0; length++)
      if (this.#prefixes.has(name.slice(0, length))) return true;
    return false;
  }
}
