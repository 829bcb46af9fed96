import { Type } from 'typebox';
import * as backups from '../backups/store-schemas.ts';
import * as access from '../schemas/access.ts';
import * as alerts from '../schemas/alerts.ts';
import * as channels from '../schemas/channels.ts';
import * as cluster from '../schemas/cluster.ts';
import { Closed, Duration, Id, Query, TargetsResponseSchema } from '../schemas/common.ts';
import * as events from '../schemas/events.ts';
import * as managers from '../schemas/managers.ts';
import * as overview from '../schemas/overview.ts';
import * as usage from '../schemas/usage.ts';
import {
  Consistency,
  ConsistencyQuery,
  Cursor,
  Limit,
  PageFields,
  RevisionSchema,
  type SomeRows,
} from './common.ts';

const ViewpointQuery = Query({
  view: Type.Enum(['own', 'leader'], {
    description:
      "With `leader`, a follower asks the leader and returns the leader's response, if the leader can be reached",
  }),
});

export const CLUSTER_CONTRACTS = {
  getLeader: {
    query: Query({ cluster: Type.String({ maxLength: 128 }) }),
    response: cluster.LeaderResponseSchema,
  },
  getManager: { response: managers.ManagerIdentitySchema },
  listManagers: { response: managers.ManagersResponseSchema },
  joinCluster: { body: managers.JoinBodySchema, response: managers.JoinResponseSchema },
  removeManager: { response: managers.ManagerViewSchema },
  promoteManager: { response: managers.ManagerViewSchema },
  demoteManager: { response: managers.ManagerViewSchema },
  moveManager: { body: managers.MoveManagerBodySchema, response: managers.ManagerViewSchema },
  transferLeadership: { response: managers.ManagerViewSchema },
  okToStopManager: { response: managers.OkToStopResponseSchema },
  startVerification: { response: managers.VerificationSchema },
  getVerification: { response: managers.VerificationSchema },
  getSettings: { response: cluster.SettingsViewSchema },
  updateSettings: { body: cluster.SettingsBodySchema, response: cluster.SettingsViewSchema },
  finishUpgrade: { response: cluster.ClusterVersionSchema },
  getCluster: { query: ViewpointQuery, response: cluster.ClusterViewSchema },
  getAlerts: { query: ViewpointQuery, response: alerts.AlertsResponseSchema },
  getOverview: { query: ConsistencyQuery, response: overview.OverviewSchema },
  getThroughput: {
    query: Query({
      queue: Id,
      range: Type.Enum(overview.THROUGHPUT_RANGES),
      consistency: Consistency,
    }),
    response: overview.ThroughputSchema,
  },
  getUsage: { query: usage.UsageQuerySchema, response: usage.UsageSchema },
  listTargets: { response: TargetsResponseSchema },
  getBackup: { query: Query({ id: Id }), response: null },
  getBackupStore: { response: backups.BackupStoreResponseSchema },
  setBackupStore: {
    body: backups.SetBackupStoreBodySchema,
    response: backups.SetBackupStoreResultSchema,
  },
  removeBackupStore: { response: backups.BackupStoreResponseSchema },
  probeBackupStore: {
    body: backups.ProbeStoreBodySchema,
    response: backups.ProbeStoreResultSchema,
  },
  createBackup: {
    query: Query({
      revision: Type.Integer({ minimum: 0, maximum: Number.MAX_SAFE_INTEGER }),
      wait: Duration('wait', 'How long to wait for the backup'),
    }),
    response: backups.CreateBackupResultSchema,
  },
  listBackups: {
    query: Query({ id: Id, limit: Limit, cursor: Cursor }),
    response: backups.BackupsResponseSchema,
  },
  deleteBackup: { response: RevisionSchema },
  setRecoveryKey: { body: access.RecoveryKeyBodySchema, response: RevisionSchema },
  listChannels: { response: channels.ChannelsResponseSchema },
  putChannel: { body: channels.ChannelDefinitionSchema, response: channels.ChannelViewSchema },
  removeChannel: { response: RevisionSchema },
  testChannel: { response: channels.DeliveryViewSchema },
  muteChannels: { body: channels.MuteBodySchema, response: channels.MuteResponseSchema },
  listAuditEvents: {
    query: Query({
      ...events.EventFilterFields,
      /**
       * `users` lists only the changes that people have made, except submits. These are kept
       * longer.
       */
      of: Type.Enum(['everything', 'users']),
      since: Type.Integer({ minimum: 0, maximum: Number.MAX_SAFE_INTEGER }),
      ...PageFields,
    }),
    response: events.AuditResponseSchema,
  },
  watchEvents: {
    query: Closed({
      ...events.EventFilterFields,
      /** The cursor of the last known event. Without `after` or `since`, the stream begins now. */
      after: Cursor,
      /** The time at which to begin if `after` is not given, in milliseconds since 1970. */
      since: Type.Optional(Type.Integer({ minimum: 0, maximum: Number.MAX_SAFE_INTEGER })),
      /** With `no` the stream ends after the newest event. */
      follow: Type.Optional(Type.Enum(['yes', 'no'])),
    }),
    response: null,
  },
  createLogin: {
    response: Type.Object({ credential: Type.String(), expiresAt: Type.Integer() }),
  },
  deleteLogin: { response: Type.Object({}) },
  whoAmI: { response: access.CallerSchema },
  getCa: { response: access.CaResponseSchema },
  issueCertificate: {
    body: access.CertificateBodySchema,
    response: access.CertificateResponseSchema,
  },
  createNodeToken: { body: access.NodeTokenBodySchema, response: RevisionSchema },
  recordCertificate: { body: access.RecordCertificateBodySchema, response: RevisionSchema },
  rotateCa: { response: access.CaResponseSchema },
  pruneCa: {
    query: Query({
      force: Type.Enum(['true', 'false'], {
        description: 'Removes the old CAs even if that will lock out managers, workers or tokens',
      }),
    }),
    response: access.CaResponseSchema,
  },
  listTokens: {
    response: Type.Object({ tokens: Type.Array(access.TokenViewSchema) }),
  },
  createToken: { body: access.CreateTokenBodySchema, response: access.CreatedTokenSchema },
  createAgentToken: {
    body: access.CreateAgentTokenBodySchema,
    response: access.CreatedTokenSchema,
  },
  revokeToken: { response: access.RevocationSchema },
} as const satisfies SomeRows;
