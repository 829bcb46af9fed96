import { INSTANCE_PROOF_VARIABLE } from '../model/node.ts';
import { TEMPORARY_VARIABLE } from './executors/executor.ts';

/**
 * How a worker behaves by default if it runs as the instance of a service
 * (docs/guides/services.md).
 */
export interface OwnInstance {
  readonly nodeId: string;
  /** The options for close(), chosen so that the worker has left before the instance is killed. */
  readonly timeout: number;
  readonly stopTimeout: number;
}

/**
 * This much of the instance's stop timeout is kept back from the drain. Half of it is for stopping
 * the remaining tasks, and the other half is for reporting them.
 */
const RESERVE_MS = 10_000;

/**
 * A worker must take no tasks in the instance in which a restore loads a dump. Its handlers would
 * see a database that is empty or half loaded, and the dump would then overwrite whatever they have
 * written.
 */
export const isInTemporaryInstance = (): boolean => process.env[TEMPORARY_VARIABLE] === '1';

/** Returns null unless this process is part of an instance. */
export function findOwnInstance(): OwnInstance | null {
  const { QUORATE_TASK_ID: id, QUORATE_STOP_TIMEOUT_MS: text } = process.env;
  const limitMs = Number(text);
  // The negated comparison also catches NaN, which results from a missing variable.
  if (id === undefined || !(limitMs >= 0)) return null;
  const reserveMs = Math.min(RESERVE_MS, Math.floor(limitMs / 2));
  return { nodeId: id.replace(':', '-'), timeout: limitMs - reserveMs, stopTimeout: reserveMs / 2 };
}

/** The field of a registration that names the instance, or null outside of an instance. */
export function describeOwnInstance() {
  const { QUORATE_TASK_ID: taskId, [INSTANCE_PROOF_VARIABLE]: proof } = process.env;
  const epoch = Number(process.env['QUORATE_EPOCH']);
  if (findOwnInstance() === null || !taskId || !(epoch >= 1)) return null;
  return { instance: { taskId, epoch, ...(proof && { proof }) } };
}
