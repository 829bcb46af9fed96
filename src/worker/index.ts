export { AddressError } from '../client/managers/check-addresses.js';
export type { Resources } from '../model/task.js';
export { type ErrorCode, QuorateError } from '../protocol/errors.js';
export {
  type CheckedHandler,
  type CheckpointOptions,
  type ChildrenOptions,
  type ChildTask,
  type DependencyResult,
  type DependencyTraces,
  type ErrorClass,
  type FailedChild,
  type Handler,
  type HandlerContext,
  type Handlers,
  InvalidInputError,
  type StandardSchema,
  type StartedChild,
  type StepContext,
  type StepOptions,
  type UndoContext,
} from '../protocol/handlers.js';
export type { Logger, LogLevel } from '../shared/logger.js';
export type { ContainerPolicy } from './executors/docker/policy.js';
export {
  type DelayOptions,
  NonRetryableError,
  PostponeError,
  RetryAfterError,
  SkipError,
  StoppedError,
  SuspendedError,
} from './executors/errors.js';
export { ISOLATION_MODES, type Isolation } from './executors/exec/launcher.js';
export {
  type BatchContext,
  type BatchedHandler,
  type BatchOptions,
  batched,
} from './executors/handler/batches/batched.js';
export { defineHandlers } from './executors/handler/handler.js';
export {
  type Middleware,
  type MiddlewareChain,
  type MiddlewareResult,
  withMiddleware,
} from './executors/handler/middleware.js';
export type { WorkerCloseOptions, WorkerOptions } from './options.js';
export type { FailedEvent, SucceededEvent, WorkerEvents, WorkerListener } from './tasks/events.js';
export { Worker, type WorkerStats } from './worker.js';
