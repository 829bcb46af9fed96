export type { Leftover } from '../model/access/credentials.ts';
export type { Alert, AlertCode } from '../model/alert.ts';
export type { Retention, StoreCredentials, StoredBackup } from '../model/backups/store.ts';
export type { EventAction, EventKind, EventType } from '../model/event-types.ts';
export type { ErrorGroup, FailureCount } from '../model/tasks/error-groups.ts';
export type { Duration } from '../model/text/durations.ts';
export type {
  BackupStoreResponse,
  BackupStoreView,
  SetBackupStoreResult,
} from '../protocol/backups/store-schemas.ts';
export type {
  RestorePlan,
  VolumeBackupStatus,
  VolumeDefinition,
} from '../protocol/backups/volume-schemas.ts';
export { CompactedError, type ErrorCode, QuorateError } from '../protocol/errors.ts';
export type { EventView } from '../protocol/events.ts';
export { InvalidInputError } from '../protocol/handlers.ts';
export type { ChannelDefinition, ChannelView, DeliveryView } from '../protocol/schemas/channels.ts';
export type { CheckpointView } from '../protocol/schemas/checkpoints.ts';
export type { ClusterView, LeaderResponse } from '../protocol/schemas/cluster.ts';
export type { DeploymentView } from '../protocol/schemas/deployments.ts';
export type { AuditEvent } from '../protocol/schemas/events.ts';
export type { TerminalSize } from '../protocol/schemas/exec.ts';
export type { Explanation } from '../protocol/schemas/explanation.ts';
export type { Verification } from '../protocol/schemas/managers.ts';
export type { NodeView } from '../protocol/schemas/nodes.ts';
export type { QueueHistory } from '../protocol/schemas/overview.ts';
export type { ProbationView } from '../protocol/schemas/probation.ts';
export type {
  GroupLimitOptions,
  GroupView,
  QueueOptions,
  QueueView,
} from '../protocol/schemas/queues.ts';
export type { ScheduleBody, ScheduleView } from '../protocol/schemas/schedules.ts';
export type { SecretView, SetSecretsResult } from '../protocol/schemas/secrets.ts';
export type {
  ApplyResult,
  InstanceView,
  Manifest,
  ServiceDefinition,
  ServiceEndpoint,
  ServiceSummary,
  ServiceView,
} from '../protocol/schemas/services.ts';
export type { PurgeFilter, RetriedTask, TaskUpdate } from '../protocol/schemas/task-changes.ts';
export type { SubmitResult, TaskRequest } from '../protocol/schemas/task-requests.ts';
export type { TaskCounts, TaskView } from '../protocol/schemas/tasks.ts';
export type { ServiceUsage, TaskUsage, Usage } from '../protocol/schemas/usage.ts';
export type { SetAsideView, VolumeDeletion, VolumeView } from '../protocol/schemas/volumes.ts';
export type {
  SubmittedWorkflow,
  WorkflowTask,
  WorkflowView,
} from '../protocol/schemas/workflows.ts';
export type { Transport } from '../protocol/transport.ts';
export { InvalidPayloadError } from '../shared/payload.ts';
export { TaskFailedError, TasksRejectedError } from './errors.ts';
export type { EventOptions } from './events.ts';
export { type PackOptions, packFiles } from './files/pack-files.ts';
export type { TaskOptions, TypedTaskRequest } from './handler-types.ts';
export type { List } from './list.ts';
export { AddressError } from './managers/check-addresses.ts';
export type { VerifyOptions } from './managers/verify-state.ts';
export {
  type ClientMiddleware,
  QuorateClient,
  type QuorateClientOptions,
  type RunOptions,
} from './quorate-client.ts';
export type { ApplicationsApi, ApplicationView, ApplyOptions } from './resources/applications.ts';
export type { BackupStoreOptions, BackupsApi } from './resources/backups.ts';
export type { CaApi } from './resources/ca.ts';
export type { ChannelsApi } from './resources/channels.ts';
export type { ClusterApi } from './resources/cluster.ts';
export type { ManagersApi } from './resources/managers.ts';
export type { NodesApi } from './resources/nodes.ts';
export type { QueuesApi } from './resources/queues.ts';
export type { SchedulesApi } from './resources/schedules.ts';
export type { SecretsApi } from './resources/secrets.ts';
export type { ServicesApi } from './resources/services.ts';
export type { TokensApi } from './resources/tokens.ts';
export type { VolumesApi, VolumeTaskOptions } from './resources/volumes.ts';
export type { WorkflowsApi } from './resources/workflows.ts';
export { DeploymentError, type DeploymentOptions } from './services/deployment.ts';
export type { ExecOptions, ExecResult, ExecWriter } from './services/exec.ts';
export { RolloutError, type RolloutOptions } from './services/rollout.ts';
export type { StreamEvent, StreamOptions } from './stream.ts';
export type {
  ErrorGroupList,
  FailureFilter,
  TaskFilter,
  TaskPage,
} from './task-calls.ts';
export type { BulkFilter, BulkResult } from './tasks/bulk.ts';
export type { FilesOptions } from './tasks/files.ts';
export { toTaskId } from './tasks/id.ts';
export type { LogChunk, LogOffset, LogOptions } from './tasks/logs.ts';
export { type GetTaskOptions, type WaitOptions, WaitTimeoutError } from './tasks/wait.ts';
export { createHttpTransport, type HttpTransportOptions } from './transport/http-call.ts';
export type {
  TaskHandle,
  Workflow,
  WorkflowDependency,
  WorkflowOptions,
  WorkflowTaskOptions,
} from './workflow.ts';
