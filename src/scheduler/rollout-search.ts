/*
 * The part of a pass's search for nodes (node-search.ts) that follows the rollouts of workers. The
 * rules are in cluster/queries/services/probation.ts. They may allow only one task at a time, so
 * this class also notes the tasks that are on their way to new workers, and that the state does not
 * show yet.
 */

import { listServiceWorkers } from '../cluster/queries/services/instance-workers.ts';
import {
  findRolloutExclusion,
  findRolloutWorker,
  getRole,
  getTallyKey,
  isPreferredInRollout,
  needsRouting,
} from '../cluster/queries/services/probation.ts';
import { findStandbyVersion } from '../cluster/queries/services/standby-workers.ts';
import type { NodeEntry, Requirements } from '../cluster/state/entries.ts';
import type { Service } from '../model/service.ts';
import { handlerOf } from '../model/task.ts';
import { addTo } from '../model/util/multimap.ts';
import type { WaitingTask } from './in-flight/new-tasks.ts';
import type { IndexedNode } from './nodes/node-group.ts';
import type { NodeQuery } from './nodes/node-index.ts';
import type { PassContext } from './pass-context.ts';

export class RolloutSearch {
  readonly #context: PassContext;
  /** The workers of all services that are on probation, or may have a worker on standby. */
  readonly #workers: NodeEntry[] = [];
  /** For each handler, the services in which an unproven worker or a worker on standby has it. */
  readonly #services = new Map<string, Set<Service>>();
  /** The tallies of the tasks that this pass or a batch in flight gives to new workers. */
  readonly #planned = new Set<string>();

  constructor(context: PassContext) {
    this.#context = context;
    const { state, inFlight } = context;
    const { onProbation, returningWorkers } = state.services;

    for (const service of new Set([...onProbation.values(), ...returningWorkers.values()])) {
      const standbyVersion = findStandbyVersion(state, service.id);
      for (const { node, instance } of listServiceWorkers(state, service.id)) {
        this.#workers.push(node);
        const { version } = instance;
        if (getRole(service, version) === 'old' && version !== standbyVersion) continue;
        for (const name of node.capabilities?.handlers ?? []) addTo(this.#services, name, service);
      }
    }
    for (const { task, node } of inFlight.listAssigned()) this.onPlaced(task, node);
  }

  /** PERF: once a handler has passed, its new tasks are placed as if there were no rollout. */
  concerns(task: WaitingTask): boolean {
    const { returningWorkers } = this.#context.state.services;
    for (const service of this.#services.get(nameOf(task)) ?? []) {
      if (returningWorkers.has(service.id) || needsRouting(service, task)) return true;
    }
    return false;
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
    const worker = findRolloutWorker(this.#context.state, task, node);
    if (worker?.role === 'new') this.#planned.add(tallyOf(task));
  }
}

const nameOf = ({ run }: Requirements): string => handlerOf(run) ?? '';

const tallyOf = (task: WaitingTask): string => `${getTallyKey(task).isWoken} ${nameOf(task)}`;
