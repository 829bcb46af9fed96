/** Reports the CPU and memory that running tasks use, as their workers last measured it. */

import type { TaskEntry } from '../../../../cluster/state/state.ts';
import { inScope, scopeOf } from '../../../../model/access/scope.ts';
import { type NodeId, nodeId as toNodeId } from '../../../../model/ids.ts';
import { queueOf } from '../../../../model/queue.ts';
import type { UnavailableUsage } from '../../../../model/tasks/usage.ts';
import type { QueryOf } from '../../../../protocol/http.ts';
import type { ServiceUsage, TaskUsage } from '../../../../protocol/schemas/usage.ts';
import type { MeasuredTask, TaskUsages } from '../../../leadership/tasks/usage.ts';
import type { Replica } from '../../../replica/replica.ts';
import { requireVisibleService } from '../../../services/rights.ts';
import type { Caller } from '../../../shared/roles.ts';
import { implement } from '../../api.ts';
import type { HandlersOptions } from '../options.ts';
import { requireLeadership, requireTask } from '../read-consistency.ts';

type UsageQuery = QueryOf<'getUsage'>;

/** A task that asks for none of a resource may use any amount. */
const NO_LIMIT = 0;

/** PERF: one pass over the running tasks, which builds views only for those within the limit. */
export const usageHandlers = ({ replica }: HandlersOptions) =>
  implement({
    getUsage: async ({ query }, { caller = null }) => {
      await replica.read();
      const { taskUsage } = requireLeadership(replica);

      const { order = 'memory', limit = 100 } = query;
      const measured: { readonly task: TaskEntry; readonly value: number }[] = [];
      const unmeasured: TaskEntry[] = [];
      const services = new Map<string, ServiceUsage>();
      let total = 0;

      for (const task of listCandidates(replica, query, caller)) {
        if (!matches(task, query, caller)) continue;
        total++;
        const used = taskUsage.get(task)?.used;
        if (used !== undefined)
          measured.push({ task, value: order === 'cpu' ? used.cpuMillis : used.memoryMiB });
        else if (unmeasured.length < limit) unmeasured.push(task);
        if (task.options.kind === 'instance') addInstance(services, task, used);
      }

      if (limit > 0) measured.sort((a, b) => b.value - a.value);
      const tasks = [...measured.slice(0, limit).map(({ task }) => task), ...unmeasured];
      return {
        tasks: tasks.slice(0, limit).map((task) => toTaskUsage(task, taskUsage)),
        total,
        services: [...services.values()].sort((a, b) => (a.id < b.id ? -1 : 1)),
      };
    },
  });

/** Uses the narrowest index available to list the tasks that might match the query. */
function listCandidates(replica: Replica, query: UsageQuery, caller: Caller | null): TaskEntry[] {
  const { tasks, services, nodes } = replica.state;
  const find = (ids: Iterable<TaskEntry['id']>) => [...ids].flatMap((id) => tasks.get(id) ?? []);
  if (query.taskId !== undefined) return find([requireTask(replica, query.taskId, caller).id]);
  if (query.serviceId !== undefined) {
    const { id } = requireVisibleService(replica, query.serviceId, caller);
    return find(services.instancesOf(id).keys());
  }
  if (query.nodeId !== undefined)
    return [...(nodes.get(toNodeId(query.nodeId))?.assigned.values() ?? [])];
  if (query.kind === 'instance') return find(services.instances.keys());
  return [...nodes.values()].flatMap(({ assigned }) => [...assigned.values()]);
}

function matches(task: TaskEntry, query: UsageQuery, caller: Caller | null): boolean {
  const { state, nodeId } = task.status;
  const { kind, serviceId } = task.options;
  const queue = queueOf(task);
  if (state !== 'running' || nodeId === null) return false;
  if (!inScope(scopeOf(caller), queue)) return false;

  if (query.kind !== undefined && query.kind !== kind) return false;
  if (query.nodeId !== undefined && query.nodeId !== nodeId) return false;
  if (query.serviceId !== undefined && query.serviceId !== serviceId) return false;
  return query.queue === undefined || (query.queue === queue && kind === 'job');
}

function addInstance(
  services: Map<string, ServiceUsage>,
  { options: { serviceId, resources } }: TaskEntry,
  used: MeasuredTask['used'],
): void {
  const id = serviceId as string;
  const sum = services.get(id) ?? {
    id,
    instances: 0,
    measured: 0,
    cpuMillis: null,
    cpuLimitMillis: null,
    memoryMiB: null,
    memoryLimitMiB: null,
  };
  services.set(id, sum);
  sum.instances++;
  if (used === undefined) return;

  // During an update, only some instances may have a limit. The service as a whole then has none.
  const addLimit = (before: number | null, limit: number): number | null => {
    if (limit === NO_LIMIT) return null;
    if (sum.measured === 0) return limit;
    return before === null ? null : before + limit;
  };
  sum.cpuLimitMillis = addLimit(sum.cpuLimitMillis, resources.cpuMillis);
  sum.memoryLimitMiB = addLimit(sum.memoryLimitMiB, resources.memoryMiB);
  sum.cpuMillis = (sum.cpuMillis ?? 0) + used.cpuMillis;
  sum.memoryMiB = (sum.memoryMiB ?? 0) + used.memoryMiB;
  sum.measured++;
}

function toTaskUsage(task: TaskEntry, usages: TaskUsages): TaskUsage {
  const measured = usages.get(task);
  const { resources, serviceId } = task.options;
  // The resources of a handler are reserved, but nothing limits the handler to them.
  const toLimit = (amount: number): number | null =>
    task.run.type === 'handler' || amount === NO_LIMIT ? null : amount;

  return {
    id: task.id,
    nodeId: task.status.nodeId as NodeId,
    queue: queueOf(task),
    serviceId,
    cpuMillis: measured?.used?.cpuMillis ?? null,
    cpuLimitMillis: toLimit(resources.cpuMillis),
    memoryMiB: measured?.used?.memoryMiB ?? null,
    memoryLimitMiB: toLimit(resources.memoryMiB),
    unavailable: measured?.used === undefined ? explainAbsence(task, usages) : null,
    measuredAt: measured?.used === undefined ? null : measured.at,
    memoryHistory: [...(measured?.history ?? [])],
  };
}

function explainAbsence(task: TaskEntry, usages: TaskUsages): UnavailableUsage {
  if (task.run.type === 'handler') return 'sharedProcess';
  if (usages.get(task) === undefined) return 'notMeasuredYet';
  return task.run.type === 'exec' ? 'noControlGroup' : 'noEngineStats';
}
