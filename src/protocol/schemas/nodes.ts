import { type Static, Type } from 'typebox';
import type { NodeUsage } from '../../model/node-usage.js';
import { ULIMIT_PATTERN } from '../../model/options/ulimits.js';
import { closed, DeviceIds, Id, Nullable, QueuePatterns, ResourcesSchema } from './common.js';
import { AttemptOutcomeSchema } from './tasks.js';

const Allowed = Type.Unsafe<readonly string[]>(
  Type.Array(Type.String({ maxLength: 4096 }), { maxItems: 10_000 }),
);

/** The types of tasks that a worker can run. */
export const CapabilitiesSchema = Type.Object({
  programs: Type.Boolean(),
  containers: Type.Optional(Type.Boolean()),
  handlers: Type.Array(Id, { maxItems: 10_000 }),
  concurrency: Type.Optional(
    Type.Record(Id, Type.Integer({ minimum: 1, maximum: 100_000 }), {
      maxProperties: 10_000,
      ...closed,
      description: 'The most attempts at once, by handler',
    }),
  ),
  variant: Type.Optional(
    Type.String({ maxLength: 64, description: 'The same for workers that accept the same tasks' }),
  ),
  firewall: Type.Optional(
    Type.Boolean({ description: 'false if its container engine does not keep applications apart' }),
  ),
  features: Type.Optional(
    Type.Unsafe<readonly string[]>(
      Type.Array(Type.String({ maxLength: 32 }), {
        maxItems: 64,
        description: 'What its release can do that earlier ones cannot',
      }),
    ),
  ),
  allows: Type.Optional(
    Type.Partial(
      Type.Object({
        ports: Type.Unsafe<readonly number[]>(Type.Array(Type.Integer(), { maxItems: 1024 })),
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
          'Static ports below 1024, and what containers may use. Missing: any, but no grants',
      },
    ),
  ),
});

const Amount = (description: string) => Type.Integer({ minimum: 0, maximum: 2 ** 40, description });
const Disk = (description: string) =>
  Type.Optional(
    Type.Object(
      { freeMiB: Amount('Available'), totalMiB: Amount('Used or available') },
      { description },
    ),
  );

export const NodeUsageSchema = Type.Unsafe<NodeUsage>(
  Type.Object(
    {
      cpuMillis: Amount('Busy thousandths of a core, on average since the last measurement'),
      totalCpuMillis: Amount('1000 for each core'),
      memoryMiB: Amount('In use, without caches that the kernel can drop'),
      totalMemoryMiB: Amount("Installed, or the container's limit"),
      disks: Type.Object({
        volumes: Disk('The disk of its volumes'),
        images: Disk('The disk of its container engine'),
      }),
    },
    {
      description:
        'What the machine uses, or the container that limits the worker, as the worker has last measured',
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
  /** The room beyond `used` that replicas of services have or wait for. Absent if there is none. */
  kept: Type.Optional(ResourcesSchema),
  /** Measured, whereas `used` is reserved. Missing for a lost node, and in a follower's view. */
  usage: Type.Optional(NodeUsageSchema),
  /** The ids of its devices, by kind, and how many of each are in use, with static ports as `tcp/80`. */
  devices: DeviceIds,
  usedDevices: Type.Record(Type.String(), Type.Integer()),
  /** The names of its secrets. */
  secrets: Type.Unsafe<readonly string[]>(Type.Array(Type.String())),
  limits: Type.Boolean({
    description: 'Whether programs are limited to the memory and CPU time that they asked for',
  }),
  /** Where others reach its instances, or null if its worker has not said so. */
  address: Nullable(Type.String()),
  /** HOST:PORT of the metrics of its worker, or null. */
  metrics: Nullable(Type.String()),
  prefetched: Type.Optional(
    Type.Integer({
      description:
        'How many of its tasks are prefetched, and wait for a slot. They do not count in `used`. Missing if there are none',
    }),
  ),
  stuckTasks: Type.Integer({ description: 'How many of its tasks run beyond their stop timeout' }),
  slowed: Type.Array(Type.String(), {
    description:
      'The kinds of work that it starts only at intervals, if a node that fails them less often could run them',
  }),
  degraded: Type.Array(Type.String(), {
    description: 'The kinds of work that it fails while other nodes complete them',
  }),
  failureRates: Type.Optional(
    Type.Array(
      Type.Object({
        work: Type.String(),
        share: Type.Number({
          description: 'The share of its recent attempts that failed, from 0 to 1',
        }),
        peerShare: Nullable(
          Type.Number({ description: 'The same for other nodes, if any has succeeded since' }),
        ),
        lastFailedAt: Type.Number(),
        lastError: Nullable(Type.String({ description: 'If this leader has seen one' })),
      }),
      { description: 'The kinds of work that it fails so often that other nodes are preferred' },
    ),
  ),
  recentFailures: Type.Optional(
    Type.Integer({
      description:
        'Attempts that failed, timed out, were rejected or were lost here in the last 15 minutes. Only the leader knows, and a new one counts from zero',
    }),
  ),
  lastFailures: Type.Optional(
    Type.Array(
      Type.Object({
        taskId: Type.String(),
        queue: Type.String(),
        outcome: AttemptOutcomeSchema,
        error: Nullable(Type.String({ description: 'One line, without the stack' })),
        at: Type.Number(),
      }),
      { description: 'The last ten such attempts of any age, newest first. Not in lists' },
    ),
  ),
  quarantine: Type.Optional(
    Type.Object(
      {
        taskId: Type.String(),
        running: Type.Boolean({ description: 'false while it waits for the other jobs to end' }),
        until: Type.Number({ description: 'When its quarantine ends at the latest' }),
        idleSlots: Type.Number(),
      },
      { description: 'A job that must run alone keeps slots of this node idle. Not in lists' },
    ),
  ),
  drainDeadline: Type.Number({ description: 'When its remaining tasks will be stopped, or 0' }),
  stopping: Type.Boolean({ description: 'Whether its worker is shutting down' }),
  restarting: Type.Boolean({ description: 'Whether that shutdown leaves its containers running' }),
  paused: Type.Boolean({ description: 'Whether its worker has asked for no new tasks' }),
  tasks: Type.Integer(),
  /** How long a handler has blocked the worker's main loop, or 0. Null in a follower's view. */
  busyMs: Nullable(Type.Integer()),
  /** The token that it joined with, even if expired. Null if it needed none, or it was revoked. */
  joinToken: Nullable(Type.Object({ id: Type.String(), name: Type.String() })),
  queues: Type.Optional(QueuePatterns),
  incarnation: Type.String(),
  session: Type.Integer(),
  registeredAt: Type.Number(),
  updatedAt: Type.Number(),
  revision: Type.Integer(),
});
/**
 * A node. Times are milliseconds since 1970. Resources are in thousandths of a core, MiB and slots.
 */
export type NodeView = Static<typeof NodeViewSchema>;
