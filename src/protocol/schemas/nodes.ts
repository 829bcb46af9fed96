/** The schemas for nodes: what a worker declares and measures, and what users see. */

import { type Static, Type } from 'typebox';
import type { NodeUsage } from '../../model/nodes/usage.ts';
import { ULIMIT_PATTERN } from '../../model/options/ulimits.ts';
import { PREVIEW } from '../../model/stability.ts';
import { AttemptOutcomeSchema } from './attempts.ts';
import {
  closed,
  DeviceIds,
  Id,
  Nullable,
  QueuePatterns,
  ReadonlyList,
  ResourcesSchema,
} from './common.ts';
import { HandlerRunTimeSchema } from './task-times.ts';

const Allowed = ReadonlyList(Type.String({ maxLength: 4096 }), { maxItems: 10_000 });

/** The types of tasks that a worker can run. */
export const CapabilitiesSchema = Type.Object({
  programs: Type.Boolean(),
  containers: Type.Optional(Type.Boolean()),
  handlers: Type.Array(Id, { maxItems: 10_000 }),
  concurrency: Type.Optional(
    Type.Record(Id, Type.Integer({ minimum: 1, maximum: 100_000 }), {
      maxProperties: 10_000,
      ...closed,
      description: 'The maximum number of concurrent attempts for each handler',
    }),
  ),
  variant: Type.Optional(
    Type.String({
      maxLength: 64,
      description: 'A value that is equal for workers that accept the same tasks',
    }),
  ),
  firewall: Type.Optional(
    Type.Boolean({
      description:
        "This is false if the worker's container engine does not isolate the networks of different applications",
    }),
  ),
  features: Type.Optional(
    ReadonlyList(Type.String({ maxLength: 32 }), {
      maxItems: 64,
      description:
        "`prefetch` if the worker supports prefetching. Quorate's own workers also name their release here",
    }),
  ),
  allows: Type.Optional(
    Type.Partial(
      Type.Object({
        ports: ReadonlyList(Type.Integer(), { maxItems: 1024 }),
        mounts: Allowed,
        networks: Allowed,
        users: Allowed,
        grants: Allowed,
        ulimits: Type.Record(Type.String({ pattern: ULIMIT_PATTERN }), Type.Integer(), {
          additionalProperties: false,
        }),
      }),
      {
        description:
          'The static ports below 1024 that services may use, and what containers may use. If a list is missing, everything of that kind is allowed, except that a missing list of grants allows none',
      },
    ),
  ),
});

const Amount = (description: string) => Type.Integer({ minimum: 0, maximum: 2 ** 40, description });
const Disk = (description: string) =>
  Type.Optional(
    Type.Object(
      {
        freeMiB: Amount('Available'),
        totalMiB: Amount('The sum of the used and the available space'),
      },
      { description },
    ),
  );

export const NodeUsageSchema = Type.Unsafe<NodeUsage>(
  Type.Object(
    {
      cpuMillis: Amount(
        'The average CPU usage since the last measurement, in thousandths of a core',
      ),
      totalCpuMillis: Amount('The total CPU capacity, which is 1000 for each core'),
      memoryMiB: Amount('The memory in use, not counting caches that the kernel can drop'),
      totalMemoryMiB: Amount(
        'The installed memory, or the memory limit if the worker runs in a container',
      ),
      worker: Type.Optional(
        Type.Object(
          {
            memoryMiB: Amount('The resident memory of the process, including its threads'),
            heapMiB: Amount("The used part of the main thread's JavaScript heap"),
            heapLimitMiB: Amount('The size that this heap cannot exceed'),
          },
          {
            description:
              "The worker's own process, without its child processes. A third party's worker may leave this out",
          },
        ),
      ),
      disks: Type.Object({
        volumes: Disk("The disk that holds the node's volumes"),
        images: Disk('The disk on which the container engine keeps its images'),
      }),
    },
    {
      description:
        'The resource usage that the worker has last measured. It describes the whole machine, or the container if the worker is limited by one',
    },
  ),
);

export const NodeViewSchema = Type.Object({
  id: Type.String(),
  state: Type.Enum(['ready', 'draining', 'lost']),
  labels: Type.Record(Type.String(), Type.String()),
  /** null if the worker did not report it. */
  capabilities: Nullable(CapabilitiesSchema),
  capacity: ResourcesSchema,
  used: ResourcesSchema,
  /** The room that replicas of services reserve or wait for, beyond `used`. Absent if none. */
  kept: Type.Optional(ResourcesSchema),
  /**
   * The measured usage, whereas `used` is what tasks have reserved. Missing if the node is lost, or
   * if the response comes from a follower.
   */
  usage: Type.Optional(NodeUsageSchema),
  /**
   * The ids of the node's devices, by kind. `usedDevices` counts the devices of each kind that are
   * in use, and includes static ports, such as `tcp/80`.
   */
  devices: DeviceIds,
  usedDevices: Type.Record(Type.String(), Type.Integer()),
  /** The names of the secrets that the node's worker has. */
  secrets: ReadonlyList(Type.String()),
  limits: Type.Boolean({
    description: 'Whether programs are limited to the memory and CPU time that they asked for',
  }),
  /** The address of the node's instances, or null if the worker has declared none. */
  address: Nullable(Type.String()),
  /** HOST:PORT of the metrics of its worker, or null. */
  metrics: Nullable(Type.String()),
  prefetched: Type.Optional(
    Type.Integer({
      description:
        'How many tasks have been prefetched, and are waiting for a slot on this node. They do not count in `used`. Missing if there are none',
    }),
  ),
  stuckTasks: Type.Integer({
    description: 'How many tasks on this node are still running after their stop timeout',
  }),
  slowed: Type.Array(Type.String(), {
    description:
      'The kinds of work for which this node is slowed down. It starts such a task only at intervals, provided that a more reliable node could run the task',
  }),
  degraded: Type.Array(Type.String(), {
    description: 'The kinds of work that fail on this node although they succeed on other nodes',
  }),
  failureRates: Type.Optional(
    Type.Array(
      Type.Object({
        /** The kind of work, such as `handler resize`. */
        work: Type.String(),
        share: Type.Number({
          description:
            'The share of the recent attempts on this node that have failed, from 0 to 1',
        }),
        peerShare: Nullable(
          Type.Number({
            description:
              'The share of attempts that fail on other nodes, if any attempt has succeeded there since the failures began',
          }),
        ),
        lastFailedAt: Type.Number(),
        lastError: Nullable(
          Type.String({ description: 'The most recent error, if the current leader has seen one' }),
        ),
      }),
      {
        description:
          'The kinds of work that fail so often on this node that the scheduler prefers other nodes',
      },
    ),
  ),
  recentFailures: Type.Optional(
    Type.Integer({
      description:
        'How many attempts on this node have failed, timed out, been rejected or been lost in the last 15 minutes. Only the leader counts them, and a new leader starts from zero',
    }),
  ),
  lastFailures: Type.Optional(
    Type.Array(
      Type.Object({
        taskId: Type.String(),
        queue: Type.String(),
        outcome: AttemptOutcomeSchema,
        error: Nullable(
          Type.String({ description: 'The error as a single line, without its stack' }),
        ),
        at: Type.Number(),
      }),
      {
        description:
          'The last ten attempts that went wrong on this node, however old they are, with the newest first. Lists of nodes leave this field out',
      },
    ),
  ),
  slowHandlers: Type.Optional(
    Type.Array(Type.String(), {
      description:
        'The handlers that run much more slowly here than on other nodes. Unlike `slowed`, this has no effect on scheduling. Missing if there are none',
    }),
  ),
  runTimes: Type.Optional(
    Type.Array(HandlerRunTimeSchema, {
      description:
        'The run times of up to 100 handlers in the last 10 to 15 minutes, with the slow handlers first. Lists of nodes leave this field out',
    }),
  ),
  crashes: Type.Optional(
    Type.Object(
      {
        count: Type.Integer({ description: 'All crashes since the node was added' }),
        lastAt: Type.Number({ description: 'When the worker returned from its last crash' }),
        isLooping: Type.Boolean({
          description:
            'Whether the last three crashes came within an hour, and the last of them was less than an hour ago',
        }),
      },
      {
        description:
          "How often the node's worker has started again without having shut down. Missing if that has never happened",
      },
    ),
  ),
  quarantine: Type.Optional(
    Type.Object(
      {
        taskId: Type.String(),
        running: Type.Boolean({
          description: "This is false while the job is waiting for the node's other jobs to end",
        }),
        until: Type.Number({
          description: "The latest time at which the job's quarantine will end",
        }),
        idleSlots: Type.Number(),
      },
      {
        description:
          'Set if slots of this node are kept idle, because a quarantined job must run alone. Lists of nodes leave this field out',
      },
    ),
  ),
  blockedServices: Type.Optional(
    Type.Array(Type.Object({ id: Type.String(), reason: Type.String() }), {
      ...PREVIEW,
      description:
        'The services that hold up the drain, because no other node can take their instances. Lists of nodes leave this field out',
    }),
  ),
  boundServices: Type.Optional(
    Type.Array(
      Type.Object({
        id: Type.String(),
        data: Type.String({ description: '`volume NAME`, or the path of a mounted directory' }),
        isRunning: Type.Boolean({
          description: 'Whether the service has an instance here that is not being stopped',
        }),
      }),
      {
        ...PREVIEW,
        description:
          'The services that cannot leave this node, because their data is here. Only set if the node is draining or lost. Lists of nodes leave this field out',
      },
    ),
  ),
  drainDeadline: Type.Number({
    description:
      "When the drain will stop the node's remaining tasks, or 0 if there is no deadline",
  }),
  stopping: Type.Boolean({ description: "Whether the node's worker is shutting down" }),
  restarting: Type.Boolean({
    description:
      'Whether the worker is shutting down and leaves its containers running for the next worker',
  }),
  paused: Type.Boolean({
    description: "Whether the node's worker has asked not to be sent new tasks",
  }),
  /** How many tasks are assigned to the node, or running there. */
  tasks: Type.Integer(),
  /** How long a handler has blocked the worker's main loop, or 0. Null in a follower's view. */
  busyMs: Nullable(Type.Integer()),
  /**
   * The token with which the node joined, even if that token has expired. Null if the node needed
   * no token, or if the token was revoked.
   */
  joinToken: Nullable(Type.Object({ id: Type.String(), name: Type.String() })),
  queues: Type.Optional(QueuePatterns),
  /** Identifies the worker's process, and changes when the worker restarts. */
  incarnation: Type.String(),
  /** The number of the node's current registration. */
  session: Type.Integer(),
  registeredAt: Type.Number(),
  updatedAt: Type.Number(),
  revision: Type.Integer(),
});
/**
 * A node. Times are milliseconds since 1970. Resources are in thousandths of a core, MiB and slots.
 */
export type NodeView = Static<typeof NodeViewSchema>;
