/** The route of a service: which requests a proxy sends to it (docs/guides/networks.md#load-balancing). */

import type { ClusterTime } from '../time.ts';

/**
 * Hosts and path prefixes are inserted into Traefik's rules, so they must not contain characters
 * that have a meaning in a rule.
 */
const HOST_NAME = '[a-z0-9-]{1,63}(\\.[a-z0-9-]{1,63})*';
export const ROUTE_HOST_PATTERN = `^${HOST_NAME}$`;
export const PATH_PREFIX_PATTERN = '^/[A-Za-z0-9._~/-]*$';
/** A host, or `*.` and a domain for all hosts below that domain. */
export const HOST_GRANT_PATTERN = `^(\\*\\.)?${HOST_NAME}$`;
export const MAX_ROUTE_HOSTS = 32;

export const isHostGranted = (grants: readonly string[], host: string): boolean =>
  grants.some((grant) => (grant.startsWith('*.') ? host.endsWith(grant.slice(1)) : host === grant));

/** A route has either a `rule`, or else a `host` or `hosts`, a `pathPrefix` or both. */
export interface ServiceRoute {
  readonly rule?: string;
  readonly host?: string;
  /** Each of these hosts gets a router of its own. */
  readonly hosts?: readonly string[];
  readonly pathPrefix?: string;
  readonly port?: string;
  readonly entryPoints?: readonly string[];
  readonly middlewares?: readonly string[];
  /** Whether a cookie keeps each browser on one instance. */
  readonly sticky?: boolean;
  readonly tls?: { readonly certResolver?: string };
}

/** Since when a service has asked for one part of its route without a break. */
export interface RouteClaim {
  /** One of a router's `matches`, or `entryPoint NAME`. */
  readonly part: string;
  readonly at: ClusterTime;
  /** Orders the claims of one millisecond. */
  readonly revision: number;
}

/** One router of Traefik. */
export interface Router {
  /** What is added to the id of the service to name this router. */
  readonly suffix: string;
  /** In the syntax of Traefik. */
  readonly rule: string;
  /**
   * The alternatives of the rule, in a normal form. Two services compete if they have a match in
   * common, even if one has written `host` and the other has written a `rule`.
   */
  readonly matches: readonly string[];
}

const formatRule = (host?: string, pathPrefix?: string): string =>
  [host && `Host(\`${host}\`)`, pathPrefix && `PathPrefix(\`${pathPrefix}\`)`]
    .filter(Boolean)
    .join(' && ');

/** PERF: stored routes never change, and each poll of a proxy looks at all of them. */
const routersByRoute = new WeakMap<ServiceRoute, readonly Router[]>();

export function listRouters(route: ServiceRoute): readonly Router[] {
  // The dashboard runs this too, and not every browser has `getOrInsertComputed`.
  const routers = routersByRoute.get(route) ?? createRouters(route);
  routersByRoute.set(route, routers);
  return routers;
}

function createRouters({ rule, host, hosts, pathPrefix }: ServiceRoute): Router[] {
  if (rule !== undefined) return [{ suffix: '', rule, matches: parseMatches(rule) }];

  const toRouter = (suffix: string, hostName: string | undefined): Router => {
    const match = formatRule(hostName, pathPrefix);
    return { suffix, rule: match, matches: [match] };
  };
  if (!hosts) return [toRouter('', host)];
  // Service ids contain no colon, so these names cannot collide with another service's router.
  return hosts.map((hostName) => toRouter(`:${hostName}`, hostName));
}

export const listMatches = (route: ServiceRoute | null): string[] =>
  route === null ? [] : listRouters(route).flatMap(({ matches }) => matches);

const ROOT_PREFIX = ` && ${formatRule(undefined, '/')}`;

/**
 * Every path begins with `/`, so that prefix adds nothing to a host. Other matches stay as they
 * are.
 */
export const withoutRootPrefix = (match: string): string =>
  match.endsWith(ROOT_PREFIX) ? match.slice(0, -ROOT_PREFIX.length) : match;

/** The same match, with the path prefix `/` added or removed. */
export const toggleRootPrefix = (match: string): string =>
  match.endsWith(ROOT_PREFIX) ? withoutRootPrefix(match) : match + ROOT_PREFIX;

/**
 * `Host("example.com")` or `PathPrefix("/api")`, also with backticks. Captures the host or path.
 */
const SIMPLE_MATCHER = /^(?:Host\([`"]([\w.-]+)[`"]\)|PathPrefix\([`"](\/[\w.~/-]*)[`"]\))$/;

/**
 * Splits a rule that consists only of hosts and path prefixes into its alternatives. Any other rule
 * is a single match, which is compared as a text without its spaces.
 */
function parseMatches(rule: string): string[] {
  const compact = removeUnquotedSpaces(rule);
  const matches = new Set<string>();
  for (const alternative of compact.split('||')) {
    const match = normalizeAlternative(alternative);
    if (match === null) return [compact];
    matches.add(match);
  }
  return [...matches];
}

const removeUnquotedSpaces = (rule: string): string =>
  rule.replace(/(`[^`]*`|"[^"]*")|[ \t\r\n]+/g, '$1');

/** Returns null unless the alternative consists of one host, one path prefix, or one of each. */
function normalizeAlternative(alternative: string): string | null {
  const withoutParentheses = alternative.replace(/^\((.*)\)$/, '$1');
  const hosts: string[] = [];
  const pathPrefixes: string[] = [];
  for (const matcher of withoutParentheses.split('&&')) {
    const parsed = SIMPLE_MATCHER.exec(matcher);
    if (parsed === null) return null;

    const [, host, pathPrefix] = parsed;
    if (host !== undefined) hosts.push(host);
    if (pathPrefix !== undefined) pathPrefixes.push(pathPrefix);
  }

  if (hosts.length > 1 || pathPrefixes.length > 1) return null;
  return formatRule(hosts[0]?.toLowerCase(), pathPrefixes[0]);
}

/**
 * Matches control characters and other invisible characters. Line breaks are allowed, because a
 * rule may span lines. So are the zero-width joiner and non-joiner, which some writing systems need
 * in paths.
 */
const UNPRINTABLE = /(?![\t\n\r]|\u200c|\u200d)[\p{C}\p{Zl}\p{Zp}]/u;
/** Matches anything but printable ASCII and the letters, accents and digits of any script. */
const NOT_IN_NAME = /[^\x20-\x7e\p{L}\p{M}\p{N}]/u;

/**
 * Returns the first text of a route that must not reach a proxy, or null. All services share one
 * list of routes, and a proxy that cannot parse the list ignores all of it. The other texts of the
 * list (ids, hosts, path prefixes and addresses) are limited by the patterns of their schemas.
 */
export function findInvalidText(route: ServiceRoute) {
  for (const { path, text, forbidden } of listFreeTexts(route)) {
    const codePoint = forbidden.exec(text)?.[0].codePointAt(0);
    if (codePoint !== undefined) return { path, character: formatCodePoint(codePoint) };
  }
  return null;
}

/** A text of a route whose characters no schema limits. */
interface FreeText {
  readonly path: (string | number)[];
  readonly text: string;
  readonly forbidden: RegExp;
}

function listFreeTexts(route: ServiceRoute): FreeText[] {
  const { rule = '', entryPoints = [], middlewares = [], tls } = route;
  const listNames = (field: string, names: readonly string[]): FreeText[] =>
    names.map((text, index) => ({ path: [field, index], text, forbidden: NOT_IN_NAME }));

  return [
    { path: ['rule'], text: rule, forbidden: UNPRINTABLE },
    { path: ['tls', 'certResolver'], text: tls?.certResolver ?? '', forbidden: NOT_IN_NAME },
    ...listNames('entryPoints', entryPoints),
    ...listNames('middlewares', middlewares),
  ];
}

const formatCodePoint = (codePoint: number): string =>
  `U+${codePoint.toString(16).toUpperCase().padStart(4, '0')}`;
