export type { Leftover } from '../model/access/credentials.js';
export type { Alert, AlertCode } from '../model/alert.js';
export type { Retention, StoreCredentials, StoredBackup } from '../model/backups/store.js';
export type { EventAction, EventKind, EventType } from '../model/event-types.js';
export type { ErrorGroup, FailureCount } from '../model/tasks/error-groups.js';
export type {
  BackupStoreResponse,
  BackupStoreView,
  SetBackupStoreResult,
} from '../protocol/backups/store-schemas.js';
export type {
  RestorePlan,
  VolumeBackupStatus,
  VolumeDefinition,
} from '../protocol/backups/volume-schemas.js';
export { CompactedError, type ErrorCode, QuorateError } from '../protocol/errors.js';
export type { EventView } from '../protocol/events.js';
export { InvalidInputError } from '../protocol/handlers.js';
export type { ChannelDefinition, ChannelView, DeliveryView } from '../protocol/schemas/channels.js';
export type { ClusterView, LeaderResponse } from '../protocol/schemas/cluster.js';
export type { DeploymentView } from '../protocol/schemas/deployments.js';
export type { AuditEvent } from '../protocol/schemas/events.js';
export type { TerminalSize } from '../protocol/schemas/exec.js';
export type { Verification } from '../protocol/schemas/managers.js';
export type { NodeView } from '../protocol/schemas/nodes.js';
export type { QueueHistory } from '../protocol/schemas/overview.js';
export type { ProbationView } from '../protocol/schemas/probation.js';
export type {
  GroupLimitOptions,
  GroupView,
  QueueOptions,
  QueueView,
} from '../protocol/schemas/queues.js';
export type { ScheduleBody, ScheduleView } from '../protocol/schemas/schedules.js';
export type { SecretView, SetSecretsResult } from '../protocol/schemas/secrets.js';
export type {
  ApplyResult,
  InstanceView,
  Manifest,
  ServiceDefinition,
  ServiceEndpoint,
  ServiceSummary,
  ServiceView,
} from '../protocol/schemas/services.js';
export type {
  CheckpointView,
  Explanation,
  PurgeFilter,
  RetriedTask,
  SubmitResult,
  TaskRequest,
  TaskUpdate,
  TaskView,
} from '../protocol/schemas/tasks.js';
export type { ServiceUsage, TaskUsage, Usage } from '../protocol/schemas/usage.js';
export type { SetAsideView, VolumeDeletion, VolumeView } from '../protocol/schemas/volumes.js';
export type {
  SubmittedWorkflow,
  WorkflowTask,
  WorkflowView,
} from '../protocol/schemas/workflows.js';
export type { Transport } from '../protocol/transport.js';
export { InvalidPayloadError } from '../shared/payload.js';
export { TaskFailedError, TasksRejectedError } from './errors.js';
export type { EventOptions } from './events.js';
export type { TaskOptions, TypedTaskRequest } from './handler-types.js';
export type { List } from './list.js';
export { AddressError } from './managers/check-addresses.js';
export type { VerifyOptions } from './managers/verify-state.js';
export {
  type ClientMiddleware,
  QuorateClient,
  type QuorateClientOptions,
  type RunOptions,
} from './quorate-client.js';
export type { ApplicationsApi, ApplicationView, ApplyOptions } from './resources/applications.js';
export type { BackupStoreOptions, BackupsApi } from './resources/backups.js';
export type { CaApi } from './resources/ca.js';
export type { ChannelsApi } from './resources/channels.js';
export type { ClusterApi } from './resources/cluster.js';
export type { ManagersApi } from './resources/managers.js';
export type { NodesApi } from './resources/nodes.js';
export type { QueuesApi } from './resources/queues.js';
export type { SchedulesApi } from './resources/schedules.js';
export type { SecretsApi } from './resources/secrets.js';
export type { ServicesApi } from './resources/services.js';
export type { TokensApi } from './resources/tokens.js';
export type { VolumesApi, VolumeTaskOptions } from './resources/volumes.js';
export type { WorkflowsApi } from './resources/workflows.js';
export { DeploymentError, type DeploymentOptions } from './services/deployment.js';
export type { ExecOptions, ExecResult, ExecWriter } from './services/exec.js';
export { RolloutError, type RolloutOptions } from './services/rollout.js';
export type { StreamEvent, StreamOptions } from './stream.js';
export type {
  ErrorGroupList,
  FailureFilter,
  TaskFilter,
  TaskPage,
} from './task-calls.js';
export type { BulkFilter, BulkResult } from './tasks/bulk.js';
export { toTaskId } from './tasks/id.js';
export type { LogChunk, LogOffset, LogOptions } from './tasks/logs.js';
export { type GetTaskOptions, type WaitOptions, WaitTimeoutError } from './tasks/wait.js';
export { createHttpTransport, type HttpTransportOptions } from './transport/http-call.js';
export type {
  TaskHandle,
  Workflow,
  WorkflowDependency,
  WorkflowOptions,
  WorkflowTaskOptions,
} from './workflow.js';
