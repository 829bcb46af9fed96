/**
 * Turns the flags of a manager into its settings. Errors use `nameOf` to name a flag in the way
 * that the user has set it. The flags with numbers are parsed in numeric-options.ts.
 */
import { hostname } from 'node:os';
import { resolve } from 'node:path';
import { toSocketAddress } from '../client/transport/unix-socket.ts';
import type { Retention } from '../cluster/state/events/log.ts';
import { DEFAULT_EVENT_RETENTION } from '../cluster/state/events/recorder.ts';
import { isId } from '../model/ids.ts';
import { parseDurationMs } from '../model/text/durations.ts';
import { type NamedFlags, nameOf } from '../protocol/flag-names.ts';
import { parseBytes } from '../protocol/sizes.ts';
import { parseEndpoint } from '../shared/endpoint.ts';
import { isLoopback } from './api/http/host-check.ts';
import { readPem } from './keys/pem-files.ts';
import { DAY_MS, MIB, parseNumber, parseTimingAndLimits, quote } from './numeric-options.ts';
import {
  CONTROLLER_NAMES,
  ConfigError,
  type ControllerName,
  type Endpoint,
  formatEndpoint,
  isAnyHost,
  type Limits,
  type ManagerSettings,
  type Timing,
} from './shared/config.ts';

/** The flag for a duration has no unit in its name: `leaseMs` is set by `lease`. */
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
  /** How long a manager must be silent before a new disk may take over its name. */
  readonly replaceAfter?: string | undefined;
  /** A duration, such as 1h. */
  readonly backupEvery?: string | undefined;
  readonly backupTo?: string | undefined;
  readonly backupKeep?: string | undefined;
  /** An age, a size, or both with a comma between: 7d,1GiB. */
  readonly eventRetention?: string | undefined;
  /** The name on the manager's disk, if the disk belongs to a cluster (`withMemberName`). */
  readonly memberName?: string | undefined;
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

/** Validates the flags and fills in defaults, without data or network. Throws ConfigError. */
export function parseManagerOptions(options: ManagerOptions): {
  readonly settings: ManagerSettings;
  /** The managers in --initial-cluster. Empty without that flag. */
  readonly expected: readonly InitialMember[];
} {
  const nameFlag = (flag: string): string => nameOf(options, flag);
  const expected = parseInitialCluster(nameFlag('--initial-cluster'), options.initialCluster);
  const name = parseName(options);
  const { memberName = name } = options;

  if (options.dataDir === undefined || options.dataDir.trim() === '')
    throw new ConfigError(
      '--data-dir is missing: give the data directory of this manager, which no other manager uses',
    );

  const listed = findListed(options, name, expected) ?? findListed(options, memberName, expected);
  const listedApi = listed === undefined ? null : apiEndpoint(listed.api);
  const listen = parsePorts(options, listedApi);
  const tls = usesTls(options, listen);
  if (expected.length > 0 && listed === undefined) checkUnlisted(options, name, expected, tls);

  const needsTokens = tls || options.tokens === true;
  const listenProxy = parseProxyPort(options, needsTokens);
  const at = parseOwnAddresses(options, listen, listedApi, tls);
  const { timing, limits } = parseTimingAndLimits(options);

  const disabledControllers = options.disableController?.map((text) =>
    parseControllerName(nameFlag('--disable-controller'), text),
  );
  const settings: ManagerSettings = {
    name,
    directory: resolve(options.dataDir),
    at,
    listen,
    reach: parseReach(options.reach ?? []),
    labels: parseLabels(nameFlag('--label'), options.label ?? []),
    replaceAfterMs: parseNumber(options, 'replaceAfterMs', [0, 365 * DAY_MS]) ?? REPLACE_AFTER_MS,
    timing,
    limits,
    ...(tls && { tls }),
    ...(listenProxy && { listenProxy }),
    ...(options.isAlone === true && { isAlone: true }),
    ...(options.insecure === true && { insecure: true }),
    ...(options.development && { isDevelopment: true }),
    ...(options.allowHost !== undefined && { allowHosts: options.allowHost }),
    ...(disabledControllers && { disabledControllers }),
    ...(needsTokens && { tokens: true }),
    ...parseApiCertificate(options, tls),
    ...parseBackupPlan(options, resolve(options.dataDir)),
    ...(options.eventRetention !== undefined && {
      eventRetention: parseRetention(nameFlag('--event-retention'), options.eventRetention),
    }),
  };

  const scheme = getScheme(tls);
  return {
    settings,
    expected: expected.map((member) => ({ ...member, api: member.api.replace(/^http/, scheme) })),
  };
}

function parseName(options: ManagerOptions): string {
  const name = options.name ?? hostname().replace(/[^A-Za-z0-9._:-]/g, '-');
  if (!isId(name))
    throw new ConfigError(
      `${nameOf(options, '--name')} ${quote(options.name)}: expected a letter or digit, then letters, digits and . _ : -, at most 128 characters`,
    );
  return name;
}

type Ports = ManagerSettings['listen'];

/** `listedApi` is this manager's address in --initial-cluster, or null if it is not listed. */
function parsePorts(options: ManagerOptions, listedApi: Endpoint | null): Ports {
  const defaultApi = listedApi ?? { host: '127.0.0.1', port: API_PORT };
  const api = parseListen(nameOf(options, '--listen'), options.listen) ?? defaultApi;

  const peerFlag = nameOf(options, '--listen-peer');
  const defaultPeer = { host: api.host, port: api.port + PEER_PORT_OFFSET };
  const peer = parseListen(peerFlag, options.listenPeer) ?? defaultPeer;

  if (peer.host === api.host && peer.port === api.port)
    throw new ConfigError(
      `${peerFlag} ${formatEndpoint(peer)}: the API listens on this port: give another one`,
    );
  return { peer, api };
}

function usesTls(options: ManagerOptions, { api, peer }: Ports): boolean {
  if (options.tls === true) return true;
  if (options.insecure === true) return false;
  const isLocalOnly = isLoopback(api.host) && isLoopback(peer.host);
  return !isLocalOnly;
}

const getScheme = (tls: boolean): string => (tls ? 'https' : 'http');

/** Returns this manager's entry in --initial-cluster, if any. Throws if the entry is ambiguous. */
function findListed(
  options: ManagerOptions,
  name: string,
  expected: readonly InitialMember[],
): InitialMember | undefined {
  const [listed, repeated] = expected.filter((member) => member.name === name);
  if (repeated !== undefined)
    throw new ConfigError(`${nameOf(options, '--initial-cluster')} names ${name} twice`);
  return listed;
}

/** Throws unless this manager may be missing from --initial-cluster. */
function checkUnlisted(
  options: ManagerOptions,
  name: string,
  expected: readonly InitialMember[],
  tls: boolean,
): void {
  // With TLS, the list only says where to join, so a manager that joins later need not be listed.
  if (tls && options.advertise !== undefined) return;
  // A member needs the list only for its own address.
  if (options.memberName !== undefined && options.listen !== undefined) return;

  const names = expected.map((member) => member.name).join(', ');
  throw new ConfigError(
    `${nameOf(options, '--name')} ${name} is not in --initial-cluster (${names}): give every manager the whole list, itself included. With TLS, a manager that joins later can give --advertise instead`,
  );
}

function parseProxyPort(options: ManagerOptions, needsTokens: boolean): Endpoint | null {
  const flag = nameOf(options, '--listen-proxy');
  const endpoint = parseListen(flag, options.listenProxy);
  if (endpoint !== null && !needsTokens)
    throw new ConfigError(
      `${flag}: this port needs tokens, and this manager has them off. Add --tls or --tokens`,
    );
  return endpoint;
}

/** The addresses at which others reach this manager. */
function parseOwnAddresses(
  options: ManagerOptions,
  listen: Ports,
  listedApi: Endpoint | null,
  tls: boolean,
): ManagerSettings['at'] {
  const { advertise, advertisePeer, socket } = options;
  const api = parseAdvertised(nameOf(options, '--advertise'), advertise, listedApi ?? listen.api);
  if (socket !== undefined && tls) throw new ConfigError('--tls needs a port: give --listen');
  const apiUrl =
    socket === undefined ? `${getScheme(tls)}://${formatEndpoint(api)}` : toSocketAddress(socket);

  const sharesApiHost = advertise !== undefined || isAnyHost(listen.peer);
  const defaultPeer = sharesApiHost ? { ...listen.peer, host: api.host } : listen.peer;
  const peer = parseAdvertised(nameOf(options, '--advertise-peer'), advertisePeer, defaultPeer);

  return { api: apiUrl, peer: formatEndpoint(peer) };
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
  const lists = typeof input === 'string' ? [input] : (input ?? []);
  const entries = lists.flatMap((text) => text.split(/[\s,]+/)).filter((text) => text !== '');
  return entries.map((text): InitialMember => {
    const [, name = '', address = ''] = /^([^=]*)=(.*)$/.exec(text) ?? [];
    const endpoint = parseEndpoint(address.replace(/^http:\/\//, ''));
    if (!isId(name) || endpoint === null || endpoint.port === 0)
      throw new ConfigError(
        `${flag} ${quote(text)}: expected NAME=HOST:PORT, such as m1=10.0.0.1:7101`,
      );
    return { name, api: `http://${formatEndpoint(endpoint)}` };
  });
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
  const hasExtras =
    url.pathname !== '/' || url.search !== '' || url.hash !== '' || url.username !== '';
  if (url.protocol !== 'http:' || url.hostname === '' || hasExtras) return null;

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

function parseBackupPlan(
  options: ManagerOptions,
  dataDir: string,
): Pick<ManagerSettings, 'backups'> {
  const { backupEvery, backupTo, backupKeep } = options;
  if (backupEvery === undefined && backupTo === undefined && backupKeep === undefined) return {};
  if (backupEvery === undefined || backupTo === undefined)
    throw new ConfigError('--backup-every and --backup-to belong together: give both');

  const everyMs = parseDurationMs(backupEvery);
  // The negation also rejects NaN, which stands for an invalid text.
  if (!(everyMs >= MIN_BACKUP_INTERVAL_MS))
    throw new ConfigError(
      `${nameOf(options, '--backup-every')} ${quote(backupEvery)}: expected a duration of at least a second, such as 1h`,
    );

  const directory = resolve(backupTo);
  if (directory === dataDir || directory.startsWith(`${dataDir}/`))
    throw new ConfigError(
      `${nameOf(options, '--backup-to')} ${directory} is inside the data directory, so backups would be lost with it: give a directory on another disk`,
    );

  const keep = parseNumber(options, 'backupKeep', [1, 100_000]) ?? BACKUPS_KEPT;
  return { backups: { everyMs, directory, keep } };
}

function parseRetention(flag: string, text: string): Retention {
  let retention = DEFAULT_EVENT_RETENTION;
  for (const part of text.split(',')) {
    // Each parser returns NaN if the part is not of its kind.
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

function parseControllerName(flag: string, text: string): ControllerName {
  const name = CONTROLLER_NAMES.find((known) => known === text);
  if (name !== undefined) return name;
  throw new ConfigError(
    `${flag} ${text}: there is no such controller. There are ${CONTROLLER_NAMES.join(', ')}`,
  );
}
