import { getApplication } from '../../../cluster/queries/deployments/applications.ts';
import { listHosts } from '../../../cluster/queries/services/addresses.ts';
import { isSame } from '../../../cluster/queries/services/services.ts';
import type { ClusterState } from '../../../cluster/state/state.ts';
import {
  type ApplicationHosts,
  type HostEntry,
  joinsNetwork,
} from '../../../model/services/addresses.ts';
import type { Task } from '../../../model/task.ts';

/** The host names that one worker was sent, for the applications whose containers it was given. */
export class SentHosts {
  /** null if the names of that application must be sent again. */
  readonly #sent = new Map<string, readonly HostEntry[] | null>();
  #isDue = false;

  get isDue(): boolean {
    return this.#isDue;
  }

  clear(): void {
    this.#sent.clear();
    this.#isDue = false;
  }

  /** Makes the next update carry the names that this task needs. */
  require(state: ClusterState, task: Task): void {
    if (!joinsNetwork(task.run)) return;
    const application = getApplication(state, task);
    if (!application) return;
    this.#sent.set(application, null);
    this.#isDue = true;
  }

  /** Looks for changed names. `cache` lets all watches share the lists of one revision. */
  compare(state: ClusterState, cache: Map<string, readonly HostEntry[]>): void {
    for (const [application, sent] of this.#sent) {
      const entries = cache.get(application) ?? listHosts(state, application);
      cache.set(application, entries);
      if (isSame(sent, entries)) continue;
      this.#sent.set(application, null);
      this.#isDue = true;
    }
  }

  /** Returns the field for the next update, or null if the worker has all names. */
  take(state: ClusterState): { hosts: ApplicationHosts } | null {
    if (!this.#isDue) return null;
    this.#isDue = false;

    const hosts: Record<string, readonly HostEntry[]> = {};
    for (const [application, sent] of this.#sent) {
      if (sent !== null) continue;
      hosts[application] = listHosts(state, application);
      this.#sent.set(application, hosts[application]);
    }
    return { hosts };
  }
}
