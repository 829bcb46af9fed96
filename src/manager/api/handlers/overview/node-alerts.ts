import { type Alert, createAlert } from '../../../../model/alert.js';
import { MEMORY_LIMIT_ADVICE } from '../../../../model/node-usage.js';
import { isWithin, type Scope } from '../../../../model/scope.js';
import type { Replica } from '../../../replica/replica.js';

const MAX_NAMED_NODES = 5;

/** The problems that workers have declared to the leader. */
export function computeNodeProblemAlerts({ state, leadership }: Replica, scope: Scope): Alert[] {
  const leftovers: Alert[] = [];
  const unlimited: Alert[] = [];
  for (const [id, { volumeLeftovers = [], limitsContainerMemory }] of leadership?.nodeProblems ??
    []) {
    const node = state.nodes.get(id);
    if (node === undefined || !isWithin(node.queues, scope)) continue;
    const about = `nodes/${encodeURIComponent(id)}`;
    const [first, ...others] = volumeLeftovers.filter(({ error }) => error !== null);
    if (first !== undefined) {
      const more =
        others.length > 0
          ? ` The files of other deleted volumes (${others.length} more) also remain on that node.`
          : '';
      const text = `The files of a deleted volume remain in ${first.path} on node ${id} (${first.error}): remove that directory as root.${more}`;
      leftovers.push(createAlert('volumeDataLeft', id, text, about));
    }
    if (limitsContainerMemory !== false) continue;
    const tasks = [...node.assigned.values()];
    if (
      tasks.some(({ run, options }) => run.type === 'container' && options.resources.memoryMiB > 0)
    ) {
      const text = `The container engine of node ${id} cannot enforce memory limits, so the containers there can use more memory than they have asked for: ${MEMORY_LIMIT_ADVICE}.`;
      unlimited.push(createAlert('memoryLimitUnenforced', id, text, about));
    }
  }
  return [...leftovers.slice(0, MAX_NAMED_NODES), ...unlimited.slice(0, MAX_NAMED_NODES)];
}
