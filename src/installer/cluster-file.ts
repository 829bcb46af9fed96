/** Reads cluster.yaml (docs/operations/install.md#the-file). */
import { isIP } from 'node:net';
import { dirname, posix, resolve } from 'node:path';
import { checkAddress } from '../backups/store.ts';
import {
  DEFAULT_REGION,
  DEFAULT_RETENTION,
  MAX_KEPT,
  REGION_PATTERN,
  type Retention,
} from '../model/backups/store.ts';
import { parseDurationMs } from '../model/text/durations.ts';
import { didYouMean } from '../protocol/did-you-mean.ts';
import type { QuorateError } from '../protocol/errors.ts';
import { REQUEST_DURATIONS } from '../protocol/schemas/common.ts';
import { readTextFile } from '../shared/text-file.ts';
import { invalidConfig } from '../terminal/exit.ts';
import { isMap, isScalar, isSeq, type YamlEntry, YamlFile } from '../terminal/yaml.ts';
import { DATA_ROOT, ROLES, type Role } from './layout.ts';

/** The value of a setting. A list or a map stands for a repeated flag. */
export type SettingValue = string | readonly string[] | Readonly<Record<string, string>>;
export type Settings = Readonly<Record<string, SettingValue>>;

export interface Machine {
  readonly name: string;
  /** The destination for `ssh`. Null if the file has none, which `cluster install` accepts. */
  readonly ssh: string | null;
  /** The IP address or host name at which the other machines reach this machine. */
  readonly address: string;
  readonly role: Role;
  /** The shared settings that the role knows, overridden by the machine's own settings. */
  readonly settings: Settings;
}

export const ARCHITECTURES = ['x64', 'arm64'] as const;
export type Architecture = (typeof ARCHITECTURES)[number];

/** The store for backups. A field is null or missing if the file does not set it. */
export interface BackupsSection {
  readonly to: string;
  readonly endpoint: string | null;
  readonly region: string | null;
  readonly everyMs: number | null;
  readonly keep: Partial<Retention>;
}

/** All paths are absolute. */
export interface ClusterFile {
  readonly package: { readonly path: string } | { readonly version: string };
  /** The files with Node.js. For an architecture without a file, Node.js is downloaded. */
  readonly node: Partial<Record<Architecture, string>>;
  readonly prepare: string | null;
  /** Null leaves the cluster's store as it is. */
  readonly backups: BackupsSection | null;
  readonly machines: readonly Machine[];
}

/** The names of the settings that each role knows. */
export type KnownSettings = Readonly<Record<Role, readonly string[]>>;

/** The settings that follow from a machine's name and address, or from the way it is installed. */
const RESERVED = [
  ...['name', 'node', 'dataDir', 'initialCluster', 'managers', 'tokenFile'],
  ...['listen', 'listenPeer', 'advertise', 'advertisePeer', 'insecure', 'tls', 'tokens'],
];
const NAME = /^[A-Za-z0-9][\w.-]{0,62}$/;
const HOST_NAME = /^[a-z0-9]([a-z0-9.-]*[a-z0-9])?$/i;
const VERSION = /^\d+\.\d+\.\d+(-[\w.-]+)?$/;
/** The unit of a manager cannot see these directories (ProtectHome and PrivateTmp). */
const HIDDEN_FROM_MANAGERS = /^\/(home|root|run\/user|tmp|var\/tmp)(\/|$)/;

export function readClusterFile(path: string, known: KnownSettings): ClusterFile {
  let text: string;
  try {
    text = readTextFile(path);
  } catch (error) {
    throw invalidConfig(`${path} cannot be read (${(error as Error).message})`);
  }
  return parseClusterFile(text, path, known);
}

/** Throws a UsageError that names the line of the first mistake. */
export function parseClusterFile(text: string, path: string, known: KnownSettings): ClusterFile {
  const yaml = new YamlFile(text, (line, reason) => invalidConfig(`${path}:${line}: ${reason}`));
  const root = new Field(yaml, 'the file', yaml.toJson(), {
    node: yaml.document.contents,
    offset: 0,
  });
  root.allowKeys(['package', 'node', 'prepare', 'settings', 'backups', 'machines']);

  const toPath = (field: Field): string => resolve(dirname(path), field.text());
  const source = root.require('package', 'the .tgz file of a release, which npm pack makes');
  const machines = parseMachines(root, known);

  const node = root.get('node');
  if (node?.isMap) node.allowKeys(ARCHITECTURES);
  const prepare = root.get('prepare');
  const backups = root.get('backups');

  const release = VERSION.test(source.text())
    ? { version: source.text() }
    : { path: toPath(source) };

  // `node` names either one file with Node.js, or a file for each architecture.
  const nodeFiles: ClusterFile['node'] = {};
  for (const architecture of ARCHITECTURES) {
    const field = node?.isMap ? node.get(architecture) : node;
    if (field !== null) nodeFiles[architecture] = toPath(field);
  }

  return {
    package: release,
    node: nodeFiles,
    prepare: prepare && toPath(prepare),
    backups: backups && parseBackups(backups),
    machines,
  };
}

/**
 * Checks what the cluster will check, because the store is set only after the machines have been
 * changed.
 */
function parseBackups(field: Field): BackupsSection {
  field.allowKeys(['to', 'endpoint', 'region', 'every', 'keep']);

  const to = field.require('to', 'a bucket and a prefix, such as s3://my-bucket/production').text();
  const endpoint = field.get('endpoint')?.text() ?? null;
  try {
    checkAddress({ to, endpoint, region: DEFAULT_REGION });
  } catch (error) {
    const { path, reason } = error as QuorateError;
    const key = String(path?.[0]);
    const wrongField = field.get(key) ?? field;
    wrongField.fail(`${key}: ${reason}`);
  }

  const every = field.get('every');
  const everyMs = every === null ? null : parseIntervalMs(every);

  const region = field.get('region');
  if (region !== null && !new RegExp(REGION_PATTERN).test(region.text()))
    region.fail('region must be the name of a region, such as eu-central-1');

  const keep = field.get('keep');
  keep?.allowKeys(Object.keys(DEFAULT_RETENTION));
  const counts = (keep?.fields() ?? []).map((count) => [count.name, parseKeptCount(count)]);

  return {
    // The cluster stores both without a slash at the end, and they are compared with the cluster's.
    to: to.replace(/\/$/, ''),
    endpoint: endpoint?.replace(/\/+$/, '') ?? null,
    region: region?.text() ?? null,
    everyMs,
    keep: Object.fromEntries(counts),
  };
}

function parseIntervalMs(every: Field): number {
  const ms = parseDurationMs(every.text());
  if (Number.isNaN(ms) || ms <= 0) every.fail('every must be a duration, such as 15m or 1h');

  // Apply the API's own limits. `Number` only stands in for the parser of dates that `check` takes.
  const problem = REQUEST_DURATIONS.every.check?.(every.text(), Number);
  if (problem) every.fail(`every: ${problem.reason}`);
  return ms;
}

function parseKeptCount(field: Field): number {
  const min = field.name === 'last' ? 1 : 0;
  const count = Number(field.text());
  const isValid = /^\d+$/.test(field.text()) && count >= min && count <= MAX_KEPT;
  if (!isValid) field.fail(`${field.name} must be a number of backups from ${min} to ${MAX_KEPT}`);
  return count;
}

function parseMachines(root: Field, known: KnownSettings): Machine[] {
  const shared = root.get('settings');
  // An agent is both a manager and a worker, so it knows every setting.
  shared?.allowKeys(known.agent);

  const list = root.require('machines', 'a map from the name of each machine to its address');
  const machines = list.fields().map((field) => parseMachine(field, shared, known));
  if (machines.every(({ role }) => role === 'worker'))
    list.fail('a cluster needs at least one machine with the role agent or manager');

  for (const [index, { name, address }] of machines.entries()) {
    const other = machines.slice(0, index).find((machine) => machine.address === address);
    if (other !== undefined)
      list.get(name)?.fail(`${other.name} and ${name} have the same address, ${address}`);
  }
  return machines;
}

function parseMachine(field: Field, shared: Field | null, known: KnownSettings): Machine {
  const { name } = field;
  if (!NAME.test(name))
    field.fail('the name of a machine must consist of at most 63 letters, digits and . _ -');
  field.allowKeys(['ssh', 'address', 'role', 'settings']);

  const roleName = field.get('role')?.text() ?? 'agent';
  const role = ROLES.find((candidate) => candidate === roleName);
  if (role === undefined) return field.fail(`the role of ${name} must be ${ROLES.join(' or ')}`);

  const address = field
    .require('address', 'the IP address or host name at which the other machines reach it')
    .text();
  const isHost = isIP(address) !== 0 || HOST_NAME.test(address);
  const isWildcard = ['0.0.0.0', '::'].includes(address);
  if (!isHost || isWildcard)
    field.fail(`the address of ${name} must be one IP address or host name, without a port`);

  const ssh = field.get('ssh')?.text() ?? null;
  // A leading dash or a space shows that the user has tried to pass options to ssh.
  if (ssh !== null && /^-|\s/.test(ssh))
    field.fail(
      `ssh of ${name} must be a destination, such as root@one.example or ssh://root@one.example:2222. Put options into ~/.ssh/config`,
    );

  const own = field.get('settings');
  own?.allowKeys(known.agent);
  const ownFields = own?.fields() ?? [];
  for (const setting of ownFields) {
    if (!known[role].includes(setting.name))
      setting.fail(`${name} is a ${role}, and a ${role} has no setting ${setting.name}`);
  }

  const sharedFields = shared?.fields() ?? [];
  const settings = mergeSettings([...sharedFields, ...ownFields], role, known);
  return { name, ssh, address, role, settings };
}

/** A later field replaces an earlier one, but two maps are merged, and null removes a setting. */
function mergeSettings(fields: readonly Field[], role: Role, known: KnownSettings): Settings {
  const settings: Record<string, SettingValue> = {};
  for (const setting of fields) {
    if (RESERVED.includes(setting.name))
      setting.fail(`${setting.name} cannot be set here, because this command sets it itself`);
    if (!known[role].includes(setting.name)) continue;
    if (setting.isNull) {
      delete settings[setting.name];
      continue;
    }

    const before = settings[setting.name];
    const value = setting.toSetting();
    const areBothMaps = setting.isMap && typeof before === 'object' && !Array.isArray(before);
    settings[setting.name] = areBothMaps ? { ...before, ...(value as object) } : value;
    if (setting.name === 'backupTo') checkBackupFolder(setting, role);
  }
  return settings;
}

function checkBackupFolder(field: Field, role: Role): void {
  const path = posix.normalize(field.text());
  if (!/^\/[\w./@+-]+$/.test(path))
    field.fail('backupTo must be an absolute path without spaces, such as /var/backups/quorate');
  if (`${path}/`.startsWith(`${DATA_ROOT}/`))
    field.fail(`backupTo must be outside of ${DATA_ROOT}, or backups would be lost with the data`);
  if (role === 'manager' && HIDDEN_FROM_MANAGERS.test(path))
    field.fail(
      'the unit of a manager cannot see home directories or temporary directories. Choose another backupTo, such as /var/backups/quorate',
    );
}

/** A value in the file, which knows its line. */
class Field {
  readonly name: string;
  readonly #yaml: YamlFile;
  readonly #value: unknown;
  readonly #entry: YamlEntry;

  constructor(yaml: YamlFile, name: string, value: unknown, entry: YamlEntry) {
    this.name = name;
    this.#yaml = yaml;
    this.#value = value;
    this.#entry = entry;
  }

  get isMap(): boolean {
    return isMap(this.#entry.node);
  }

  get isNull(): boolean {
    return this.#value === null;
  }

  fail(reason: string): never {
    throw this.#yaml.errorAt(this.#entry.offset, reason);
  }

  fields(): Field[] {
    if (!this.isMap) this.fail(`${this.name} must be a map of names and values`);
    return Object.keys(this.#value as object).map((key) => this.#child(key, key));
  }

  /** Returns null if the key is missing or has no value. */
  get(key: string): Field | null {
    return this.fields().find((field) => field.name === key && !field.isNull) ?? null;
  }

  require(key: string, meaning: string): Field {
    return this.get(key) ?? this.fail(`${this.name} needs the key ${key}: ${meaning}`);
  }

  allowKeys(keys: readonly string[]): void {
    for (const field of this.fields()) {
      if (!keys.includes(field.name))
        field.fail(
          `${this.name} has no key ${JSON.stringify(field.name.slice(0, 40))}${didYouMean(field.name, keys)}`,
        );
    }
  }

  /** The text as it was written, because YAML would turn 1.10 into 1.1. */
  text(): string {
    const { node } = this.#entry;
    if (!isScalar(node) || node.value === null || node.value === '')
      return this.fail(`${this.name} must be a single value`);
    return node.type === 'PLAIN' ? (node.source as string) : String(node.value);
  }

  toSetting(): SettingValue {
    const { node } = this.#entry;
    if (isSeq(node)) return node.items.map((_, index) => this.#child(index, this.name).text());
    if (!this.isMap) return this.text();
    return Object.fromEntries(this.fields().map((field) => [field.name, field.text()]));
  }

  #child(key: string | number, name: string): Field {
    const entry = this.#yaml.findEntry(this.#entry.node, key) ?? { ...this.#entry, node: null };
    return new Field(this.#yaml, name, (this.#value as Record<string, unknown>)[key], entry);
  }
}
