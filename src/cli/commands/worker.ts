/** `quorate worker` runs a worker until it is stopped. lib/flags/worker.ts checks its flags. */

import { Command, Option } from 'commander';
import { pluralize } from '../../model/text/counts.ts';
import { nameOf } from '../../protocol/flag-names.ts';
import { EXIT, ExitError, formatError, invalidConfig, UsageError } from '../../terminal/exit.ts';
import { continueOnOutputError, printResult, printStderr } from '../../terminal/output.ts';
import { tokenFileOption } from '../../terminal/token-file.ts';
import { getDefaultSlots } from '../../worker/create-handlers.ts';
import { warnIfReadable } from '../../worker/executors/exec/exec-user.ts';
import { ISOLATION_MODES } from '../../worker/executors/exec/launcher.ts';
import { claimDescendants } from '../../worker/executors/exec/stop-scope.ts';
import type { WorkerOptions } from '../../worker/options.ts';
import { findOwnInstance } from '../../worker/own-instance.ts';
import { isRestartSignal } from '../../worker/signals.ts';
import { collect, managersOption } from '../lib/command.ts';
import { addServiceOptions, configurable } from '../lib/config/configuration.ts';
import {
  type Flags,
  type parseNodeFlags,
  parseWorkerFlags,
  runsInMainThread,
  toHandlersUrl,
} from '../lib/flags/worker.ts';
import { type ShutdownReason, STOP_EXTRA_MS, stopWithin } from '../lib/processes/lifetime.ts';
import { serviceManager } from '../lib/processes/sd-notify.ts';

export const command = (): Command => configurable(createCommand(), serve);

/** Creates the command without its action, so that `quorate agent` can reuse its options. */
export function createCommand(): Command {
  const worker = new Command('worker')
    .description(
      'A worker serves one node of the cluster and runs the tasks of that node. On SIGTERM it waits for its tasks, returns the unfinished tasks to the cluster, and stops. The containers of services keep running for the next worker, unless the signal is SIGINT.',
    )
    .addOption(managersOption())
    .addOption(tokenFileOption())
    .option('--node <id>', 'the id of the node that this worker serves (default: the host name)')
    .option(
      '--label <name=value>',
      'a label of the node, which the constraints of tasks can select; may be repeated',
      collect,
    )
    .option(
      '--cpu <amount>',
      'how many cores the node offers, such as 4, 0.5 or 500m (default: all)',
    )
    .option(
      '--memory <amount>',
      'how much memory the node offers, such as 8192MiB or 8GiB. This also limits the memory of all its programs together (default: all memory except a reserve)',
    )
    .option(
      '--max-processes <n>',
      'the maximum number of processes and threads in one task (default: 4096)',
    )
    .option(
      '--exec-user <user>',
      'the name or id of the user that programs run as. The worker must run as root for this (default: quorate-task if that user exists, or else nobody; see docs/guides/worker.md)',
    )
    .option(
      '--data-dir <directory>',
      "the directory for the worker's identity and logs (default: /var/lib/quorate for root, else ~/.local/state/quorate)",
    )
    .option(
      '--image-retention <duration>',
      'how long to keep an image that this worker has pulled after its last use. An image that is still needed is not removed (default: 1h)',
    )
    .option(
      '--max-log-size <size>',
      'how much disk space the logs of tasks may use under --data-dir. A log is stored there if it is longer than 64KiB, or if its task asks to keep it. Collected files may use as much again. 0 stores neither (default: a tenth of the disk for each, but at most 1GiB for logs)',
    )
    .option(
      '--print-task-output',
      "also print the output of tasks to stdout, as JSON lines with the task's id, for a log collector",
    )
    .option(
      '--device <kind=ids>',
      'devices that the node offers, such as gpu=0,1,2,3. Each device serves one task at a time; may be repeated (default: the GPUs that nvidia-smi lists)',
      collect,
    )
    .option('--secrets <directory>', 'a directory with a file for each secret that tasks may use')
    .option(
      '--volumes <directory>',
      "the directory for the node's volumes (default: inside --data-dir)",
    )
    .option(
      '--slots <n>',
      'how many tasks the worker runs at once (default: for each --handlers, 10, or as many as --threads or --processes can run)',
    )
    .option(
      '--handlers <file>',
      'where to find handlers: a module whose default export is defineHandlers({...}), a Python file, a Python module such as shop.tasks, or a program that provides handlers; may be repeated',
      collect,
    )
    .option(
      '--threads <n>',
      'run the handlers in n threads, each with one task at a time, so that no handler blocks the others',
    )
    .option(
      '--processes <n>',
      'how many processes to start for each Python file or program in --handlers. A process runs one task at a time, unless its code asks for more (default: one per core, at most --slots)',
    )
    .option(
      '--max-tasks-per-process <n>',
      'replace each of those processes after n tasks, which helps with code that leaks memory (default: never)',
    )
    .option(
      '--python <interpreter>',
      'the interpreter for Python files, such as .venv/bin/python (default: python3)',
    )
    .option(
      '--allow <what>',
      'what tasks may run in addition to handlers: exec (programs on this machine) or container. Use handlers to allow nothing else. May be repeated (default: everything if all managers are on this machine, or else only handlers)',
      collect,
    )
    .option(
      '--allow-mount <directory>',
      'a directory from which containers may mount files and folders; may be repeated',
      collect,
    )
    .option(
      '--allow-user <user>',
      "a user that containers may run as, such as 1000:1000. The word image allows each image's own user. Unless you allow image, a task that names no user runs as the first allowed user; may be repeated",
      collect,
    )
    .option(
      '--allow-network <name>',
      "a network that containers may use, in addition to none and the engine's default network; may be repeated",
      collect,
    )
    .option(
      '--allow-ulimit <name=max>',
      'the highest value that containers may set for a ulimit, such as nofile=65535, or memlock=-1 for unlimited; may be repeated',
      collect,
    )
    .option(
      '--grant <grant>',
      'an additional privilege that containers may have: cap=NET_ADMIN, device=/dev/fuse, sysctl=NAME, group=GROUP, label=NAME, label=PREFIX* or privileged. Some grants give root access to this machine: see SECURITY.md; may be repeated',
      collect,
    )
    .option(
      '--allow-port <port>',
      'a port below 1024 that services may use as a static port; may be repeated',
      collect,
    )
    .option(
      '--allow-service-exec',
      'allow quorate services exec to run commands in the instances on this node',
    )
    .option(
      '--docker-host <socket>',
      'the unix socket of the container engine (default: DOCKER_HOST, or else the socket of Docker or Podman)',
    )
    .addOption(
      new Option(
        '--isolation <mode>',
        'how the worker tracks all processes of a command, so that it can end them when the task ends: see docs/guides/worker.md#process-isolation (default: the best mode that works on this machine)',
      ).choices(ISOLATION_MODES),
    )
    .option('--insecure', 'allow connections without TLS to managers that are not on loopback')
    .option(
      '--max-block <duration>',
      'how long a handler without a timeout may block the event loop (compute without an await, or wait in execSync) before the worker exits',
      '5m',
    )
    .option(
      '--prefetch',
      'accept up to 16 tasks beyond --slots while its handlers are quick, and return those that wait for 100 ms (default: on; --no-prefetch turns it off)',
    )
    .option(
      '--advertise <host>',
      'the address at which others reach the instances of services on this node (default: the address from which the worker reaches the managers)',
    )
    .option(
      '--bind-address <ip>',
      'the IP address on which the containers of services publish their ports (default: the advertised address)',
    )
    .option(
      '--port-range <first-last>',
      'the ports for the instances of services (default: 20000-32000)',
    )
    .option('--listen-metrics <host:port>', 'serve /metrics, /healthz and /readyz at this address')
    .option(
      '--drain-timeout <duration>',
      'how long running tasks may continue after SIGTERM. Tasks that are still unfinished then go back to the cluster',
      // A worker that runs as an instance of a service must drain within that instance's stop
      // timeout.
      `${(findOwnInstance()?.timeout ?? 10_000) / 1000}s`,
    );
  return addServiceOptions(worker);
}

/** For `quorate config check`. */
export async function check(flags: Flags): Promise<string> {
  const { options } = parseWorkerFlags(flags);
  return `Worker ${options.nodeId} connects to ${options.managers.join(', ')}, ${describeWork(options, flags)}.`;
}

export function describeWork(
  options: ReturnType<typeof parseNodeFlags>['options'],
  flags: Pick<Flags, 'handlers' | 'threads'>,
): string {
  const { handlers } = flags;
  // The check loads no module, so `{}` stands for the handlers that the main thread would load.
  const sources = (handlers ?? [])
    .map(toHandlersUrl)
    .map((file) => (runsInMainThread(file, flags) ? {} : file));
  const { slots = getDefaultSlots({ ...options, handlers: sources }) } = options.capacity;

  const kinds: string[] = [];
  if (options.exec) kinds.push('programs');
  if (options.containers !== false) kinds.push('containers');
  if (handlers !== undefined) kinds.push(`the handlers of ${handlers.join(', ')}`);
  const runs = kinds.join(' and ') || 'nothing';
  return `runs ${runs}, and has ${pluralize(slots, 'slot')}`;
}

type HandlerFlags = Pick<Flags, 'handlers' | 'threads' | 'flagNames'>;

const toHandlersError = (
  flags: HandlerFlags,
  error: Error,
  path = flags.handlers?.join(', '),
): UsageError =>
  new UsageError(`${nameOf(flags, '--handlers')} ${path}: ${error.message}`, 'invalidHandlers');

/**
 * Returns the worker's option for --handlers. Threads and processes load their files themselves.
 */
export async function loadHandlerFiles(
  files: readonly URL[],
  flags: HandlerFlags & Pick<Flags, 'logLevel'>,
): Promise<Pick<WorkerOptions, 'handlers'>> {
  if (files.length === 0) return {};

  const { loadHandlers } = await import('../../worker/executors/handler/load-handlers.ts');
  const handlers = [];
  for (const [index, file] of files.entries()) {
    try {
      handlers.push(runsInMainThread(file, flags) ? await loadHandlers(file) : file);
    } catch (error) {
      throw toHandlersError(flags, error as Error, flags.handlers?.[index]);
    }
  }

  if (files.some((file) => runsInMainThread(file, flags))) {
    const { logOwnerlessRejections } = await import('../../worker/executors/handler/faults.ts');
    const { stderrLogger } = await import('../../shared/logger.ts');
    logOwnerlessRejections(stderrLogger(flags.logLevel));
  }
  return { handlers };
}

/** Creates the worker without starting it, and waits until it knows what it can run. */
async function createWorker(flags: Flags, { options, files }: ReturnType<typeof parseWorkerFlags>) {
  // The worker's code takes a while to load, so import it only after the flags have been checked.
  const { Worker } = await import('../../worker/index.ts');
  const handlers = await loadHandlerFiles(files, flags);
  // If this worker runs as an instance of a service, the instance's stop signal must not reach the
  // worker's own tasks. The claim sets the name of the process, so it must come after the handlers
  // have loaded, because they may set `process.title`.
  if (findOwnInstance() !== null) claimDescendants();

  const { stderrLogger, withCurrentFields } = await import('../../shared/logger.ts');
  // The worker needs the logger first, and its node may get another id when it registers.
  let getNode = (): string => options.nodeId;
  const logger = withCurrentFields(stderrLogger(flags.logLevel), () => ({ node: getNode() }));
  const worker = new Worker({ ...options, ...handlers, logger });
  getNode = () => worker.nodeId;
  if (worker.execUser !== null && flags.tokenFile !== undefined)
    warnIfReadable(worker.execUser, flags.tokenFile, logger);

  const isolation = await worker.isolation.catch(async (error: Error) => {
    await worker.close();
    throw invalidConfig(
      `${nameOf(flags, '--isolation')} ${flags.isolation ?? ''}: ${error.message}`,
    );
  });
  const names = await worker.handlers.catch(async (error: Error) => {
    await worker.close();
    throw toHandlersError(flags, error);
  });
  return { worker, isolation, handlerNames: names };
}

function announceReady(
  flags: Flags,
  { worker, isolation, handlerNames }: Awaited<ReturnType<typeof createWorker>>,
  exec: boolean,
): void {
  const { nodeId: node, runsContainers: containers } = worker;
  const capabilities: string[] = [];
  if (isolation !== null) capabilities.push(`commands, each in its own process ${isolation}`);
  if (containers) capabilities.push('containers');
  capabilities.push(...handlerNames);

  printResult(
    flags,
    { event: 'ready', node, handlers: handlerNames, exec, containers, isolation, pid: process.pid },
    `worker ${node} is registered (runs ${capabilities.join(', ') || 'nothing'})`,
  );
}

/**
 * Runs the worker until `stopped` resolves or the worker fails. Either can happen before the worker
 * has registered. Until `onStarted` is called, a signal simply ends the process.
 */
async function serve(
  flags: Flags,
  stopped: Promise<ShutdownReason>,
  onStarted: () => void,
): Promise<void> {
  // With 'own', a broken stdout does not change the exit code.
  continueOnOutputError('the worker keeps running', 'own');
  const parsed = parseWorkerFlags(flags);
  const { drainTimeoutMs } = parsed;
  const { nodeId: node, managers, exec } = parsed.options;
  const created = await createWorker(flags, parsed);
  const { worker } = created;

  printResult(
    flags,
    { event: 'starting', node, pid: process.pid },
    `worker ${node} connects to ${managers.join(', ')}`,
  );
  const systemd = serviceManager();
  systemd.status(`connects to ${managers.join(', ')}`);

  // From now on the worker may adopt containers, so a signal must stop it in an orderly way.
  onStarted();
  const started = worker.start().then(() => 'started' as const);
  const first = await Promise.race([started, stopped, worker.failed]);
  if (first === 'started') {
    systemd.status(`registered as ${worker.nodeId}`);
    announceReady(flags, created, exec);
  }

  const reason = first === 'started' ? await Promise.race([stopped, worker.failed]) : first;
  systemd.stopping();
  stopWithin(() => drainTimeoutMs + worker.stopTimeoutMs + STOP_EXTRA_MS, `worker ${node}`);
  if (reason instanceof Error) printStderr(formatError(reason));
  // A start that is still under way may reject when the worker closes.
  started.catch(() => {});
  await worker.close({
    timeout: drainTimeoutMs,
    stopTimeout: findOwnInstance()?.stopTimeout ?? Number.POSITIVE_INFINITY,
    keepContainers: isRestartSignal(String(reason)),
  });

  if (reason instanceof Error) throw new ExitError(EXIT.failed);
  printResult(flags, { event: 'stopped', node, reason }, `worker ${node} stopped (${reason})`);
}
