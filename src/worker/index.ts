export { AddressError } from '../client/managers/check-addresses.ts';
export type { Resources } from '../model/task.ts';
export { type ErrorCode, QuorateError } from '../protocol/errors.ts';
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
} from '../protocol/handlers.ts';
export type { Logger, LogLevel } from '../shared/logger.ts';
export type { ContainerPolicy } from './executors/docker/policy.ts';
export {
  type DelayOptions,
  NonRetryableError,
  PostponeError,
  RetryAfterError,
  SkipError,
  StoppedError,
  SuspendedError,
} from './executors/errors.ts';
export { ISOLATION_MODES, type Isolation } from './executors/exec/launcher.ts';
export {
  type BatchContext,
  type BatchedHandler,
  type BatchOptions,
  batched,
} from './executors/handler/batches/batched.ts';
export { defineHandlers } from './executors/handler/handler.ts';
export {
  type Middleware,
  type MiddlewareChain,
  type MiddlewareResult,
  withMiddleware,
} from './executors/handler/middleware.ts';
export type { WorkerCloseOptions, WorkerOptions } from './options.ts';
export type { FailedEvent, SucceededEvent, WorkerEvents, WorkerListener } from './tasks/events.ts';
export { Worker, type WorkerStats } from './worker.ts';
