/** The schemas for the cluster as a whole: its leader, status, pauses and settings. */

import { type Static, Type } from 'typebox';
import { BackupStoreViewSchema } from '../backups/store-schemas.ts';
import { Closed, closed, Id, Nullable } from './common.ts';

/** The id of a cluster and its timeline. Each restore or recovery begins a new timeline. */
export const ClusterRefSchema = Type.Object({
  id: Type.String({ maxLength: 128 }),
  timeline: Type.String({ maxLength: 64 }),
  /** The CAs' signatures of both fields. Only workers of a cluster with TLS receive it. */
  proof: Type.Optional(Type.String({ maxLength: 1024 })),
});

export const LeaderResponseSchema = Type.Object({
  leader: Nullable(Type.Object({ serverId: Type.Integer(), address: Type.String() })),
  leaderlessMs: Type.Optional(
    Type.Integer({
      description: 'For how long this manager has known no leader. Missing if it knows a leader',
    }),
  ),
  term: Type.Integer(),
  cluster: ClusterRefSchema,
  originId: Type.Optional(
    Type.String({
      description:
        'The id with which the volumes of this cluster are marked. It differs from the id of the cluster in a copy that was restored from a backup. Missing until a leader has taken over',
    }),
  ),
  retryWindowMs: Type.Integer({
    description: 'For how many milliseconds you can repeat a submit without creating a second task',
  }),
});
/** The leader of a Raft term with its base URL, or null if none is known. */
export type LeaderResponse = Static<typeof LeaderResponseSchema>;

/** Without `queue`, the pause applies to all tasks. */
export const PauseBodySchema = Closed({ queue: Type.Optional(Id) });
/** With `after`, only one group of `queue` resumes: the group halted at that failed task. */
export const ResumeBodySchema = Closed({ queue: Type.Optional(Id), after: Type.Optional(Id) });
/** An entry with `queue` null means that all tasks are paused. */
const PausesSchema = Type.Array(
  Type.Object({ queue: Nullable(Type.String()), pausedAt: Type.Number() }),
);

export const PausesResponseSchema = Type.Object({ paused: PausesSchema });
export type PausesResponse = Static<typeof PausesResponseSchema>;

/** The version in effect, the oldest `release` that can read the log, and the planned `next`. */
export const ClusterVersionSchema = Type.Object({
  number: Type.Integer(),
  release: Type.String(),
  next: Nullable(Type.Object({ number: Type.Integer(), at: Type.Number() })),
});
export type ClusterVersionView = Static<typeof ClusterVersionSchema>;

export const ClusterViewSchema = Type.Object({
  clusterId: Type.String(),
  clusterName: Type.Optional(
    Type.String({ description: 'The name of the cluster. Missing if the cluster has no name' }),
  ),
  serverId: Type.Integer(),
  role: Type.String(),
  term: Type.Integer(),
  /** The server id of the leader, or null if the responding manager knows none. */
  leader: Nullable(Type.Integer()),
  /** The index of the last entry of the Raft log that is known to be committed. */
  commit: Type.Integer(),
  revision: Type.Integer(),
  serverTime: Type.Optional(
    Type.Number({
      description:
        'The clock of the responding manager, in milliseconds since 1970. Missing inside of an overview',
    }),
  ),
  managers: Type.Array(
    Type.Object({
      serverId: Type.Integer(),
      name: Type.String(),
      address: Type.String(),
      role: Type.String(),
      /** The last log index that the manager is known to have. Only the leader tracks this. */
      match: Nullable(Type.Integer()),
      /** Whether the leader has recently heard from the manager, or null if that is not known. */
      active: Nullable(Type.Boolean()),
    }),
  ),
  silentManagers: Type.Optional(
    Type.Array(Type.String(), {
      description:
        'The names of the voters that the responding manager does not hear from. Only set while it knows no leader',
    }),
  ),
  failureTolerance: Type.Optional(
    Type.Integer({
      description:
        'How many more managers may fail before the cluster stops, whichever managers those are. A broken link between two followers can lower the number. Only the leader reports this number',
    }),
  ),
  tasks: Type.Object({
    pending: Type.Integer(),
    assigned: Type.Integer(),
    running: Type.Integer(),
    succeeded: Type.Integer(),
    failed: Type.Integer(),
    cancelled: Type.Integer(),
    kept: Type.Optional(
      Type.Integer({
        description:
          'Removed tasks whose results are kept, because a failed workflow or parent can be retried, or because another task waits for them. They count towards `--max-finished-tasks`. Missing if there are none',
      }),
    ),
  }),
  nodes: Type.Object({ ready: Type.Integer(), draining: Type.Integer(), lost: Type.Integer() }),
  paused: PausesSchema,
  /** Missing if the cluster has no store for backups, or if the token is limited to queues. */
  backupStore: Type.Optional(BackupStoreViewSchema),
  /** The disk with the data directory of the responding manager, or null if not known. */
  disk: Nullable(
    Type.Object({
      freeBytes: Type.Number(),
      sizeBytes: Type.Number(),
      compactionBytes: Type.Optional(
        Type.Number({ description: 'Free space that the database needs for its next compaction' }),
      ),
      /** A snapshot is written beside the old state. */
      snapshotBytes: Type.Optional(
        Type.Number({ description: 'The free space that is kept for receiving a snapshot' }),
      ),
      releasedBytes: Type.Optional(
        Type.Number({
          description:
            'The space that was gained by shrinking the reserve file. It does not count as free space',
        }),
      ),
      /** Finishing or cancelling a task rewrites it. */
      backlogBytes: Type.Optional(
        Type.Number({
          description: 'Free space that is kept for finishing or cancelling the unfinished tasks',
        }),
      ),
    }),
  ),
  /** The release that the responding manager runs. */
  version: Type.String(),
  clusterVersion: ClusterVersionSchema,
});
/**
 * The cluster as one manager sees it: the managers, the counts of tasks and nodes, and the pauses.
 */
export type ClusterView = Static<typeof ClusterViewSchema>;

const SettingsSchema = Type.Object({
  name: Type.String({
    // Any text without control characters.
    pattern: '^[^\\x00-\\x1f\\x7f-\\x9f]*$',
    maxLength: 64,
    description:
      'A name by which people can recognize the cluster. Empty if the cluster has no name',
  }),
  maxStateBytes: Type.Integer({
    minimum: 2 ** 20,
    maximum: 2 ** 40,
    description:
      'The limit for the size of all unfinished tasks, schedules and unique keys. Default: 1 GiB',
  }),
  maxPayloadStorageBytes: Type.Integer({
    minimum: 2 ** 20,
    maximum: 2 ** 40,
    description:
      'The limit for the inputs and steps that unfinished tasks keep on disk. Default: 16 GiB',
  }),
  autoCreateVolumes: Type.Boolean({
    description:
      'Whether a volume is created automatically when its first writer needs it. Default: true. A restore or a recovery turns this setting off',
  }),
});
/** Omitted settings keep their value. */
export const SettingsBodySchema = Type.Partial(SettingsSchema, closed);
export const SettingsViewSchema = Type.Object({
  ...SettingsSchema.properties,
  stateLimitBytes: Type.Integer({
    description:
      "The limit that is in effect. It is lower than `maxStateBytes` if a manager's heap is too small for that much state",
  }),
  stateBytes: Type.Integer({ description: 'The current size of the state' }),
  payloadStorageBytes: Type.Integer({
    description: 'The current size of the inputs and steps on disk',
  }),
});
export type SettingsView = Static<typeof SettingsViewSchema>;
