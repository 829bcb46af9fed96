/** The schemas for tokens and certificates. */

import { type Static, Type } from 'typebox';
import { LEFTOVER_KINDS, LEFTOVER_MOMENTS, ROLES } from '../../model/access/credentials.ts';
import { MAX_SCOPE_PATTERNS } from '../../model/access/scope.ts';
import { HOST_GRANT_PATTERN } from '../../model/services/route.ts';
import { Closed, Duration, Id, Labels, Nullable, QueuePatterns, ReadonlyList } from './common.ts';

const RoleSchema = Type.Enum([...ROLES]);
const TimeOrNull = Nullable(Type.Integer({ minimum: 0, maximum: Number.MAX_SAFE_INTEGER }));

const HostGrants = ReadonlyList(Type.String({ pattern: HOST_GRANT_PATTERN, maxLength: 253 }), {
  minItems: 1,
  maxItems: MAX_SCOPE_PATTERNS,
  description:
    'For a token that is limited to `queues`: the hosts that the routes of its services may use, such as pay.example or *.billing.example',
});

const ControlsQueues = Type.Boolean({
  description:
    'A grant for the roles read, submit and execute. The token may pause and resume its queues and their groups, and update their limits',
});

/** Times are milliseconds since 1970. A token with `expiresAt` null does not expire. */
export const TokenViewSchema = Type.Object({
  id: Type.String(),
  name: Type.String(),
  role: RoleSchema,
  createdAt: Type.Number(),
  expiresAt: TimeOrNull,
  labels: Type.Optional(Labels),
  queues: Type.Optional(QueuePatterns),
  hosts: Type.Optional(HostGrants),
  controlsQueues: Type.Optional(ControlsQueues),
  reservedNodes: Type.Optional(
    Type.Array(Type.String(), {
      description:
        'The node names that this token has reserved, and for which no node exists. Only lists of tokens have this field',
    }),
  ),
});
export type TokenView = Static<typeof TokenViewSchema>;

const TokenSecret = Type.String({
  pattern: '^[a-z0-9]{40}$',
  description:
    'The secret part of the token, which must be random. A repeated request with the same secret returns the same token. Default: chosen by the manager',
});

/** With `labels`, nodes that join with this worker token have exactly these labels. */
export const CreateTokenBodySchema = Closed({
  name: Id,
  role: RoleSchema,
  expiresAt: Type.Optional(TimeOrNull),
  ttl: Type.Optional(
    Duration('ttl', 'How long the token is valid. You can give this instead of `expiresAt`'),
  ),
  secret: Type.Optional(TokenSecret),
  labels: Type.Optional(Labels),
  queues: Type.Optional(QueuePatterns),
  hosts: Type.Optional(HostGrants),
  controlsQueues: Type.Optional(ControlsQueues),
});
export type CreateTokenBody = Static<typeof CreateTokenBodySchema>;

export const CreateAgentTokenBodySchema = Closed({ manager: Id, secret: TokenSecret });

/** `token` is the secret text of the token. */
export const CreatedTokenSchema = Type.Object({
  ...TokenViewSchema.properties,
  token: Type.String(),
});
export type CreatedToken = Static<typeof CreatedTokenSchema>;

/** `role` is null if the manager requires no tokens. Then every caller may do everything. */
export const CallerSchema = Type.Object({
  name: Type.String(),
  role: Nullable(RoleSchema),
  queues: Type.Optional(QueuePatterns),
  controlsQueues: Type.Optional(ControlsQueues),
});

const Pem = Type.String({ maxLength: 4096, pattern: '^-----BEGIN ' });

/** `name` is a manager's server id or a worker's node id. `hosts` are a manager's names and IPs. */
export const CertificateBodySchema = Closed({
  kind: Type.Enum(['manager', 'worker']),
  name: Id,
  publicKey: Pem,
  joinSecret: Type.Optional(
    Type.String({
      maxLength: 128,
      description:
        'When a manager asks for its first certificate, this is the secret whose hash the manager sent when it joined',
    }),
  ),
  hosts: Type.Optional(
    Type.Array(Type.String({ minLength: 1, maxLength: 253, pattern: '^[A-Za-z0-9.:_-]+$' }), {
      maxItems: 16,
    }),
  ),
  previous: Type.Optional(
    Type.Object(
      { publicKey: Pem, signature: Type.String({ maxLength: 512 }) },
      {
        additionalProperties: false,
        description:
          "Moves a worker's node to the token of this request. It has the worker's previous key, and that key's signature of the new `publicKey` (ECDSA with SHA-256, in base64)",
      },
    ),
  ),
});

export type CertificateBody = Static<typeof CertificateBodySchema>;

export const RecordCertificateBodySchema = Closed({
  serial: Type.String({ pattern: '^[0-9A-F]{32}$' }),
});

/** `chain` has cross-signed certificates of newer CAs, which must be sent after the certificate. */
export const CertificateResponseSchema = Type.Object({
  certificate: Type.String(),
  chain: Type.Array(Type.String()),
  /** The certificates of all CAs of the cluster, which the holder should trust. */
  cas: Type.Array(Type.String()),
});
export type CertificateResponse = Static<typeof CertificateResponseSchema>;
export const CaResponseSchema = Type.Object({ certificates: Type.Array(Type.String()) });

/** The public half of a recovery key, as SPKI in base64. */
export const RecoveryKeyBodySchema = Closed({
  publicKey: Type.String({ maxLength: 200, pattern: '^[A-Za-z0-9+/]+=*$' }),
});

export const NodeTokenBodySchema = Closed({
  nodeId: Id,
  secret: Type.String({
    pattern: '^[a-z0-9]{40}$',
    description: 'Random characters. The worker chooses them, so that it can repeat the request',
  }),
  previousSecret: Type.Optional(
    Type.String({
      maxLength: 128,
      description: "The node's secret so far. It moves the node to the token of this request",
    }),
  ),
});

const LeftoverSchema = Type.Object({
  kind: Type.Enum(LEFTOVER_KINDS),
  id: Type.String({
    description:
      'For `backupCommands`, the name of the volume. For a `rollback`, the name of the application',
  }),
  runs: Type.Enum(LEFTOVER_MOMENTS, {
    description:
      '`now`: it is running, or will run by itself. `withDeployment`: a deployment can put it into effect, by succeeding or by failing. `afterRollback`: it runs only if somebody rolls back to it',
  }),
});

export const RevocationSchema = Type.Object({
  revision: Type.Integer(),
  schedules: Type.Array(Type.String(), {
    description: 'The schedules among `leftovers` that can run without a new rollback',
  }),
  leftovers: Type.Array(LeftoverSchema, {
    description: 'Everything that the token has stored and that can still run code',
  }),
  unlistedTasks: Type.Integer({
    description: 'How many unfinished tasks there are beyond the first 1,000',
  }),
});
