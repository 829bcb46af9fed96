/**
 * Checks the flags of `quorate worker` (commands/worker.ts), and turns them into the options of a
 * worker. A value may also have come from a variable or a file, so error messages get the name that
 * the user has written from `nameOf`.
 */
import { existsSync, readdirSync, statSync } from 'node:fs';
import { isIP } from 'node:net';
import { hostname } from 'node:os';
import { isAbsolute, resolve } from 'node:path';
import { pathToFileURL } from 'node:url';
import { isWindows, mayStartProcesses } from '../../../../system/platform.ts';
import { isLoopback } from '../../../client/transport/loopback.ts';
import { nodeId } from '../../../model/ids.ts';
import { GRANT_ADVICE, parseGrant } from '../../../model/options/engine.ts';
import { ULIMIT_PATTERN } from '../../../model/options/ulimits.ts';
import { nameOf } from '../../../protocol/flag-names.ts';
import { invalidConfig, UsageError } from '../../../terminal/exit.ts';
import { baseUrlFor, readJoinCredentials } from '../../../terminal/token-file.ts';
import { rejectOnWindows } from '../../../worker/create-executors.ts';
import { runsInProcesses } from '../../../worker/create-handlers.ts';
import {
  getDefaultDataDir,
  holdsCertificate,
  listIdentityDirectories,
} from '../../../worker/data-dir.ts';
import type { ContainerPolicy } from '../../../worker/executors/docker/policy.ts';
import { chooseExecUser } from '../../../worker/executors/exec/exec-user.ts';
import type { Isolation } from '../../../worker/executors/exec/launcher.ts';
import { isHost, isPortRange } from '../../../worker/options.ts';
import { findOwnInstance } from '../../../worker/own-instance.ts';
import type { ServiceFlags } from '../config/configuration.ts';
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
} from './parse.ts';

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

/** The flags that an agent has too. */
export type NodeFlags = Omit<Flags, 'managers'>;

/** The flag as the user has written it: `--max-block`, or QUORATE_MAX_BLOCK for `maxBlock`. */
const nameOfKey = (flags: NodeFlags, key: keyof NodeFlags): string =>
  nameOf(flags, `--${key.replace(/[A-Z]/g, '-$&').toLowerCase()}`);

/** Parses the flag with this key, if the flag was given. */
const parseFlag = <Key extends keyof NodeFlags, Rest extends unknown[], Value>(
  flags: NodeFlags & { readonly [Name in Key]?: string },
  key: Key,
  parse: (text: string, flag: string, ...rest: Rest) => Value,
  ...rest: Rest
): Value | undefined => parseOptional(parse, flags[key], nameOfKey(flags, key), ...rest);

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
    // This throws if the user cannot be used. The second argument only affects the default user.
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
  const identities = listIdentityDirectories(flags.dataDir ?? getDefaultDataDir(), node);
  return identities.some(holdsCertificate) ? managers : null;
}

function parseConnectionFlags(
  flags: Flags,
  node: string,
): { managers: string[]; credentials: ReturnType<typeof readJoinCredentials> } {
  const joinedManagers = findJoinedManagers(flags, node);
  if (joinedManagers !== null) return { managers: joinedManagers, credentials: {} };

  const credentials = readJoinCredentials(flags.tokenFile, flags);
  // An address without a scheme gets TLS, unless it is on loopback or --insecure is given.
  const addScheme = (address: string): string => {
    const url = baseUrlFor(credentials)(address);
    return isLoopback(url) || flags.insecure === true ? url : url.replace(/^http:/, 'https:');
  };
  const managers = parseManagerAddresses(flags.managers, nameOf(flags, '--managers'), addScheme);
  return { managers, credentials };
}

/** Checks the flags without starting anything. Throws UsageError. */
export function parseWorkerFlags(flags: Flags) {
  // A worker that runs as an instance of a service names its node after that instance.
  const given = flags.node ?? findOwnInstance()?.nodeId ?? hostname();
  const node = parseId(given, nameOf(flags, '--node'));

  const { managers, credentials } = parseConnectionFlags(flags, node);

  // A worker runs what its manager sends, and over plain HTTP an attacker could send anything.
  const plain = managers.find((address) => !isLoopback(address) && address.startsWith('http:'));
  if (plain !== undefined && flags.insecure !== true)
    throw invalidConfig(
      `${nameOf(flags, '--managers')} ${plain}: this address is not on loopback, and has no TLS; write https://, or add --insecure in a network that you trust`,
    );

  const isLocal = managers.every((address) => isLoopback(address));
  const { options, ...rest } = parseNodeFlags(flags, { isLocal });
  return { ...rest, options: { ...options, nodeId: nodeId(node), managers, ...credentials } };
}

/** The flags that an agent has too. For `isLocal`, see `parseAllowFlags`. Throws UsageError. */
export function parseNodeFlags(flags: NodeFlags, { isLocal }: { isLocal: boolean }) {
  const name = (flag: string): string => nameOf(flags, flag);
  const { files, slots, ...handlerOptions } = parseHandlerFlags(flags);
  const options = {
    labels: parsePairs(flags.label ?? [], name('--label')),
    capacity: omitUndefined({
      cpuMillis: parseFlag(flags, 'cpu', parseCpuMillis),
      memoryMiB: parseFlag(flags, 'memory', parseMemoryMiB),
      slots,
    }),
    devices: parseDeviceIds(flags.device ?? [], name('--device')),
    ...handlerOptions,
    ...parseAllowFlags(flags, isLocal),
    ...omitUndefined({
      secrets: parseFlag(flags, 'secrets', checkReadable),
      volumes: flags.volumes,
      execUser: parseFlag(flags, 'execUser', checkExecUser),
      maxProcesses: parseFlag(flags, 'maxProcesses', parseInteger, 1, 4e6),
      allowServiceExec: flags.allowServiceExec,
      prefetch: flags.prefetch,
      dockerHost: flags.dockerHost,
      maxBlock: parseDurationFlag(flags.maxBlock, name('--max-block')),
      listenMetrics: parseFlag(flags, 'listenMetrics', parseEndpointFlag),
      advertise: parseFlag(flags, 'advertise', parseHost),
      bindAddress: parseFlag(flags, 'bindAddress', parseIp),
      portRange: parseFlag(flags, 'portRange', parsePortRange),
      dataDir: flags.dataDir,
      imageRetention: parseFlag(flags, 'imageRetention', parseDurationFlag),
      maxLogSize: parseFlag(flags, 'maxLogSize', parseSizeBytes),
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

function parseHandlerFlags(flags: NodeFlags) {
  const files = (flags.handlers ?? []).map(toHandlersUrl);
  const options = omitUndefined({
    threads: parseFlag(flags, 'threads', parseInteger, 1, 1000),
    processes: parseFlag(flags, 'processes', parseInteger, 1, 1000),
    maxTasksPerProcess: parseFlag(flags, 'maxTasksPerProcess', parseInteger, 1, 1e9),
    python: flags.python,
  });

  rejectUnusedHandlerFlags(flags, files);

  const slots = parseFlag(flags, 'slots', parseInteger, 0, 100_000);
  return { ...options, files, slots };
}

/** Throws for a flag about threads or processes, if none of the handler files runs in that way. */
function rejectUnusedHandlerFlags(flags: NodeFlags, files: readonly URL[]): void {
  if (flags.threads !== undefined) {
    const flag = nameOf(flags, '--threads');
    if (files.length === 0)
      throw invalidConfig(`${flag}: only handlers run in threads, so this needs --handlers`);
    if (files.every(runsInProcesses))
      throw invalidConfig(`${flag}: these handlers run in processes, so use --processes`);
  }

  for (const key of ['processes', 'maxTasksPerProcess', 'python'] as const) {
    if (flags[key] !== undefined && !files.some(runsInProcesses))
      throw invalidConfig(
        `${nameOfKey(flags, key)}: this needs --handlers with a Python file, or with an executable program`,
      );
  }
}

const PYTHON_MODULE = /^[a-z_]\w*(\.[a-z_]\w*)*$/i;
const FILE_EXTENSION = /\.([mc]?[jt]sx?|json|py|pl|rb|php|sh)$/;
/** The suffixes that a loader such as tsx may add to a path. */
const IMPLIED_SUFFIXES = ['', '.ts', '.js', '/index.ts', '/index.js'];

/** A name such as `shop.tasks` is taken to be a Python module, unless a file has that name. */
export function toHandlersUrl(text: string): URL {
  const isFile = (path: string): boolean => existsSync(path) && statSync(path).isFile();
  const isModule =
    PYTHON_MODULE.test(text) &&
    !FILE_EXTENSION.test(text) &&
    !IMPLIED_SUFFIXES.some((suffix) => isFile(text + suffix));
  return isModule ? new URL(`python:${text}`) : pathToFileURL(resolve(text));
}

export const runsInMainThread = (file: URL, { threads }: Pick<Flags, 'threads'>): boolean =>
  threads === undefined && !runsInProcesses(file);

/** Stands in place of a list of allowed values. */
const ALLOW_ALL = null;
const KINDS = ['exec', 'container', 'handlers'];
/** USER or USER:GROUP, each a name or a number. */
const USER = /^[\w.-]+(:[\w.-]+)?$/;

/**
 * Parses what tasks may do on this worker. `isLocal` means that all managers and clients are on
 * this machine, in which case everything is allowed by default.
 */
function parseAllowFlags(flags: NodeFlags, isLocal: boolean) {
  const name = (flag: string): string => nameOf(flags, flag);
  // A worker that is itself an instance of a service runs only handlers by default. If it ran other
  // instances, they would be stopped whenever this worker is replaced.
  const defaultsToHandlers = findOwnInstance() !== null || isWindows || !mayStartProcesses;
  const allow = flags.allow ?? (defaultsToHandlers ? ['handlers'] : undefined);

  const unknown = allow?.find((what) => !KINDS.includes(what));
  if (unknown !== undefined)
    throw invalidConfig(`${name('--allow')} ${unknown}: expected one of ${KINDS.join(', ')}`);
  if (allow?.includes('handlers') === true && allow.length > 1)
    throw invalidConfig(`${name('--allow')} handlers excludes everything else: give it alone`);

  const containers = allow?.includes('container') ?? isLocal;
  const exec = allow?.includes('exec') ?? isLocal;
  if (allow?.includes('exec')) rejectOnWindows(`${name('--allow')} exec`, 'programs');
  if (containers) rejectOnWindows(`${name('--allow')} container`, 'containers');

  if (!containers) rejectContainerFlags(flags);
  const policy = containers && parseContainerPolicy(flags, isLocal);

  const ports = flags.allowPort?.map((port) => parseInteger(port, name('--allow-port'), 1, 1023));
  return { exec, containers: policy, allowPorts: ports ?? (isLocal ? ALLOW_ALL : []) };
}

function rejectContainerFlags(flags: NodeFlags): void {
  const keys = ['allowMount', 'allowUser', 'allowNetwork', 'allowUlimit', 'grant'] as const;
  for (const key of keys) {
    if (flags[key] !== undefined)
      throw invalidConfig(
        `${nameOfKey(flags, key)} is for containers: it goes with --allow container`,
      );
  }
}

function parseContainerPolicy(flags: NodeFlags, isLocal: boolean): ContainerPolicy {
  const name = (flag: string): string => nameOf(flags, flag);
  const { allowMount, allowUser, allowNetwork, allowUlimit, grant: grants } = flags;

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

  const byDefault = isLocal ? ALLOW_ALL : [];
  const ulimits = allowUlimit ?? byDefault;
  return {
    mounts: allowMount ?? byDefault,
    users: allowUser ?? byDefault,
    networks: allowNetwork ?? byDefault,
    ulimits: ulimits === ALLOW_ALL ? ALLOW_ALL : parseUlimits(ulimits, name('--allow-ulimit')),
    ...(grants && { grants }),
  };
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
