export type { Clock, Timer } from '../clock.js';
export type { Transport, RequestResult } from '../protocol/transport.js';
export type { EventKind, EventType, EventAction } from '../model/event-types.js';
export type { ErrorGroup, FailureCount } from '../model/error-groups.js';
export type { AuditEvent } from '../protocol/event-schemas.js';
export type { EventView } from '../protocol/events.js';
export { CompactedError, QuorateError, type ErrorCode } from '../protocol/errors.js';
export type {
  ClusterView,
  Explanation,
  LeaderResponse,
  NodeView,
  RetriedTask,
  SubmitResult,
  TaskRequest,
  TaskUpdate,
  PurgeFilter,
  TaskView,
} from '../protocol/schemas.js';
export { InvalidInputError } from '../protocol/handlers.js';
export type { ScheduleBody, ScheduleView } from '../protocol/schedule-schemas.js';
export type { Throughput } from '../protocol/overview-schemas.js';
export type { QueueOptions, QueueView } from '../protocol/queue-schemas.js';
export type { Verification } from '../protocol/manager-schemas.js';
export type { VerifyOptions } from './verify.js';
export type { Random } from '../random.js';
export type {
  ErrorGroupList,
  ErrorGroupRetry,
  FailureFilter,
  GetTaskOptions,
  NodeList,
  TaskFilter,
  TaskList,
} from './client.js';
export { type WaitOptions, WaitTimeoutError } from './wait.js';
export {
  type ClientMiddleware,
  type TaskOptions,
  QuorateClient,
  type QuorateClientOptions,
  type ScheduleOptions,
} from './quorate-client.js';
export { TaskFailedError, TasksRejectedError } from './errors.js';
export type { TypedTaskRequest } from './handler-types.js';
export type { EventOptions } from './events.js';
export type { LogOptions, LogChunk, LogOffset } from './logs.js';
export { createHttpTransport, type HttpTransportOptions } from './http-call.js';
export { AddressError } from './managers.js';
export type {
  TaskHandle,
  Workflow,
  WorkflowDependency,
  WorkflowOptions,
  WorkflowTaskOptions,
} from './workflow.js';
export type {
  SubmittedWorkflow,
  WorkflowGraph,
  WorkflowStep,
  WorkflowTask,
  WorkflowView,
} from '../protocol/workflow-schemas.js';
export { RolloutError, type RolloutOptions } from './services.js';
export type {
  ApplyResult,
  InstanceView,
  Manifest,
  ServiceDefinition,
  ServiceEndpoint,
  ServiceSummary,
  ServiceView,
} from '../protocol/service-schemas.js';
