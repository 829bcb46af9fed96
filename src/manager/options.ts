import { hostname } from 'node:os';
import { resolve } from 'node:path';
import { toSocketAddress } from '../client/unix-socket.js';
import type { Retention } from '../cluster/state/event-log.js';
import { DEFAULT_EVENT_RETENTION } from '../cluster/state/event-recorder.js';
import { parseDurationMs } from '../model/durations.js';
import { isId } from '../model/ids.js';
import { type NamedFlags, nameOf } from '../protocol/flag-names.js';
import { parseBytes } from '../protocol/sizes.js';
import { parseEndpoint } from '../shared/endpoint.js';
import { isLoopback } from './api/http/host-check.js';
import { readPem } from './keys/pem-files.js';
import {
  CONTROLLER_NAMES,
  ConfigError,
  type ControllerName,
  DEFAULT_LIMITS,
  DEFAULT_TIMING,
  type Endpoint,
  formatDurationFlag,
  formatEndpoint,
  isAnyHost,
  type Limits,
  type ManagerSettings,
  type Timing,
  toFlag,
} from './shared/config.js';

type OptionKey<Name> = Name extends `${infer Duration}Ms` ? Duration : Name;

/** Flags as text, in camel case: --data-dir is dataDir. */
export type ManagerOptions = NamedFlags & {
  readonly name?: string | undefined;
  readonly dataDir?: string | undefined;
  /** All bootstrapping managers, this one too: NAME=HOST:PORT, separated by commas or spaces. */
  readonly initialCluster?: readonly string[] | string | undefined;
  /** HOST:PORT of the API. Default: its address in --initial-cluster, else 127.0.0.1:7101. */
  readonly listen?: string | undefined;
  /** HOST:PORT of the peer port. Default: the API's host, and its port + 100. */
  readonly listenPeer?: string | undefined;
  /** HOST:PORT at which a proxy that ends TLS reaches the API, in plain HTTP. Default: none. */
  readonly listenProxy?: string | undefined;
  /** HOST or HOST:PORT at which others reach the API. Default: where it listens. */
  readonly advertise?: string | undefined;
  readonly advertisePeer?: string | undefined;
  /** Each NAME=VALUE. */
  readonly label?: readonly string[] | undefined;
  /** Serve other machines without TLS. */
  readonly insecure?: boolean | undefined;
  /** Use TLS even on loopback. */
  readonly tls?: boolean | undefined;
  /** PEM files with a certificate from another CA and its key, for the API only. */
  readonly tlsCert?: string | undefined;
  readonly tlsKey?: string | undefined;
  /** Further host names under which the API may be called. */
  readonly allowHost?: readonly string[] | undefined;
  /** Set by `quorate dev`, whose data needs no backup. */
  readonly development?: boolean | undefined;
  readonly disableController?: readonly string[] | undefined;
  /** Require a token from every caller of the API. */
  readonly tokens?: boolean | undefined;
  readonly replaceAfter?: string | undefined;
  /** A duration, such as 1h. */
  readonly backupEvery?: string | undefined;
  readonly backupTo?: string | undefined;
  readonly backupKeep?: string | undefined;
  /** An age, a size, or both with a comma between: 7d,1GiB. */
  readonly eventRetention?: string | undefined;
  /** For agents: open no peer port. */
  readonly isAlone?: boolean | undefined;
  /** For agents: the absolute path of a Unix socket, which replaces the API's port. */
  readonly socket?: string | undefined;
  /** Each NAME=HOST:PORT overrides a peer address in the address book, for tunnels and tests. */
  readonly reach?: readonly string[] | undefined;
} & { readonly [Name in OptionKey<keyof Timing | keyof Limits>]?: string | undefined };

/** A manager in --initial-cluster. */
export interface InitialMember {
  readonly name: string;
  /** Base URL of its API. */
  readonly api: string;
}

const API_PORT = 7101;
/** The default peer port is the API's port plus this. */
const PEER_PORT_OFFSET = 100;
const REPLACE_AFTER_MS = 60_000;
const MIN_BACKUP_INTERVAL_MS = 1000;
const BACKUPS_KEPT = 24;

type Bounds = readonly [minimum: number, maximum: number];
const DAY_MS = 86_400_000;
const MIB = 1 << 20;

const TIMING_BOUNDS: Record<keyof Timing, Bounds> = {
  tickMs: [5, 1000],
  electionTicks: [3, 1000],
  heartbeatTicks: [1, 500],
  workerHeartbeatMs: [50, 60_000],
  leaseMs: [200, 600_000],
  writeTimeoutMs: [100, 600_000],
  flushIntervalMs: [0, 10_000],
  upgradeAfterMs: [0, 365 * DAY_MS],
  verifyIntervalMs: [0, 365 * DAY_MS],
};
const LIMIT_BOUNDS: Record<keyof Limits, Bounds> = {
  maxTaskBytes: [1024, 16 * MIB],
  maxBodyBytes: [1024, 512 * MIB],
  maxPendingCommands: [1, 10_000_000],
  maxPendingBytes: [MIB, 1 << 30],
  maxConnections: [1, 1_000_000],
  maxWorkers: [1, 1_000_000],
  maxFinishedTasks: [0, 100_000_000],
  taskRetentionMs: [0, 3650 * DAY_MS],
  retryWindowMs: [0, DAY_MS],
  lostNodeRetentionMs: [0, 3650 * DAY_MS],
  logRetentionBytes: [0, 4 * 1024 * MIB],
  maxReserveBytes: [0, 1024 * 1024 * MIB],
};

/** Validates the flags and fills in defaults, without data or network. Throws ConfigError. */
export function parseManagerOptions(options: ManagerOptions): {
  readonly settings: ManagerSettings;
  readonly expected: readonly InitialMember[];
} {
  const nameFlag = (flag: string): string => nameOf(options, flag);
  const expected = parseInitialCluster(nameFlag('--initial-cluster'), options.initialCluster);
  const name = options.name ?? hostname().replace(/[^A-Za-z0-9._:-]/g, '-');
  if (!isId(name))
    throw new ConfigError(
      `${nameFlag('--name')} ${quote(options.name)}: expected a letter or digit, then letters, digits and . _ : -, at most 128 characters`,
    );
  const own = expected.find((each) => each.name === name);

  if (options.dataDir === undefined || options.dataDir.trim() === '')
    throw new ConfigError(
      '--data-dir is missing: give the data directory of this manager, which no other manager uses',
    );

  const initialEndpoint = own === undefined ? undefined : (apiEndpoint(own.api) as Endpoint);
  const api = parseListen(nameFlag('--listen'), options.listen) ??
    initialEndpoint ?? { host: '127.0.0.1', port: API_PORT };
  const peer = parseListen(nameFlag('--listen-peer'), options.listenPeer) ?? {
    host: api.host,
    port: api.port + PEER_PORT_OFFSET,
  };
  if (peer.host === api.host && peer.port === api.port)
    throw new ConfigError(
      `${nameFlag('--listen-peer')} ${formatEndpoint(peer)}: the API listens on this port: give another one`,
    );

  const tls =
    options.tls === true ||
    (options.insecure !== true && !(isLoopback(api.host) && isLoopback(peer.host)));
  // With TLS, the list only says where to join, so a manager that joins later need not be listed.
  const mayJoin = options.advertise !== undefined && tls;
  if (expected.length > 0 && own === undefined && !mayJoin)
    throw new ConfigError(
      `${nameFlag('--name')} ${name} is not in --initial-cluster (${expected.map((each) => each.name).join(', ')}): give every manager the whole list, itself included. With TLS, a manager that joins later can give --advertise instead`,
    );

  const listenProxy = parseListen(nameFlag('--listen-proxy'), options.listenProxy);
  if (listenProxy !== null && !tls && options.tokens !== true)
    throw new ConfigError(
      `${nameFlag('--listen-proxy')}: this port needs tokens, and this manager has them off. Add --tls or --tokens`,
    );

  const scheme = tls ? 'https' : 'http';
  const { advertise, advertisePeer } = options;
  const advertisedApi = parseAdvertised(nameFlag('--advertise'), advertise, initialEndpoint ?? api);
  const peerHost = advertise !== undefined || isAnyHost(peer) ? advertisedApi.host : peer.host;
  const { socket } = options;
  if (socket !== undefined && tls) throw new ConfigError('--tls needs a port: give --listen');
  const at = {
    api:
      socket === undefined
        ? `${scheme}://${formatEndpoint(advertisedApi)}`
        : toSocketAddress(socket),
    peer: formatEndpoint(
      parseAdvertised(nameFlag('--advertise-peer'), advertisePeer, { ...peer, host: peerHost }),
    ),
  };

  const timing = parseNumbers(options, DEFAULT_TIMING, TIMING_BOUNDS);
  const limits = parseNumbers(options, DEFAULT_LIMITS, LIMIT_BOUNDS);
  if (timing.electionTicks < 3 * timing.heartbeatTicks) {
    throw new ConfigError(
      `${nameFlag('--election-ticks')} ${timing.electionTicks} must be at least three times ${nameFlag('--heartbeat-ticks')} ${timing.heartbeatTicks}, or one lost heartbeat can cause an election`,
    );
  }
  if (timing.leaseMs < 2 * timing.workerHeartbeatMs) {
    throw new ConfigError(
      `${nameFlag('--lease')} ${formatDurationFlag(timing.leaseMs)} must be at least twice ${nameFlag('--worker-heartbeat')} ${formatDurationFlag(timing.workerHeartbeatMs)}, or a node is lost after one lost report`,
    );
  }
  if (limits.maxBodyBytes < limits.maxTaskBytes)
    throw new ConfigError(
      `${nameFlag('--max-body-bytes')} ${limits.maxBodyBytes} must be at least ${nameFlag('--max-task-bytes')} ${limits.maxTaskBytes}`,
    );

  const disabledControllers = options.disableController?.map((text) =>
    parseControllerName(nameFlag('--disable-controller'), text),
  );
  const settings: ManagerSettings = {
    name,
    directory: resolve(options.dataDir),
    at,
    listen: { peer, api },
    reach: parseReach(options.reach ?? []),
    labels: parseLabels(nameFlag('--label'), options.label ?? []),
    replaceAfterMs: parseNumbers(
      options,
      { replaceAfterMs: REPLACE_AFTER_MS },
      { replaceAfterMs: [0, 365 * DAY_MS] },
    ).replaceAfterMs,
    timing,
    limits,
    ...(tls ? { tls } : {}),
    ...(listenProxy && { listenProxy }),
    ...(options.isAlone === true ? { isAlone: true } : {}),
    ...(options.insecure === true ? { insecure: true } : {}),
    ...(options.development && { isDevelopment: true }),
    ...(options.allowHost === undefined ? {} : { allowHosts: options.allowHost }),
    ...(disabledControllers && { disabledControllers }),
    ...(tls || options.tokens === true ? { tokens: true } : {}),
    ...parseApiCertificate(options, tls),
    ...parseBackupPlan(options, resolve(options.dataDir)),
    ...(options.eventRetention === undefined
      ? {}
      : { eventRetention: parseRetention(nameFlag('--event-retention'), options.eventRetention) }),
  };
  return {
    settings,
    expected: expected.map((each) => ({ ...each, api: each.api.replace(/^http/, scheme) })),
  };
}

/** Defaults to `listen`. Throws ConfigError if that is a wildcard address. */
function parseAdvertised(flag: string, input: string | undefined, listen: Endpoint): Endpoint {
  if (input !== undefined) {
    const endpoint = parseEndpoint(input) ?? parseEndpoint(`${input}:${listen.port}`);
    if (endpoint === null || endpoint.port === 0)
      throw new ConfigError(
        `${flag} ${quote(input)}: expected HOST or HOST:PORT, such as 10.0.0.1:7101`,
      );
    return endpoint;
  }
  if (isAnyHost(listen))
    throw new ConfigError(
      `${flag} is missing: this manager listens on all addresses of the machine (${formatEndpoint(listen)}); give the one at which the others reach it`,
    );
  return listen;
}

function parseInitialCluster(
  flag: string,
  input: ManagerOptions['initialCluster'],
): InitialMember[] {
  const entries = (typeof input === 'string' ? [input] : (input ?? []))
    .flatMap((text) => text.split(/[\s,]+/))
    .filter((text) => text !== '');
  const expected = entries.map((text): InitialMember => {
    const [, name = '', address = ''] = /^([^=]*)=(.*)$/.exec(text) ?? [];
    const endpoint = parseEndpoint(address.replace(/^http:\/\//, ''));
    if (!isId(name) || endpoint === null || endpoint.port === 0)
      throw new ConfigError(
        `${flag} ${quote(text)}: expected NAME=HOST:PORT, such as m1=10.0.0.1:7101`,
      );
    return { name, api: `http://${formatEndpoint(endpoint)}` };
  });

  for (const [index, { name, api }] of expected.entries()) {
    if (expected.findIndex((each) => each.name === name) !== index)
      throw new ConfigError(`${flag} names ${name} twice`);
    if (expected.findIndex((each) => each.api === api) !== index)
      throw new ConfigError(`${flag} gives ${api} twice: each manager needs its own address`);
  }

  if (![0, 1, 3, 5].includes(expected.length)) {
    const reason =
      expected.length % 2 === 0
        ? `an even number tolerates no more failures than ${expected.length - 1} and needs one more for a majority`
        : 'more than five only makes every write slower';
    throw new ConfigError(
      `${flag} names ${expected.length} managers: a cluster is bootstrapped by one, three or five (${reason})`,
    );
  }
  return expected;
}

function parseReach(input: readonly string[]): ReadonlyMap<string, string> {
  return new Map(
    input.map((text) => {
      const [, name = '', address = ''] = /^([^=]*)=(.*)$/.exec(text) ?? [];
      if (!isId(name) || parseEndpoint(address) === null)
        throw new ConfigError(`--reach ${quote(text)}: expected NAME=HOST:PORT`);
      return [name, address];
    }),
  );
}

function parseLabels(flag: string, input: readonly string[]): { readonly [label: string]: string } {
  const labels: { [label: string]: string } = {};
  for (const text of input) {
    const [, label, value] = /^([A-Za-z0-9][A-Za-z0-9._/-]{0,127})=(.{0,256})$/.exec(text) ?? [];
    if (label === undefined || value === undefined)
      throw new ConfigError(`${flag} ${quote(text)}: expected NAME=VALUE, such as zone=a`);
    labels[label] = value;
  }
  return labels;
}

/** Returns null unless `text` is http://HOST:PORT without a path. */
function apiEndpoint(text: string): Endpoint | null {
  if (!URL.canParse(text)) return null;
  const url = new URL(text);
  if (
    url.protocol !== 'http:' ||
    url.pathname !== '/' ||
    url.search !== '' ||
    url.hash !== '' ||
    url.username !== '' ||
    url.hostname === ''
  )
    return null;
  return {
    host: url.hostname.replace(/^\[|\]$/g, ''),
    port: url.port === '' ? 80 : Number(url.port),
  };
}

/** Reads the files once, so that a wrong path is reported at once. */
function parseApiCertificate(
  options: ManagerOptions,
  tls: boolean,
): Pick<ManagerSettings, 'apiCertificate'> {
  const { tlsCert, tlsKey } = options;
  if (tlsCert === undefined && tlsKey === undefined) return {};
  if (tlsCert === undefined || tlsKey === undefined)
    throw new ConfigError('--tls-cert and --tls-key belong together: give both');
  if (!tls)
    throw new ConfigError(
      `${nameOf(options, '--tls-cert')}: this manager does not use TLS. Add --tls, or leave out --insecure`,
    );

  const apiCertificate = { cert: resolve(tlsCert), key: resolve(tlsKey) };
  try {
    readPem(apiCertificate);
  } catch (error) {
    throw new ConfigError(
      `${nameOf(options, '--tls-cert')} ${tlsCert} and --tls-key ${tlsKey} cannot be used: ${(error as Error).message}`,
    );
  }
  return { apiCertificate };
}

function parseBackupPlan(options: ManagerOptions, data: string): Pick<ManagerSettings, 'backups'> {
  const { backupEvery, backupTo, backupKeep } = options;
  if (backupEvery === undefined && backupTo === undefined && backupKeep === undefined) return {};
  if (backupEvery === undefined || backupTo === undefined)
    throw new ConfigError('--backup-every and --backup-to belong together: give both');

  const everyMs = parseDurationMs(backupEvery);
  if (!(everyMs >= MIN_BACKUP_INTERVAL_MS))
    throw new ConfigError(
      `${nameOf(options, '--backup-every')} ${quote(backupEvery)}: expected a duration of at least a second, such as 1h`,
    );

  const directory = resolve(backupTo);
  if (directory === data || directory.startsWith(`${data}/`))
    throw new ConfigError(
      `${nameOf(options, '--backup-to')} ${directory} is inside the data directory, so backups would be lost with it: give a directory on another disk`,
    );

  return {
    backups: {
      everyMs,
      directory,
      keep: parseNumbers(options, { backupKeep: BACKUPS_KEPT }, { backupKeep: [1, 100_000] })
        .backupKeep,
    },
  };
}

function parseRetention(flag: string, text: string): Retention {
  let retention = DEFAULT_EVENT_RETENTION;
  for (const part of text.split(',')) {
    const maxBytes = parseBytes(part.trim());
    const ageMs = parseDurationMs(part.trim());
    if (!(ageMs > 0 || maxBytes >= MIB))
      throw new ConfigError(
        `${flag} ${quote(text)}: expected an age, a size of at least 1MiB, or both, such as 7d,1GiB`,
      );
    retention = ageMs > 0 ? { ...retention, ageMs } : { ...retention, maxBytes };
  }
  return retention;
}

function parseListen(flag: string, text: string | undefined): Endpoint | null {
  if (text === undefined) return null;
  const endpoint = parseEndpoint(text);
  if (endpoint === null)
    throw new ConfigError(`${flag} ${quote(text)}: expected HOST:PORT, such as 0.0.0.0:7101`);
  return endpoint;
}

function parseNumbers<Of extends object>(
  options: NamedFlags & { readonly [name: string]: unknown },
  defaults: Of,
  bounds: Record<keyof Of, Bounds>,
): Of {
  const values = { ...defaults };
  for (const name of Object.keys(bounds) as (keyof Of & string)[]) {
    const isDuration = name.endsWith('Ms');
    const text = options[isDuration ? name.slice(0, -2) : name];
    if (text === undefined) continue;

    const [minimum, maximum] = bounds[name];
    const value = isDuration
      ? parseDurationMs(String(text))
      : typeof text === 'string' && /^\d{1,15}$/.test(text)
        ? Number(text)
        : name.includes('Bytes')
          ? parseBytes(String(text))
          : Number.NaN;

    if (!(value >= minimum && value <= maximum)) {
      const expected = isDuration
        ? `a duration with a unit, from ${formatDurationFlag(minimum)} to ${formatDurationFlag(maximum)}`
        : `a whole number from ${minimum} to ${maximum}`;
      throw new ConfigError(
        `${nameOf(options, toFlag(name))}: expected ${expected}, got ${quote(text)}`,
      );
    }

    (values as { [name: string]: unknown })[name] = value;
  }
  return values;
}

const quote = (text: unknown): string =>
  text === undefined ? 'nothing' : JSON.stringify(String(text).slice(0, 200));

function parseControllerName(flag: string, text: string): ControllerName {
  const name = CONTROLLER_NAMES.find((each) => each === text);
  if (name !== undefined) return name;
  throw new ConfigError(
    `${flag} ${text}: there is no such controller. There are ${CONTROLLER_NAMES.join(', ')}`,
  );
}
