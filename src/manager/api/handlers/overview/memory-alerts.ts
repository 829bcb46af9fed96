import { type Alert, createAlert } from '../../../../model/alert.js';
import { taskId } from '../../../../model/ids.js';
import { queueOf } from '../../../../model/queue.js';
import { inScope, type Scope } from '../../../../model/scope.js';
import type { Replica } from '../../../replica/replica.js';

const MAX_NAMED_SERVICES = 5;

/** Warns of services with an instance that the kernel may soon kill for its memory. */
export function computeMemoryAlerts({ state, leadership }: Replica, scope: Scope): Alert[] {
  const byService = new Map<string, Alert>();
  for (const id of leadership?.taskUsage.listNearLimit() ?? []) {
    const task = state.tasks.get(taskId(id));
    const used = task && leadership?.taskUsage.get(task)?.used;
    if (!task || !used || !inScope(scope, queueOf(task))) continue;
    const service = task.options.serviceId as string;
    const text = `Instance ${id} uses ${used.memoryMiB} of its ${task.options.resources.memoryMiB} MiB of memory, and will be killed if it needs more. Look for a leak, or raise the limit: see quorate services ${service}.`;
    byService.set(service, createAlert('serviceMemoryHigh', service, text, `services/${service}`));
    if (byService.size === MAX_NAMED_SERVICES) break;
  }
  return [...byService.values()];
}
