import { hostname } from 'node:os';
import { resolve } from 'node:path';
import type { Retention } from '../cluster/state/event-log.js';
import { DEFAULT_EVENT_RETENTION } from '../cluster/state/event-recorder.js';
import { isId } from '../model/ids.js';
import {
  ConfigError,
  DEFAULT_LIMITS,
  DEFAULT_TIMING,
  type Endpoint,
  endpointText,
  isAnyHost,
  type Limits,
  type ManagerSettings,
  type Timing,
} from './shared/config.js';
import { millisecondsOf } from '../protocol/durations.js';
import { parseBytes } from '../protocol/sizes.js';
import { isLoopback } from './api/http/host-check.js';
import { readPem } from './keys/pem-files.js';
import { parseEndpoint } from '../endpoint.js';

/** Flags as text, in camel case: --lease-ms is leaseMs. */
export type ManagerOptions = {
  readonly name?: string | undefined;
  readonly data?: string | undefined;
  /**
   * The managers that found the cluster together, this one included: each NAME=HOST:PORT, or one
   * text with commas or spaces between them.
   */
  readonly expect?: readonly string[] | string | undefined;
  /** HOST:PORT of the API. Default: this manager's address in --expect, else 127.0.0.1:7101. */
  readonly listen?: string | undefined;
  /** HOST:PORT of the peer port. Default: the API's host, and its port + 100. */
  readonly listenPeer?: string | undefined;
  /** HOST or HOST:PORT at which others reach the API. Default: where it listens. */
  readonly advertise?: string | undefined;
  readonly advertisePeer?: string | undefined;
  /** Each NAME=VALUE. */
  readonly label?: readonly string[] | undefined;
  /**
   * Only with `expect`. A witness that joins a cluster is prepared with `quorate join --witness`.
   */
  readonly witness?: boolean | undefined;
  /** Serve other machines without TLS. */
  readonly insecure?: boolean | undefined;
  /** Use TLS even on loopback. */
  readonly tls?: boolean | undefined;
  /** PEM files with a certificate from another authority and its key, for the API only. */
  readonly tlsCert?: string | undefined;
  readonly tlsKey?: string | undefined;
  /** Further host names under which the API may be called. */
  readonly allowHost?: readonly string[] | undefined;
  /** Require a token from every caller of the API. */
  readonly tokens?: boolean | undefined;
  readonly replaceAfterMs?: string | undefined;
  /** A duration, such as 1h. */
  readonly backupEvery?: string | undefined;
  readonly backupTo?: string | undefined;
  readonly backupKeep?: string | undefined;
  /** An age, a size, or both with a comma between: 7d,1GiB. */
  readonly changesKept?: string | undefined;
  /**
   * Each NAME=HOST:PORT: a peer address that this manager uses instead of the one in the address
   * book, for tunnels and tests.
   */
  readonly reach?: readonly string[] | undefined;
} & { readonly [Name in keyof Timing | keyof Limits]?: string | undefined };

/** A manager in --expect. */
export interface Expected {
  readonly name: string;
  /** Base URL of its API. */
  readonly api: string;
}

const API_PORT = 7101;
/** The default peer port is the API's port plus this. */
const PEER_PORT_OFFSET = 100;
const REPLACE_AFTER_MS = 60_000;
const BACKUP_EVERY_MS_MIN = 1000;
const BACKUPS_KEPT = 24;

type Bounds = readonly [minimum: number, maximum: number];
const DAY_MS = 86_400_000;
const MEBI = 1 << 20;

const TIMING_BOUNDS: Record<keyof Timing, Bounds> = {
  tickMs: [5, 1000],
  electionTicks: [3, 1000],
  heartbeatTicks: [1, 500],
  workerHeartbeatMs: [50, 60_000],
  leaseMs: [200, 600_000],
  writeTimeoutMs: [100, 600_000],
  flushMs: [0, 10_000],
  upgradeAfterMs: [0, 365 * DAY_MS],
};
const LIMIT_BOUNDS: Record<keyof Limits, Bounds> = {
  taskBytesMax: [1024, 16 * MEBI],
  bodyBytesMax: [1024, 512 * MEBI],
  pendingCommandsMax: [1, 10_000_000],
  pendingBytesMax: [MEBI, 1 << 30],
  connectionsMax: [1, 1_000_000],
  watchersMax: [1, 1_000_000],
  finishedCountMax: [0, 100_000_000],
  finishedAgeMs: [0, 3650 * DAY_MS],
  lostNodeAgeMs: [0, 3650 * DAY_MS],
  logBytesKept: [0, 4 * 1024 * MEBI],
  reserveBytesMax: [0, 1024 * 1024 * MEBI],
};

/**
 * Checks the flags and fills in defaults, without using the data directory or the network. Throws
 * ConfigError.
 */
export function managerSettings(options: ManagerOptions): {
  readonly settings: ManagerSettings;
  readonly expected: readonly Expected[];
} {
  const expected = expectedOf(options.expect);
  const name = options.name ?? hostname().replace(/[^A-Za-z0-9._:-]/g, '-');
  if (!isId(name))
    throw new ConfigError(
      `--name ${show(options.name)}: expected a letter or digit, then letters, digits and . _ : -, at most 128 characters`,
    );
  const own = expected.find((each) => each.name === name);
  if (expected.length > 0 && own === undefined)
    throw new ConfigError(
      `--name ${name} is not in --expect (${expected.map((each) => each.name).join(', ')}): give every manager the whole list, itself included`,
    );
  if (options.data === undefined || options.data.trim() === '')
    throw new ConfigError(
      '--data is missing: give the data directory of this manager, which no other manager uses',
    );

  const expectedAt = own === undefined ? undefined : (apiEndpoint(own.api) as Endpoint);
  const api = listenOf('--listen', options.listen) ??
    expectedAt ?? { host: '127.0.0.1', port: API_PORT };
  const peer = listenOf('--listen-peer', options.listenPeer) ?? {
    host: api.host,
    port: api.port + PEER_PORT_OFFSET,
  };
  if (peer.host === api.host && peer.port === api.port)
    throw new ConfigError(
      `--listen-peer ${endpointText(peer)}: the API listens on this port: give another one`,
    );
  const tls =
    options.tls === true ||
    (options.insecure !== true && !(isLoopback(api.host) && isLoopback(peer.host)));
  const scheme = tls ? 'https' : 'http';
  const apiAt = reachedAt('--advertise', options.advertise, expectedAt ?? api);
  const peerHost = options.advertise !== undefined || isAnyHost(peer) ? apiAt.host : peer.host;
  const at = {
    api: `${scheme}://${endpointText(apiAt)}`,
    peer: endpointText(
      reachedAt('--advertise-peer', options.advertisePeer, { ...peer, host: peerHost }),
    ),
  };
  const timing = numbers(options, DEFAULT_TIMING, TIMING_BOUNDS);
  const limits = numbers(options, DEFAULT_LIMITS, LIMIT_BOUNDS);
  if (timing.electionTicks < 3 * timing.heartbeatTicks) {
    throw new ConfigError(
      `--election-ticks ${timing.electionTicks} must be at least three times --heartbeat-ticks ${timing.heartbeatTicks}, or one lost heartbeat can cause an election`,
    );
  }
  if (timing.leaseMs < 2 * timing.workerHeartbeatMs) {
    throw new ConfigError(
      `--lease-ms ${timing.leaseMs} must be at least twice --worker-heartbeat-ms ${timing.workerHeartbeatMs}, or a node is lost after one lost report`,
    );
  }
  if (limits.bodyBytesMax < limits.taskBytesMax)
    throw new ConfigError(
      `--body-bytes-max ${limits.bodyBytesMax} must be at least --task-bytes-max ${limits.taskBytesMax}`,
    );

  if (options.witness === true && expected.length === 0)
    throw new ConfigError(
      '--witness needs --expect, which founds a cluster. To add a witness to an existing cluster, prepare its disk with `quorate join ADDRESS --witness`',
    );

  const settings: ManagerSettings = {
    name,
    directory: resolve(options.data),
    at,
    listen: { peer, api },
    reach: reachOf(options.reach ?? []),
    labels: labelsOf(options.label ?? []),
    witness: options.witness === true,
    replaceAfterMs: numbers(
      options,
      { replaceAfterMs: REPLACE_AFTER_MS },
      { replaceAfterMs: [0, 365 * DAY_MS] },
    ).replaceAfterMs,
    timing,
    limits,
    ...(tls ? { tls } : {}),
    ...(options.insecure === true ? { insecure: true } : {}),
    ...(options.allowHost === undefined ? {} : { allowHosts: options.allowHost }),
    ...(tls || options.tokens === true ? { tokens: true } : {}),
    ...apiCertificateOf(options, tls),
    ...backupsOf(options, resolve(options.data)),
    ...(options.changesKept === undefined ? {} : { changesKept: keptOf(options.changesKept) }),
  };
  return {
    settings,
    expected: expected.map((each) => ({ ...each, api: each.api.replace(/^http/, scheme) })),
  };
}

/**
 * The address at which others reach the port that listens on `listen`. Throws ConfigError if that
 * is all addresses of the machine, and `given` names none.
 */
function reachedAt(flag: string, given: string | undefined, listen: Endpoint): Endpoint {
  if (given !== undefined) {
    const endpoint = parseEndpoint(given) ?? parseEndpoint(`${given}:${listen.port}`);
    if (endpoint === null || endpoint.port === 0)
      throw new ConfigError(
        `${flag} ${show(given)}: expected HOST or HOST:PORT, such as 10.0.0.1:7101`,
      );
    return endpoint;
  }
  if (isAnyHost(listen))
    throw new ConfigError(
      `${flag} is missing: this manager listens on all addresses of the machine (${endpointText(listen)}); give the one at which the others reach it`,
    );
  return listen;
}

function expectedOf(given: ManagerOptions['expect']): Expected[] {
  const words = (typeof given === 'string' ? [given] : (given ?? []))
    .flatMap((text) => text.split(/[\s,]+/))
    .filter((text) => text !== '');
  const expected = words.map((text): Expected => {
    const [, name = '', address = ''] = /^([^=]*)=(.*)$/.exec(text) ?? [];
    const endpoint = parseEndpoint(address.replace(/^http:\/\//, ''));
    if (!isId(name) || endpoint === null || endpoint.port === 0)
      throw new ConfigError(
        `--expect ${show(text)}: expected NAME=HOST:PORT, such as m1=10.0.0.1:7101`,
      );
    return { name, api: `http://${endpointText(endpoint)}` };
  });
  for (const [at, { name, api }] of expected.entries()) {
    if (expected.findIndex((each) => each.name === name) !== at)
      throw new ConfigError(`--expect names ${name} twice`);
    if (expected.findIndex((each) => each.api === api) !== at)
      throw new ConfigError(`--expect gives ${api} twice: each manager needs its own address`);
  }
  if (![0, 1, 3, 5].includes(expected.length)) {
    const why =
      expected.length % 2 === 0
        ? `an even number tolerates no more failures than ${expected.length - 1} and needs one more for a majority`
        : 'more than five only makes every write slower';
    throw new ConfigError(
      `--expect names ${expected.length} managers: a cluster is founded by one, three or five (${why})`,
    );
  }
  return expected;
}

function reachOf(given: readonly string[]): ReadonlyMap<string, string> {
  return new Map(
    given.map((text) => {
      const [, name = '', address = ''] = /^([^=]*)=(.*)$/.exec(text) ?? [];
      if (!isId(name) || parseEndpoint(address) === null)
        throw new ConfigError(`--reach ${show(text)}: expected NAME=HOST:PORT`);
      return [name, address];
    }),
  );
}

function labelsOf(given: readonly string[]): { readonly [label: string]: string } {
  const labels: { [label: string]: string } = {};
  for (const text of given) {
    const [, label, value] = /^([A-Za-z0-9][A-Za-z0-9._/-]{0,127})=(.{0,256})$/.exec(text) ?? [];
    if (label === undefined || value === undefined)
      throw new ConfigError(`--label ${show(text)}: expected NAME=VALUE, such as zone=a`);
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
function apiCertificateOf(
  { tlsCert, tlsKey }: ManagerOptions,
  tls: boolean,
): Pick<ManagerSettings, 'apiCertificate'> {
  if (tlsCert === undefined && tlsKey === undefined) return {};
  if (tlsCert === undefined || tlsKey === undefined)
    throw new ConfigError('--tls-cert and --tls-key belong together: give both');
  if (!tls)
    throw new ConfigError(
      '--tls-cert: this manager does not use TLS. Add --tls, or leave out --insecure',
    );
  const apiCertificate = { cert: resolve(tlsCert), key: resolve(tlsKey) };
  try {
    readPem(apiCertificate);
  } catch (error) {
    throw new ConfigError(
      `--tls-cert ${tlsCert} and --tls-key ${tlsKey} cannot be used: ${(error as Error).message}`,
    );
  }
  return { apiCertificate };
}

function backupsOf(options: ManagerOptions, data: string): Pick<ManagerSettings, 'backups'> {
  const { backupEvery, backupTo, backupKeep } = options;
  if (backupEvery === undefined && backupTo === undefined && backupKeep === undefined) return {};
  if (backupEvery === undefined || backupTo === undefined)
    throw new ConfigError('--backup-every and --backup-to belong together: give both');
  const everyMs = millisecondsOf(backupEvery);
  if (!(everyMs >= BACKUP_EVERY_MS_MIN))
    throw new ConfigError(
      `--backup-every ${show(backupEvery)}: expected a duration of at least a second, such as 1h`,
    );
  const directory = resolve(backupTo);
  if (directory === data || directory.startsWith(`${data}/`))
    throw new ConfigError(
      `--backup-to ${directory} is inside the data directory, so backups would be lost with it: give a directory on another disk`,
    );
  return {
    backups: {
      everyMs,
      directory,
      keep: numbers(options, { backupKeep: BACKUPS_KEPT }, { backupKeep: [1, 100_000] }).backupKeep,
    },
  };
}

function keptOf(text: string): Retention {
  let kept = DEFAULT_EVENT_RETENTION;
  for (const part of text.split(',')) {
    const bytesMax = parseBytes(part.trim());
    const ageMs = millisecondsOf(part.trim());
    if (!(ageMs > 0 || bytesMax >= MEBI))
      throw new ConfigError(
        `--changes-kept ${show(text)}: expected an age, a size of at least 1MiB, or both, such as 7d,1GiB`,
      );
    kept = ageMs > 0 ? { ...kept, ageMs } : { ...kept, maxBytes: bytesMax };
  }
  return kept;
}

function listenOf(flag: string, text: string | undefined): Endpoint | null {
  if (text === undefined) return null;
  const endpoint = parseEndpoint(text);
  if (endpoint === null)
    throw new ConfigError(`${flag} ${show(text)}: expected HOST:PORT, such as 0.0.0.0:7101`);
  return endpoint;
}

function numbers<Of extends object>(
  options: { readonly [name: string]: unknown },
  defaults: Of,
  bounds: Record<keyof Of, Bounds>,
): Of {
  const values = { ...defaults };
  for (const name of Object.keys(bounds) as (keyof Of & string)[]) {
    const text = options[name];
    if (text === undefined) continue;
    const [minimum, maximum] = bounds[name];
    const value =
      typeof text === 'string' && /^\d{1,15}$/.test(text)
        ? Number(text)
        : name.includes('Bytes')
          ? parseBytes(String(text))
          : Number.NaN;
    if (!(value >= minimum && value <= maximum)) {
      const flag = name.replace(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`);
      throw new ConfigError(
        `--${flag}: expected a whole number from ${minimum} to ${maximum}, got ${show(text)}`,
      );
    }
    (values as { [name: string]: unknown })[name] = value;
  }
  return values;
}

const show = (text: unknown): string =>
  text === undefined ? 'nothing' : JSON.stringify(String(text).slice(0, 200));
