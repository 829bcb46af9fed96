/*
 * Watches the ports of the temporary instance that loads or checks a dump (temporary-instance.ts).
 * A program must not open a port at which clients could reach it, and a container is not ready
 * before it has opened a port.
 */
import type { HealthCheck } from '../../model/service.ts';
import type { Assignment } from '../../protocol/schemas/workers.ts';
import { pause } from '../../shared/clock.ts';
import type { Executor, StartedContainer } from '../executors/executor.ts';
import type { PortBinding } from '../resources/attempt-resources.ts';
import { checkTcp } from '../services/checks.ts';
import type { VolumeTaskContext } from './context.ts';
import { type OpenSandbox, parseListeningPorts } from './sandbox.ts';

const POLL_MS = 100;
const CONNECT_MS = 1000;
const EXEC_MS = 30_000;

export const TCP_TABLES = ['/proc/net/tcp', '/proc/net/tcp6'];
/** `cat` in plain shell, because an image with init scripts has a shell, but may lack `cat`. */
const PRINT_FILES = 'for file do while read -r line; do echo "$line"; done < "$file"; done';

/** A port has a `protocol` only if that is not TCP. */
const isTcp = ({ protocol }: { readonly protocol?: unknown }): boolean => !protocol;

async function isListening(
  { instanceHost }: VolumeTaskContext,
  host: string,
  port: number,
): Promise<boolean> {
  const giveUp = new AbortController();
  const timer = instanceHost.clock.after(CONNECT_MS, () => giveUp.abort());
  const problem = await checkTcp({ host, port }, false, instanceHost.clock, giveUp.signal);
  timer.cancel();
  return problem === null;
}

/**
 * Throws if the temporary instance listens on one of the service's static ports. A program can
 * ignore the random ports that it is given, and clients would then reach the half-loaded database.
 * `network` is the sandbox whose network the program uses, or null for the network of the node.
 */
export async function refuseStaticPorts(
  context: VolumeTaskContext,
  { run, instance }: Assignment,
  network: OpenSandbox | null,
): Promise<void> {
  if (run.type !== 'exec') return;
  const isOpen = async (port: number): Promise<boolean> => {
    if (network !== null) return network.listPorts().includes(port);
    if (await isListening(context, '127.0.0.1', port)) return true;
    return isListening(context, await context.instanceHost.getAddress(), port);
  };

  for (const { name, static: port } of instance?.ports.filter(isTcp) ?? []) {
    if (port && (await isOpen(port)))
      throw new Error(
        `the temporary instance listens on the static port ${port}, where clients would reach a half-loaded database. Make the program use \${ports.${name}} instead of the number, apply the file, and restore again`,
      );
  }
}

/** Whether the container is known to listen on none of these ports. */
async function areAllClosed(
  context: VolumeTaskContext,
  { address, exec }: StartedContainer,
  ports: readonly number[],
): Promise<boolean> {
  if (address !== null) {
    const open = await Promise.all(ports.map((port) => isListening(context, address, port)));
    return !open.includes(true);
  }

  const giveUp = new AbortController();
  const timer = context.instanceHost.clock.after(EXEC_MS, () => giveUp.abort());
  const signal = AbortSignal.any([context.signal, giveUp.signal]);

  // The ports of an offline container can only be seen from within, and only if its image has sh.
  const argv = ['sh', '-c', PRINT_FILES, 'sh', ...TCP_TABLES];
  const result = await exec(argv, signal, () => {}).catch(() => null);
  timer.cancel();

  // `local_address` is a heading in these tables.
  const hasReadTables = result !== null && /local_address/.test(result.output);
  if (!hasReadTables) return false;
  return !parseListeningPorts(result.output).some((port) => ports.includes(port));
}

/**
 * Delays the checks of a container until one of its ports is open. On an empty volume, the images
 * of PostgreSQL and MariaDB first start a server without TCP, and run their init scripts. That
 * server passes a check such as `pg_isready`, but is stopped a moment later.
 */
export function waitingForPorts(
  context: VolumeTaskContext,
  executor: Executor,
  check: HealthCheck | null,
  serviceAssignment: Assignment,
): Executor {
  const { clock } = context.instanceHost;
  const servesPorts =
    serviceAssignment.run.type === 'container' && serviceAssignment.run.network !== 'none';
  return {
    start(assignment, hooks, resources) {
      let hasEnded = false;
      const waitForPorts = async (container: StartedContainer): Promise<void> => {
        const bindings = resources?.instance?.ports ?? [];
        const declared = bindings.filter(isTcp).map(({ port }) => port);
        const ports = [...declared, ...(container.exposedPorts ?? [])];
        const expectsOpenPort = servesPorts && ports.length > 0;

        // An image may expose a port that this service never opens, so the wait has a limit.
        const untilMs = clock.nowMs() + (assignment.instance?.healthyDeadline ?? 0);
        while (expectsOpenPort && !hasEnded && clock.nowMs() < untilMs) {
          if (!(await areAllClosed(context, container, ports))) break;
          await pause(clock, POLL_MS, context.signal);
          if (context.signal.aborted) return;
        }

        const healthCheck = toPrivateCheck(check ?? container.healthCheck, bindings);
        if (!hasEnded) hooks.onStarted?.({ ...container, healthCheck });
      };

      const onStarted = (container?: StartedContainer): void => {
        if (container === undefined) hooks.onStarted?.();
        else void waitForPorts(container);
      };
      const run = executor.start(assignment, { ...hooks, onStarted }, resources);
      void run.done.then(() => {
        hasEnded = true;
      });
      return run;
    },
  };
}

/** Turns a check of a published port into a check at the container's own address. */
function toPrivateCheck(
  check: HealthCheck | null,
  ports: readonly PortBinding[],
): StartedContainer['healthCheck'] {
  // Without a check it is enough that `waitingForPorts` has found an open port.
  if (check === null) return { type: 'none', startPeriod: 0 };
  if (!('port' in check)) return { ...check, startPeriod: 0 };
  return {
    ...check,
    port: ports.find(({ name }) => name === check.port)?.port ?? check.port,
    startPeriod: 0,
  };
}
