import { existsSync, readdirSync, statSync } from 'node:fs';
import { isIP } from 'node:net';
import { hostname } from 'node:os';
import { isAbsolute, resolve } from 'node:path';
import { pathToFileURL } from 'node:url';
import { Command, Option } from 'commander';
import { isWindows } from '../../../system/platform.js';
import { isLoopback } from '../../client/loopback.js';
import { nodeId } from '../../model/ids.js';
import { GRANT_ADVICE, parseGrant } from '../../model/options/engine.js';
import { ULIMIT_PATTERN } from '../../model/options/ulimits.js';
import { nameOf } from '../../protocol/flag-names.js';
import { EXIT, ExitError, formatError, invalidConfig, UsageError } from '../../terminal/exit.js';
import { continueOnOutputError, pluralize, printStderr } from '../../terminal/output.js';
import { baseUrlFor, readJoinCredentials, tokenFileOption } from '../../terminal/token-file.js';
import { rejectOnWindows } from '../../worker/create-executors.js';
import { getDefaultSlots, runsInProcesses } from '../../worker/create-handlers.js';
import { getDefaultDataDir, hasCertificate } from '../../worker/data-dir.js';
import type { ContainerPolicy } from '../../worker/executors/docker/policy.js';
import { chooseExecUser, warnIfReadable } from '../../worker/executors/exec/exec-user.js';
import { ISOLATION_MODES, type Isolation } from '../../worker/executors/exec/launcher.js';
import { claimDescendants } from '../../worker/executors/exec/stop-scope.js';
import { isHost, isPortRange, type WorkerOptions } from '../../worker/options.js';
import { findOwnInstance } from '../../worker/own-instance.js';
import { isRestartSignal } from '../../worker/signals.js';
import { collect, managersOption } from '../lib/command.js';
import { addServiceOptions, configurable, type ServiceFlags } from '../lib/config/configuration.js';
import { announce, type ShutdownReason, STOP_EXTRA_MS, stopWithin } from '../lib/lifetime.js';
import {
  omitUndefined,
  parseCpuMillis,
  parseDeviceIds,
  parseDurationFlag,
  parseEndpointFlag,
  parseId,
  parseInteger,
  parseManagerAddresses,
  parseMemoryMiB,
  parseOptional,
  parsePairs,
  parseSizeBytes,
} from '../lib/parse.js';
import { serviceManager } from '../lib/sd-notify.js';

export interface Flags extends ServiceFlags {
  managers: string;
  node?: string;
  label?: string[];
  cpu?: string;
  memory?: string;
  device?: string[];
  secrets?: string;
  volumes?: string;
  slots?: string;
  maxLogSize?: string;
  printTaskOutput?: boolean;
  imageRetention?: string;
  threads?: string;
  dataDir?: string;
  handlers?: string[];
  processes?: string;
  maxTasksPerProcess?: string;
  python?: string;
  allow?: string[];
  allowMount?: string[];
  allowUser?: string[];
  allowNetwork?: string[];
  allowUlimit?: string[];
  grant?: string[];
  allowPort?: string[];
  allowServiceExec?: boolean;
  execUser?: string;
  maxProcesses?: string;
  dockerHost?: string;
  isolation?: Isolation;
  insecure?: boolean;
  tokenFile?: string;
  drainTimeout: string;
  maxBlock: string;
  prefetch?: boolean;
  listenMetrics?: string;
  advertise?: string;
  bindAddress?: string;
  portRange?: string;
}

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
      'how much disk space the logs of tasks may use under --data-dir. A log is stored there if it is longer than 64KiB, or if its task asks to keep it. 0 stores no logs (default: 1GiB, or a tenth of the disk if that is less)',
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
      'where to find handlers: a module whose default export is defineHandlers({...}) from quorate/worker, a Python file, a Python module such as shop.tasks, or a program that provides handlers; may be repeated',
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
        'how the worker tracks all processes of a command, so that it can end them when the task ends: see docs/reference/node-rules.md (default: the best mode that works on this machine)',
      ).choices(ISOLATION_MODES),
    )
    .option('--insecure', 'allow connections without TLS to managers that are not on loopback')
    .option(
      '--max-block <duration>',
      'how long a handler without a timeout may block the event loop (compute without an await) before the worker exits',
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
      `${(findOwnInstance()?.timeout ?? 10_000) / 1000}s`,
    );
  return addServiceOptions(worker);
}

function checkReadable(directory: string, flag: string): string {
  try {
    readdirSync(directory);
    return directory;
  } catch (error) {
    throw invalidConfig(
      `${flag} ${directory}: not a directory that this worker can read (${(error as NodeJS.ErrnoException).code})`,
    );
  }
}

function checkExecUser(user: string, flag: string): string {
  try {
    chooseExecUser(user, false);
    return user;
  } catch (error) {
    throw invalidConfig(`${flag} ${user}: ${(error as Error).message}`);
  }
}

/**
 * A worker needs its token only to get its first certificate, so the token's file may be gone by
 * the next start. Returns the managers if the file is gone and the certificate is there, or else
 * null.
 */
function findJoinedManagers(flags: Flags, node: string): string[] | null {
  if (flags.tokenFile === undefined || existsSync(flags.tokenFile)) return null;
  const flag = nameOf(flags, '--managers');
  const managers = parseManagerAddresses(flags.managers, flag, (address) => `https://${address}`);
  return hasCertificate(flags.dataDir ?? getDefaultDataDir(), node, managers) ? managers : null;
}

/** Checks the flags without starting anything. Throws UsageError. */
function parseWorkerFlags(flags: Flags) {
  const { node: given = findOwnInstance()?.nodeId ?? hostname() } = flags;
  const node = parseId(given, nameOf(flags, '--node'));

  const joined = findJoinedManagers(flags, node);
  const credentials = joined === null ? readJoinCredentials(flags.tokenFile, flags) : {};
  const managers =
    joined ??
    parseManagerAddresses(flags.managers, nameOf(flags, '--managers'), (address) => {
      const url = baseUrlFor(credentials)(address);
      return isLoopback(url) || flags.insecure === true ? url : url.replace(/^http:/, 'https:');
    });

  const remoteAddress = managers.find((address) => !isLoopback(address));
  // A worker runs what its manager sends, and over plain HTTP an attacker could send anything.
  const plain = managers.find((address) => !isLoopback(address) && address.startsWith('http:'));
  if (plain !== undefined && flags.insecure !== true)
    throw invalidConfig(
      `${nameOf(flags, '--managers')} ${plain}: this address is not on loopback, and has no TLS; write https://, or add --insecure in a network that you trust`,
    );

  const { options, ...rest } = parseNodeFlags(flags, remoteAddress === undefined);
  return { ...rest, options: { ...options, nodeId: nodeId(node), managers, ...credentials } };
}

/** The flags that an agent has too. For `local`, see `parseAllowFlags`. Throws UsageError. */
export function parseNodeFlags(flags: Omit<Flags, 'managers'>, local: boolean) {
  const name = (flag: string): string => nameOf(flags, flag);
  const { maxProcesses, listenMetrics } = flags;
  const { files, slots, ...handlerOptions } = parseHandlerFlags(flags);
  const options = {
    labels: parsePairs(flags.label ?? [], name('--label')),
    capacity: {
      ...omitUndefined({
        cpuMillis: parseOptional(parseCpuMillis, flags.cpu, name('--cpu')),
        memoryMiB: parseOptional(parseMemoryMiB, flags.memory, name('--memory')),
        slots,
      }),
    },
    devices: parseDeviceIds(flags.device ?? [], name('--device')),
    ...omitUndefined({
      secrets: parseOptional(checkReadable, flags.secrets, name('--secrets')),
      volumes: flags.volumes,
    }),
    ...handlerOptions,
    ...parseAllowFlags(flags, local),
    ...omitUndefined({
      execUser: parseOptional(checkExecUser, flags.execUser, name('--exec-user')),
      maxProcesses: parseOptional(parseInteger, maxProcesses, name('--max-processes'), 1, 4e6),
      allowServiceExec: flags.allowServiceExec,
      prefetch: flags.prefetch,
      dockerHost: flags.dockerHost,
      maxBlock: parseDurationFlag(flags.maxBlock, name('--max-block')),
      listenMetrics: parseOptional(parseEndpointFlag, listenMetrics, name('--listen-metrics')),
      advertise: parseOptional(parseHost, flags.advertise, name('--advertise')),
      bindAddress: parseOptional(parseIp, flags.bindAddress, name('--bind-address')),
      portRange: parseOptional(parsePortRange, flags.portRange, name('--port-range')),
      dataDir: flags.dataDir,
      imageRetention: parseOptional(
        parseDurationFlag,
        flags.imageRetention,
        name('--image-retention'),
      ),
      maxLogSize: parseOptional(parseSizeBytes, flags.maxLogSize, name('--max-log-size')),
      printTaskOutput: flags.printTaskOutput,
      isolation: flags.isolation,
    }),
  };
  return {
    options,
    files,
    drainTimeoutMs: parseDurationFlag(flags.drainTimeout, name('--drain-timeout')),
  };
}

function parseHandlerFlags(flags: Omit<Flags, 'managers'>) {
  const name = (flag: string): string => nameOf(flags, flag);
  const files = (flags.handlers ?? []).map(toHandlersUrl);
  const { threads, processes, maxTasksPerProcess: maxTasks, python } = flags;
  const options = omitUndefined({
    threads: parseOptional(parseInteger, threads, name('--threads'), 1, 1000),
    processes: parseOptional(parseInteger, processes, name('--processes'), 1, 1000),
    maxTasksPerProcess: parseOptional(
      parseInteger,
      maxTasks,
      name('--max-tasks-per-process'),
      1,
      1e9,
    ),
    python,
  });

  if (threads !== undefined && files.every(runsInProcesses))
    throw invalidConfig(
      files.length === 0
        ? `${name('--threads')}: only handlers run in threads, so this needs --handlers`
        : `${name('--threads')}: these handlers run in processes, so use --processes`,
    );
  const given = {
    '--processes': processes,
    '--max-tasks-per-process': maxTasks,
    '--python': python,
  };
  for (const [flag, value] of Object.entries(given))
    if (value !== undefined && !files.some(runsInProcesses))
      throw invalidConfig(
        `${name(flag)}: this needs --handlers with a Python file, or with an executable program`,
      );

  const slots = parseOptional(parseInteger, flags.slots, name('--slots'), 0, 100_000);
  return { ...options, files, slots };
}

const PYTHON_MODULE = /^[a-z_]\w*(\.[a-z_]\w*)*$/i;
const FILE_EXTENSION = /\.([mc]?[jt]sx?|json|py|pl|rb|php|sh)$/;
/** The suffixes that a loader such as tsx may add to a path. */
const IMPLIED_SUFFIXES = ['', '.ts', '.js', '/index.ts', '/index.js'];

/** A name such as `shop.tasks` is taken to be a Python module, unless a file has that name. */
function toHandlersUrl(text: string): URL {
  const isFile = (path: string): boolean => existsSync(path) && statSync(path).isFile();
  const isModule =
    PYTHON_MODULE.test(text) &&
    !FILE_EXTENSION.test(text) &&
    !IMPLIED_SUFFIXES.some((suffix) => isFile(text + suffix));
  return isModule ? new URL(`python:${text}`) : pathToFileURL(resolve(text));
}

const runsInMainThread = (file: URL, { threads }: Pick<Flags, 'threads'>): boolean =>
  threads === undefined && !runsInProcesses(file);

const KINDS = ['exec', 'container', 'handlers'];
/** USER or USER:GROUP, each a name or a number. */
const USER = /^[\w.-]+(:[\w.-]+)?$/;

/**
 * Parses what tasks may do on this worker. `local` means that all managers and clients are on this
 * machine, in which case everything is allowed by default.
 */
function parseAllowFlags(
  flags: Omit<Flags, 'managers'>,
  local: boolean,
): {
  readonly exec: boolean;
  readonly containers: false | ContainerPolicy;
  readonly allowPorts: number[] | null;
} {
  const name = (flag: string): string => nameOf(flags, flag);
  // A worker that is itself an instance of a service runs only handlers by default. If it ran other
  // instances, they would be stopped whenever this worker is replaced.
  const { allow = findOwnInstance() === null && !isWindows ? undefined : ['handlers'] } = flags;
  const { allowMount, allowUser, allowNetwork, allowUlimit, grant: grants } = flags;

  const unknown = allow?.find((what) => !KINDS.includes(what));
  if (unknown !== undefined)
    throw invalidConfig(`${name('--allow')} ${unknown}: expected one of ${KINDS.join(', ')}`);
  if (allow?.includes('handlers') === true && allow.length > 1)
    throw invalidConfig(`${name('--allow')} handlers excludes everything else: give it alone`);

  const containers = allow?.includes('container') ?? local;
  if (allow?.includes('exec')) rejectOnWindows(`${name('--allow')} exec`, 'programs');
  if (containers) rejectOnWindows(`${name('--allow')} container`, 'containers');

  for (const [flag, provided] of Object.entries({
    '--allow-mount': allowMount,
    '--allow-user': allowUser,
    '--allow-network': allowNetwork,
    '--allow-ulimit': allowUlimit,
    '--grant': grants,
  }))
    if (provided !== undefined && !containers)
      throw invalidConfig(`${name(flag)} is for containers: it goes with --allow container`);

  const relative = allowMount?.find((folder) => !isAbsolute(folder));
  if (relative !== undefined)
    throw invalidConfig(`${name('--allow-mount')} ${relative}: expected an absolute path`);
  const missing = allowMount?.find((folder) => !existsSync(folder));
  if (missing !== undefined)
    throw invalidConfig(`${name('--allow-mount')} ${missing}: not on this machine`);
  const invalidUser = allowUser?.find((user) => !USER.test(user));
  if (invalidUser !== undefined)
    throw invalidConfig(
      `${name('--allow-user')} ${invalidUser}: expected a user such as 1000, 1000:1000 or www-data`,
    );
  const invalidGrant = grants?.find((grant) => parseGrant(grant) === null);
  if (invalidGrant !== undefined)
    throw invalidConfig(`${name('--grant')} ${invalidGrant}: ${GRANT_ADVICE}`);

  const otherwise = local ? null : [];
  const rules = {
    mounts: allowMount ?? otherwise,
    users: allowUser ?? otherwise,
    networks: allowNetwork ?? otherwise,
    ulimits:
      allowUlimit === undefined && local
        ? null
        : parseUlimits(allowUlimit ?? [], name('--allow-ulimit')),
    ...(grants && { grants }),
  };
  const allowPorts =
    flags.allowPort?.map((port) => parseInteger(port, name('--allow-port'), 1, 1023)) ?? otherwise;
  return { exec: allow?.includes('exec') ?? local, containers: containers && rules, allowPorts };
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
  const sources = (handlers ?? [])
    .map(toHandlersUrl)
    .map((file) => (runsInMainThread(file, flags) ? {} : file));
  const { slots = getDefaultSlots({ ...options, handlers: sources }) } = options.capacity;

  const runs =
    [
      ...(options.exec ? ['programs'] : []),
      ...(options.containers === false ? [] : ['containers']),
      ...(handlers === undefined ? [] : [`the handlers of ${handlers.join(', ')}`]),
    ].join(' and ') || 'nothing';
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
  flags: HandlerFlags,
): Promise<Pick<WorkerOptions, 'handlers'>> {
  if (files.length === 0) return {};

  const { loadHandlers } = await import('../../worker/executors/handler/load-handlers.js');
  const handlers = [];
  for (const [index, file] of files.entries())
    try {
      handlers.push(runsInMainThread(file, flags) ? await loadHandlers(file) : file);
    } catch (error) {
      throw toHandlersError(flags, error as Error, flags.handlers?.[index]);
    }
  return { handlers };
}

async function serve(
  flags: Flags,
  stopped: Promise<ShutdownReason>,
  onStarted: () => void,
): Promise<void> {
  continueOnOutputError('the worker keeps running', 'own');
  const { options, files, drainTimeoutMs } = parseWorkerFlags(flags);
  const { nodeId: node, managers, exec } = options;

  // The worker's code takes a while to load, so import it only after the flags have been checked.
  const { Worker } = await import('../../worker/index.js');
  const handlers = await loadHandlerFiles(files, flags);
  // This must come after the handlers have loaded, because they may set `process.title`.
  if (findOwnInstance() !== null) claimDescendants();

  const { stderrLogger, withCurrentFields } = await import('../../shared/logger.js');
  let getNode = (): string => node;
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

  announce(
    flags.json === true,
    { event: 'starting', node, pid: process.pid },
    `worker ${node} connects to ${managers.join(', ')}`,
  );
  const service = serviceManager();
  service.status(`connects to ${managers.join(', ')}`);

  // From now on the worker may adopt containers, so a signal must stop it in an orderly way.
  onStarted();
  const started = worker.start().then(() => 'started' as const);
  const first = await Promise.race([started, stopped, worker.failed]);
  if (first === 'started') {
    const { nodeId: node } = worker;
    service.status(`registered as ${node}`);
    const capabilities = [
      ...(isolation === null ? [] : [`commands, each in its own process ${isolation}`]),
      ...(worker.runsContainers ? ['containers'] : []),
      ...names,
    ].join(', ');
    announce(
      flags.json === true,
      {
        event: 'ready',
        node,
        handlers: names,
        exec,
        containers: worker.runsContainers,
        isolation,
        pid: process.pid,
      },
      `worker ${node} is registered (runs ${capabilities || 'nothing'})`,
    );
  }

  const reason = first === 'started' ? await Promise.race([stopped, worker.failed]) : first;
  service.stopping();
  stopWithin(() => drainTimeoutMs + worker.stopTimeoutMs + STOP_EXTRA_MS, `worker ${node}`);
  if (reason instanceof Error) printStderr(formatError(reason));
  started.catch(() => {});
  await worker.close({
    timeout: drainTimeoutMs,
    stopTimeout: findOwnInstance()?.stopTimeout ?? Number.POSITIVE_INFINITY,
    keepContainers: isRestartSignal(String(reason)),
  });

  if (reason instanceof Error) throw new ExitError(EXIT.failed);
  announce(
    flags.json === true,
    { event: 'stopped', node, reason },
    `worker ${node} stopped (${reason})`,
  );
}

function parseIp(text: string, flag: string): string {
  if (isIP(text) !== 0) return text;
  throw new UsageError(`${flag} ${text}: expected an IP address, such as 0.0.0.0 for all`);
}

function parsePortRange(text: string, flag: string): [number, number] {
  const [, first, last] = /^(\d+)-(\d+)$/.exec(text) ?? [];
  const range: [number, number] = [Number(first), Number(last)];
  if (isPortRange(range)) return range;
  throw new UsageError(
    `${flag} ${text}: expected the first and the last port, such as 20000-32000`,
  );
}

function parseHost(text: string, flag: string): string {
  if (isHost(text)) return text;
  throw new UsageError(`${flag} ${text}: expected a name or IP address, without a port`);
}

function parseUlimits(pairs: readonly string[], flag: string): Record<string, number> {
  const entries = pairs.map((pair) => {
    const [, name = '', max] = /^(\w+)=(-1|\d{1,15})$/.exec(pair) ?? [];
    if (new RegExp(ULIMIT_PATTERN).test(name)) return [name, Number(max)];
    throw invalidConfig(`${flag} ${pair}: expected a limit and a number, such as nofile=65535`);
  });
  return Object.fromEntries(entries);
}
