/** The schemas for the measured CPU and memory of running tasks. */

import { type Static, Type } from 'typebox';
import {
  type AttemptUsage,
  UNAVAILABLE_USAGE,
  type UnavailableUsage,
} from '../../model/tasks/usage.ts';
import { Id, Nullable, Query } from './common.ts';

const Amount = Type.Integer({ minimum: 0, maximum: 2 ** 40 });
const Figure = (description: string) => Nullable(Type.Integer({ description }));

/**
 * What a worker reports about one attempt. `anonymousMiB` is the part of the memory that the kernel
 * cannot free by dropping cached files.
 */
export const AttemptUsageSchema = Type.Unsafe<AttemptUsage>(
  Type.Object({
    taskId: Id,
    epoch: Type.Integer({ minimum: 1, maximum: Number.MAX_SAFE_INTEGER }),
    used: Type.Optional(
      Type.Object({ cpuMillis: Amount, memoryMiB: Amount, anonymousMiB: Amount }),
    ),
  }),
);

const FIGURES = {
  cpuMillis: Figure('The average CPU usage over the last few seconds, in thousandths of a core'),
  cpuLimitMillis: Figure('The CPU limit, or null if there is no limit'),
  memoryMiB: Figure('Memory in use, without inactive cached files, as in `docker stats`'),
  memoryLimitMiB: Figure('The memory limit, or null if there is no limit'),
};

export const TaskUsageSchema = Type.Object({
  id: Type.String(),
  nodeId: Type.String(),
  queue: Type.String(),
  serviceId: Nullable(Type.String()),
  ...FIGURES,
  unavailable: Nullable(
    Type.Unsafe<UnavailableUsage>(
      Type.Enum(Object.keys(UNAVAILABLE_USAGE), {
        description: 'Why `cpuMillis` and `memoryMiB` are null',
      }),
    ),
  ),
  measuredAt: Figure('When the leader got the figures, in milliseconds since 1970'),
  memoryHistory: Type.Array(Type.Object({ at: Type.Integer(), memoryMiB: Type.Integer() }), {
    description:
      'Up to 32 earlier measurements, oldest first. They go back no further than the start of the instance, or the election of the leader. Only instances of services have this field',
  }),
});
/**
 * The CPU and memory of a running task, next to its limits. CPU is in thousandths of a core. If
 * `cpuMillis` and `memoryMiB` are null, `unavailable` has the reason.
 */
export type TaskUsage = Static<typeof TaskUsageSchema>;

export const ServiceUsageSchema = Type.Object({
  id: Type.String(),
  instances: Type.Integer({ description: "How many of the service's instances are running" }),
  measured: Type.Integer({ description: 'How many of the running instances have been measured' }),
  ...FIGURES,
});
/**
 * The sums over the measured instances of a service. All figures are null if none is measured.
 * @beta This is a preview, which is less proven than the rest of Quorate.
 */
export type ServiceUsage = Static<typeof ServiceUsageSchema>;

export const UsageSchema = Type.Object({
  tasks: Type.Array(TaskUsageSchema, {
    description: 'The running tasks. Tasks that have not been measured come last',
  }),
  total: Type.Integer({
    description: 'How many running tasks match, including those that `limit` has cut off',
  }),
  services: Type.Array(ServiceUsageSchema, {
    description:
      'For each service, the sums over its matching instances, including those that `limit` has cut off',
  }),
});
/** The running tasks that use the most memory or CPU, and the sums for each service. */
export type Usage = Static<typeof UsageSchema>;

export const UsageQuerySchema = Query({
  taskId: Id,
  serviceId: Id,
  queue: Id,
  nodeId: Id,
  kind: Type.Enum(['job', 'instance'], {
    description: 'Selects the tasks of this kind. Default: all kinds',
  }),
  order: Type.Enum(['memory', 'cpu'], {
    description: 'The figure to sort by, with the highest value first. Default: memory',
  }),
  limit: Type.Integer({
    minimum: 0,
    maximum: 1000,
    description: 'The maximum number of tasks to return. Default: 100',
  }),
});
