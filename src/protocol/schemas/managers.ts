/** The schemas for managers: their identity, their addresses, and how a manager joins. */

import { type Static, Type } from 'typebox';
import { Closed, closed, Id, Nullable } from './common.ts';

/** The HOST:PORT at which other managers reach a manager. */
const PeerAddress = Type.String({ minLength: 3, maxLength: 300 });
/** The base URL of a manager's API, without a path or a user name. */
const ApiAddress = Type.String({ pattern: '^https?://[^/?#@ ]+$', maxLength: 300 });
const Labels = Type.Record(
  // A record checks only the pattern of its keys.
  Type.String({ pattern: '^.{1,128}$' }),
  Type.String({ maxLength: 256 }),
  { maxProperties: 64, ...closed },
);

/** The committed *address book*, which lists the managers, as text and with its log index. */
const AddressBookSchema = Type.Object({ index: Type.Integer({ minimum: 0 }), text: Type.String() });

export const ManagerIdentitySchema = Type.Object({
  name: Type.String(),
  /** null while the manager does not belong to a cluster. */
  clusterId: Nullable(Type.String()),
  serverId: Nullable(Type.Integer()),
  /** Changes whenever the cluster is restored or recovered. */
  timeline: Nullable(Type.String()),
  peer: Type.String(),
  api: Type.String(),
  /**
   * These three fields apply until the manager belongs to a cluster. They say who will bootstrap
   * the cluster, what --initial-cluster lists, and what the manager is waiting for.
   */
  bootstrapper: Nullable(Type.String()),
  initialCluster: Type.Array(Type.String()),
  waitsFor: Nullable(Type.String()),
  version: Type.String(),
});
export type ManagerIdentity = Static<typeof ManagerIdentitySchema>;

export const JoinBodySchema = Closed({
  clusterId: Id,
  name: Id,
  /** The first 32 hex digits of the SHA-256 of a secret that the joining disk chooses once. */
  key: Id,
  peer: PeerAddress,
  api: ApiAddress,
  labels: Labels,
  /** The newest cluster version that the joining build knows. A build that omits it is too old. */
  maxVersion: Type.Optional(Type.Integer({ minimum: 0 })),
});
export const JoinResponseSchema = Type.Object({
  serverId: Type.Integer(),
  book: AddressBookSchema,
});

export const ManagerViewSchema = Type.Object({
  name: Type.String(),
  serverId: Type.Integer(),
  peer: Type.String(),
  api: Type.String(),
  labels: Type.Record(Type.String(), Type.String()),
  /** expected: the manager has not joined yet. replaced: another disk is taking over its name. */
  role: Type.Enum(['leader', 'follower', 'learner', 'expected', 'replaced']),
  /** How many log entries the manager is missing, or null if the leader does not know. */
  lag: Nullable(Type.Integer()),
  /** How long the leader has had no connection to the manager, or 0 while they are connected. */
  silentMs: Type.Integer(),
});
export type ManagerView = Static<typeof ManagerViewSchema>;

export const ManagersResponseSchema = Type.Object({
  clusterId: Type.String(),
  timeline: Type.String(),
  /** False while the cluster has too few voters, and accepts no tasks. */
  open: Type.Boolean(),
  managers: Type.Array(ManagerViewSchema),
});
export type ManagersResponse = Static<typeof ManagersResponseSchema>;

export const MoveManagerBodySchema = Closed({ peer: PeerAddress, api: ApiAddress });
/** `ok` if the cluster keeps working without the manager. Else `code` and `reason` say why not. */
export const OkToStopResponseSchema = Type.Object({
  ok: Type.Boolean(),
  code: Nullable(Type.String()),
  reason: Nullable(Type.String()),
});

/** A comparison of the managers' state at one revision (see manager/replica/verifier.ts). */
export const VerificationSchema = Type.Object({
  revision: Type.Integer(),
  /** False while a manager is `pending`. The outcome can change until then. */
  done: Type.Boolean(),
  /**
   * `incomplete` means that no difference was found, but a digest is missing. `notCompared` means
   * that only one manager holds the state.
   */
  outcome: Type.Enum(['consistent', 'mismatch', 'incomplete', 'notCompared']),
  /**
   * The kinds of records that differ, such as `t` for unfinished tasks (docs/internals/state.md).
   */
  differingKinds: Type.Array(Type.String()),
  managers: Type.Array(
    Type.Object({
      name: Type.String(),
      serverId: Type.Integer(),
      /**
       * - diverged: The manager's state differs from that of a majority, now or earlier.
       * - disputed: The digests differ, and no digest has a majority.
       * - unconfirmed: No other manager has provided a digest.
       * - pending: The manager is still catching up or hashing.
       * - skipped: The manager passed the revision without a digest, as after a snapshot.
       */
      status: Type.Enum([
        'agrees',
        'diverged',
        'disputed',
        'unconfirmed',
        'pending',
        'skipped',
        'unreachable',
      ]),
      /** 32 hex digits. */
      digest: Nullable(Type.String()),
    }),
  ),
});
/**
 * The digests of the managers' state at one revision. `outcome` can change until `done` is true.
 */
export type Verification = Static<typeof VerificationSchema>;
