/**
 * The options that a worker passes to its container engine as they are, in the notation of Compose.
 * Some need a *grant*: a text such as `cap=NET_ADMIN`, which the worker's operator gives to
 * `--grant`.
 */

import { shell } from '../text/shell.ts';
import { option, type Values, type ValueType } from './option.ts';
import { adjust, boolean, list, type MapOf, map, sortedKeys, text } from './types.ts';

const CAPABILITY = '[A-Za-z_]{3,32}';
const DEVICE = '/dev/[^:\\s]{1,255}';
const GROUP = '\\w[\\w.-]{0,63}';
const LABEL = '\\w[\\w./@:\\[\\]-]{0,254}';
const SYSCTL = '[a-z]+\\.[\\w./-]{1,128}';
const GRANT = new RegExp(
  `^(privileged|cap=${CAPABILITY}|device=${DEVICE}|group=${GROUP}|label=(${LABEL}\\*?|\\*)|sysctl=${SYSCTL})$`,
);

/** In `extraHosts`, the address at which a container reaches its node. */
export const HOST_GATEWAY = 'host-gateway';
const OCTET = '(25[0-5]|2[0-4]\\d|1\\d\\d|[1-9]?\\d)';
const IPV6 = '([\\da-fA-F]{0,4}:){2,7}[\\da-fA-F.]{0,15}';
/** `NAME:ADDRESS` or `NAME=ADDRESS`. An IPv6 address may be in brackets. */
const EXTRA_HOST = `\\w[\\w.-]{0,252}[:=](${HOST_GATEWAY}|(${OCTET}\\.){3}${OCTET}|${IPV6}|\\[${IPV6}\\])`;
/** An absolute path in which no part is `.` or `..`. */
const TMPFS_PATH = '(/(?!\\.\\.?([/:]|$))[^/:]+)+/?';
/** One mount option, such as `size=64m` or `noexec`. */
const TMPFS_FLAG = '(size=\\d+[kmgKMG%]?|mode=[0-7]{3,5}|[ug]id=\\d+|r[ow]|(no)?exec|nosuid|nodev)';

/**
 * A list of at most 64 texts that match `pattern`. The pattern is not part of the schema, so that
 * the error message can describe the expected notation.
 */
const listOf = (pattern: string, expected: string, normalize = (value: string) => value) => {
  const valid = new RegExp(`^${pattern}$`);
  const item: ValueType<string, string> = {
    ...text({ maxLength: 1024 }),
    check: (value) => (valid.test(value) ? null : { path: [], reason: `expected ${expected}` }),
    toStored: normalize,
  };
  return list(item, 64);
};

/** A value that is stored as text, but that YAML may have parsed as a number or a boolean. */
const textOr = <Other>(
  textBounds: object,
  ...otherSchemas: object[]
): ValueType<string | Other, string> => ({
  schema: { anyOf: [{ type: 'string', ...textBounds }, ...otherSchemas] },
  viewSchema: { type: 'string' },
  toStored: String,
  format: String,
});
const WHOLE_NUMBER = { type: 'integer', minimum: -1, maximum: Number.MAX_SAFE_INTEGER };

/** `db=[fd00::1]` becomes `db:fd00::1`. */
const normalizeExtraHost = (entry: string): string => entry.replace('=', ':').replace(/[[\]]/g, '');
/** `/run/:ro` becomes `/run:ro`. */
const withoutTrailingSlash = (entry: string): string => entry.replace(/\/(?=:|$)/, '');
const normalizeCapability = (name: string): string => name.toUpperCase().replace(/^CAP_/, '');
const CAPABILITIES = listOf(CAPABILITY, 'a capability, such as NET_ADMIN', normalizeCapability);
const TMPFS_MOUNTS = listOf(
  `${TMPFS_PATH}(:${TMPFS_FLAG}(,${TMPFS_FLAG})*)?`,
  'a path, or one with options as in /run:size=64m,mode=1777. The others are uid, gid, exec, noexec and ro',
  withoutTrailingSlash,
);
const DEVICE_PATHS = listOf(
  `${DEVICE}(:/[^:\\s]+)?(:(rw?m?|wm?|m))?`,
  'a path in /dev, or SOURCE:TARGET, and then perhaps permissions such as :r',
);
const SYSCTL_VALUE = textOr<number>({ maxLength: 256 }, WHOLE_NUMBER);
const GROUP_NAME_OR_ID = textOr<number>({ pattern: `^${GROUP}$` }, { ...WHOLE_NUMBER, minimum: 0 });

const LABEL_VALUE = textOr<number | boolean>({ maxLength: 4096 }, WHOLE_NUMBER, boolean.schema);
const LABELS: ValueType<MapOf<string | number | boolean>, MapOf<string>> = {
  ...adjust(map(`^${LABEL}$`, LABEL_VALUE, 128), sortedKeys),
  check(labels) {
    const name = Object.keys(labels).find(isReservedLabel);
    const reason = 'the labels quorate.* belong to the worker: choose another name';
    return name === undefined ? null : { path: [name], reason };
  },
};
const isReservedLabel = (name: string): boolean => /^quorate\./i.test(name);

/** These options have no flag on the command line. */
const WITHOUT_FLAG = { flag: null } as const;

export const ENGINE_ROWS = {
  extraHosts: option(listOf(EXTRA_HOST, `NAME:IP or NAME:${HOST_GATEWAY}`, normalizeExtraHost), {
    ...WITHOUT_FLAG,
    default: [],
    description: 'Entries for /etc/hosts: NAME:IP, or NAME:host-gateway for the node itself',
  }),
  tmpfs: option(TMPFS_MOUNTS, {
    ...WITHOUT_FLAG,
    default: [],
    description:
      'Directories that are kept in memory. Write PATH, or PATH:OPTIONS as in /run:size=64m,mode=1777',
  }),
  capDrop: option(CAPABILITIES, {
    ...WITHOUT_FLAG,
    default: [],
    description: 'Linux capabilities to remove from the container, such as NET_RAW or ALL',
  }),
  capAdd: option(CAPABILITIES, {
    ...WITHOUT_FLAG,
    default: [],
    description:
      'Linux capabilities to add to the container. The worker needs --grant cap=NAME for each capability',
  }),
  devicePaths: option(DEVICE_PATHS, {
    ...WITHOUT_FLAG,
    default: [],
    description:
      'Device files of the node, as SOURCE[:TARGET][:rwm]. The worker needs --grant device=SOURCE for each device',
  }),
  sysctls: option(adjust(map(`^${SYSCTL}$`, SYSCTL_VALUE, 64), sortedKeys), {
    ...WITHOUT_FLAG,
    default: {},
    description:
      'Kernel parameters by name. The worker needs --grant sysctl=NAME for each parameter',
  }),
  groupAdd: option(list(GROUP_NAME_OR_ID, 64), {
    ...WITHOUT_FLAG,
    default: [],
    description:
      "Additional groups for the container's user, by name or id. The worker needs --grant group=GROUP for each group",
  }),
  containerLabels: option(LABELS, {
    ...WITHOUT_FLAG,
    default: {},
    description:
      'Labels to set on the container in the engine. The worker needs --grant label=NAME for each label. A token that is limited to queues cannot set labels',
  }),
  privileged: option(boolean, {
    ...WITHOUT_FLAG,
    default: false,
    description:
      'Gives the container all capabilities and devices. The worker needs --grant privileged',
  }),
};

/** These options as a stored run holds them. Options with default values are left out. */
export type EngineOptions = Partial<Values<typeof ENGINE_ROWS>>;
export const ENGINE_OPTION_NAMES = Object.keys(ENGINE_ROWS) as readonly (keyof EngineOptions)[];

/** Splits an item of `extraHosts`, `tmpfs` or `devicePaths` at its first colon, if it has one. */
export function splitEntry(entry: string): [first: string, rest: string] {
  const [first = '', rest = ''] = entry.split(/:(.*)/s);
  return [first, rest];
}

export const listTmpfsTargets = ({ tmpfs = [] }: Pick<EngineOptions, 'tmpfs'>): string[] =>
  tmpfs.map((entry) => splitEntry(entry)[0]);

export const listDeviceSources = ({ devicePaths = [] }: EngineOptions): string[] =>
  devicePaths.map((entry) => splitEntry(entry)[0]);

/** The grants that a container needs. */
export const listGrants = (run: EngineOptions): string[] => [
  ...new Set([
    ...(run.privileged ? ['privileged'] : []),
    ...(run.capAdd ?? []).map((name) => `cap=${name}`),
    ...listDeviceSources(run).map((path) => `device=${path}`),
    ...Object.keys(run.sysctls ?? {}).map((name) => `sysctl=${name}`),
    ...(run.groupAdd ?? []).map((group) => `group=${group}`),
    ...Object.keys(run.containerLabels ?? {}).map((name) => `label=${name}`),
  ]),
];

export const GRANT_ADVICE =
  'expected cap=NAME, device=/dev/PATH, sysctl=NAME, group=GROUP, label=NAME, label=PREFIX* or privileged';

/** Returns a worker's grant as `listGrants` spells it, or null if it is invalid. */
export function parseGrant(grant: string): string | null {
  if (!GRANT.test(grant) || isReservedLabel(grant.replace(/^label=/, ''))) return null;
  // For example, `cap=cap_net_admin` becomes `cap=NET_ADMIN`.
  return grant.replace(/(?<=^cap=).*/, normalizeCapability);
}

/**
 * Whether the grant `given` includes `needed`. Only grants for labels may end in a wildcard,
 * because a label's name can contain a name that the user chooses, such as that of a proxy's route.
 */
function covers(given: string, needed: string): boolean {
  if (given === needed) return true;
  const hasWildcard = given.startsWith('label=') && given.endsWith('*');
  return hasWildcard && needed.startsWith(given.slice(0, -1));
}

/** The flags that a worker with the `given` grants lacks, or null. */
export function findMissingGrantFlags(
  needed: readonly string[],
  given: readonly string[] = [],
): string | null {
  const missing = needed.filter((grant) => !given.some((givenGrant) => covers(givenGrant, grant)));
  if (missing.length === 0) return null;
  return missing.map((grant) => shell`--grant ${grant}`).join(' ');
}
