/*
 * A *preflight* tests whether a new version of a service can start on this node, before a rollout
 * stops the old version. It tries the ports, the mounts and the image, but runs no instance.
 */

import type { PreflightOptions } from '../../model/service.ts';
import type { Assignment } from '../../protocol/schemas/workers.ts';
import { pause } from '../../shared/clock.ts';
import {
  createOutcome,
  type ExecutionOutcome,
  type Executor,
  type ExecutorHooks,
  failure,
  type RunningAttempt,
  stoppedBeforeStart,
} from '../executors/executor.ts';
import type { AttemptResources } from '../resources/attempt-resources.ts';
import type { InstanceHost } from './instance.ts';
import { waitUntilFree } from './ports.ts';

const WRITER_POLL_MS = 250;

/** The output of a success is the digest of the image, or empty. */
export function startPreflight(
  assignment: Assignment,
  executor: Executor,
  hooks: ExecutorHooks,
  resources: AttemptResources,
  host: InstanceHost,
): RunningAttempt {
  const stopping = new AbortController();
  const { signal } = stopping;
  let run: RunningAttempt | undefined;

  const runToEnd = async (): Promise<ExecutionOutcome> => {
    await checkPorts(assignment, host, signal);
    await checkMounts(assignment, host, signal);
    if (signal.aborted) return stoppedBeforeStart(signal.reason, assignment.timeout);

    run = executor.preflight?.(assignment, hooks, resources);
    // An executor without a preflight has nothing more to test.
    if (run === undefined) return createOutcome('succeeded', {});
    // Drop `rejected`, which would offer the task to another node. A preflight must test this node.
    const { rejected: _, ...outcome } = await run.done;
    return outcome;
  };

  return {
    done: runToEnd().catch((error: Error) => failure(error.message)),
    stop(reason, graceMs) {
      stopping.abort(reason);
      run?.stop(reason, graceMs);
    },
  };
}

async function checkPorts({ preflight, run }: Assignment, host: InstanceHost, signal: AbortSignal) {
  for (const port of (preflight as PreflightOptions).ports) {
    const address = await host.getAddress();
    const isPublished = run.type === 'container' && run.network !== 'host';
    const bound = isPublished ? await host.getBindAddress(address, port) : address;
    // Skip a port that an instance of this worker holds, such as the old version.
    if (!host.ports.isInUse(port.static as number))
      await waitUntilFree(port, bound ?? address, host.clock, signal);
  }
}

/**
 * Throws if another service keeps writing to one of the mounts. It waits for up to `maxWait`,
 * because the same deploy may take the directory away from that service, which needs time to stop.
 */
async function checkMounts(assignment: Assignment, host: InstanceHost, signal: AbortSignal) {
  const { service, maxWait } = assignment.preflight as PreflightOptions;
  const { run } = assignment;
  if (run.type !== 'container') return;

  const deadline = host.clock.nowMs() + maxWait;
  while (!signal.aborted) {
    const conflict = host.directories.describeConflictWithOthers(service, run.mounts ?? []);
    if (conflict === null) return;
    if (host.clock.nowMs() >= deadline) throw new Error(conflict);
    await pause(host.clock, WRITER_POLL_MS, signal);
  }
}
