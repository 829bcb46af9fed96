/*
 * The part of a pass's search for nodes (node-search.ts) that follows the rollouts of workers. The
 * rules are in cluster/queries/probation.ts. They may allow only one task at a time, so this class
 * also notes the tasks that are on their way to new workers, and that the state does not show yet.
 */

import { listServiceWorkers } from '../cluster/queries/instance-workers.js';
import {
  findRolloutExclusion,
  getRole,
  getTallyKey,
  isPreferredInRollout,
  needsRouting,
} from '../cluster/queries/probation.js';
import { findStandbyVersion } from '../cluster/queries/standby-workers.js';
import type { NodeEntry, Requirements } from '../cluster/state/entries.js';
import { handlerOf } from '../model/model.js';
import { addTo } from '../model/multimap.js';
import type { Service } from '../model/service.js';
import type { WaitingTask } from './in-flight/new-tasks.js';
import type { IndexedNode } from './nodes/node-group.js';
import type { NodeQuery } from './nodes/node-index.js';
import type { PassContext } from './pass-context.js';

export class RolloutSearch {
  readonly #context: PassContext;
  /** The workers of all services on probation. */
  readonly #workers: NodeEntry[] = [];
  readonly #newWorkers = new Set<NodeEntry>();
  /** The services whose unproven workers have each handler. */
  readonly #services = new Map<string, Set<Service>>();
  /** The tallies of the tasks that this pass or a batch in flight gives to new workers. */
  readonly #planned = new Set<string>();
  /** The handlers of the workers on standby. */
  readonly #standbyHandlers = new Set<string>();

  constructor(context: PassContext) {
    this.#context = context;
    const { state, inFlight } = context;
    for (const service of state.services.onProbation.values()) {
      for (const { node, instance } of listServiceWorkers(state, service.id)) {
        const role = getRole(service, instance.version);
        this.#workers.push(node);
        if (role === 'old') continue;

        if (role === 'new') this.#newWorkers.add(node);
        for (const name of node.capabilities?.handlers ?? []) addTo(this.#services, name, service);
      }
    }
    for (const { task, node } of inFlight.listAssigned()) this.onPlaced(task, node);

    for (const id of state.services.returningWorkers.keys()) {
      const standbyVersion = findStandbyVersion(state, id);
      for (const { node, instance } of listServiceWorkers(state, id)) {
        if (instance.version !== standbyVersion) continue;
        for (const name of node.capabilities?.handlers ?? []) this.#standbyHandlers.add(name);
      }
    }
  }

  /** PERF: once a handler has passed, its ordinary tasks are placed as if there were no rollout. */
  concerns(task: WaitingTask): boolean {
    for (const service of this.#services.get(nameOf(task)) ?? []) {
      if (needsRouting(service, task)) return true;
    }
    return this.#standbyHandlers.has(nameOf(task));
  }

  /** `usuallyPrefers` is false for a node that is failing, or on which the task has failed. */
  findPreferred(
    task: WaitingTask,
    query: NodeQuery,
    usuallyPrefers: (node: NodeEntry) => boolean,
  ): IndexedNode | null {
    if (!this.concerns(task)) return null;

    const { state, nodes } = this.#context;
    const hasPlannedStart = this.#planned.has(tallyOf(task));
    const preferred = new Set(
      this.#workers.filter((node) => isPreferredInRollout(state, task, node, hasPlannedStart)),
    );
    if (preferred.size === 0) return null;

    // The breaker may choose among the workers of a version, but not between the versions. It spares
    // the new workers, so after an outage it would leave the old version no task to prove itself with.
    const isOpen = (node: NodeEntry): boolean =>
      preferred.has(node) && (query.accepts?.(node) ?? true);
    const isGood = (node: NodeEntry): boolean => preferred.has(node) && usuallyPrefers(node);
    return (
      nodes.findBest({ ...query, accepts: isGood }) ?? nodes.findBest({ ...query, accepts: isOpen })
    );
  }

  /** Also records when the scheduler must look at the task again. */
  excludes(task: WaitingTask, node: NodeEntry): boolean {
    const context = this.#context;
    const hasPlannedStart = this.#planned.has(tallyOf(task));
    const exclusion = findRolloutExclusion(context.state, task, node, hasPlannedStart);
    if (exclusion?.until !== undefined)
      context.exclusionEndsAt = Math.min(context.exclusionEndsAt, exclusion.until);
    return exclusion !== null;
  }

  onPlaced(task: WaitingTask, node: NodeEntry): void {
    if (this.#newWorkers.has(node)) this.#planned.add(tallyOf(task));
  }
}

const nameOf = ({ run }: Requirements): string => handlerOf(run) ?? '';

const tallyOf = (task: WaitingTask): string => `${getTallyKey(task).isWoken} ${nameOf(task)}`;
