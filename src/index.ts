/** The main exports of the package. HTTP, WebSockets and other parts are loaded on first use. */
export {
  InvalidInputError,
  type CheckedHandler,
  type Handler,
  type HandlerContext,
  type Handlers,
  type StandardSchema,
} from './protocol/handlers.js';
export { CompactedError, type ErrorCode, QuorateError } from './protocol/errors.js';
export type { ScheduleView } from './protocol/schedule-schemas.js';
export type { NodeView, SubmitResult, TaskRequest, TaskView } from './protocol/schemas.js';
export { type WaitOptions, WaitTimeoutError } from './client/wait.js';
export type { TypedTaskRequest } from './client/handler-types.js';
export { TaskFailedError, TasksRejectedError } from './client/errors.js';
export {
  type TaskOptions,
  QuorateClient,
  type QuorateClientOptions,
  type ScheduleOptions,
} from './client/quorate-client.js';
export { defineHandlers, StoppedError } from './worker/executors/handler/handler.js';
export { NonRetryableError } from './worker/executors/errors.js';
export type { WorkerOptions } from './worker/options.js';
export { Worker } from './worker/worker.js';
