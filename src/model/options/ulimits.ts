/** The resource limits of a container (getrlimit(2)), as Compose writes them. */
import { option, type ValueType } from './option.ts';
import { adjust, integer, type MapOf, map, object, sortedKeys } from './types.ts';

export const ULIMIT_PATTERN =
  '^(core|cpu|data|fsize|locks|memlock|msgqueue|nice|nofile|nproc|rss|rtprio|rttime|sigpending|stack)$';
const MAX_ULIMITS = 15;

/** A resource limit of a container. -1 means unlimited. */
export interface Ulimit {
  readonly soft: number;
  readonly hard: number;
}

const isUnlimited = (amount: number): boolean => amount < 0;

function exceeds(amount: number, max: number): boolean {
  if (isUnlimited(max)) return false;
  return isUnlimited(amount) || amount > max;
}

const AMOUNT = integer(-1, Number.MAX_SAFE_INTEGER);
const PAIR = object({
  soft: option(AMOUNT, { description: 'The limit that is enforced' }),
  hard: option(AMOUNT, { description: 'How far the program may raise the soft limit' }),
});
const ULIMIT: ValueType<number | Ulimit, Ulimit> = {
  schema: { anyOf: [AMOUNT.schema, PAIR.schema] },
  viewSchema: PAIR.viewSchema,
  check: (value) =>
    typeof value !== 'number' && exceeds(value.soft, value.hard)
      ? { path: ['soft'], reason: `it exceeds the hard limit of ${value.hard}` }
      : null,
  toStored: (value) =>
    typeof value === 'number'
      ? { soft: value, hard: value }
      : { soft: value.soft, hard: value.hard },
  format: ({ soft, hard }) => `${soft}:${hard}`,
};

export const ULIMITS: ValueType<MapOf<number | Ulimit>, MapOf<Ulimit>> = {
  ...adjust(map(ULIMIT_PATTERN, ULIMIT, MAX_ULIMITS), sortedKeys),
  format: (limits, formatTime) =>
    Object.entries(limits)
      .map(([name, limit]) => `${name}=${ULIMIT.format(limit, formatTime)}`)
      .join(' '),
};

/**
 * Returns the flag that a worker would need to allow these limits, or null if the worker allows
 * them already. A limit that is not listed in `allowed` may only be set to 0.
 */
export function findMissingUlimitFlag(
  limits: MapOf<Ulimit> | null | undefined,
  allowed: MapOf<number>,
): string | null {
  for (const [name, { hard }] of Object.entries(limits ?? {})) {
    if (exceeds(hard, allowed[name] ?? 0)) return `--allow-ulimit ${name}=${hard}`;
  }
  return null;
}
