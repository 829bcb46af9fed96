/*
 * Decides which service gets the requests of a route. Suppose that `shop.web` serves shop.example,
 * and somebody applies a copy of its file as `staging`. Traefik would then have two equal routers,
 * and would choose between them again whenever its configuration changes. So the managers make the
 * choice instead, and the service with the older claim wins.
 *
 * - A service *claims* a match (a host, a path prefix or both) from the moment when the service is
 *   applied with that match. The claim lasts as long as the match is in a version that is serving,
 *   or in a version to which a failed rollout may return. So deploys, restarts and scaling to zero
 *   do not make a claim younger.
 * - A service claims its entry points in the same way. For a match on an entry point, the service
 *   therefore has two claims, and the younger claim is the one that counts.
 * - If two services have the same match and entry point, only the service with the older claim gets
 *   a router.
 * - Only the proxy knows its default entry points, and whether it adds TLS to a router. If a
 *   conflict depends on those settings, both services get a router, and the router of the younger
 *   claim has a lower priority.
 * - A service that is being removed comes last once it has stopped serving. That hands its route
 *   over to the next service.
 * - From cluster version 5 on, a host with the path prefix `/` is the same match as the host alone.
 *   Before that, Traefik preferred the longer rule. So a service that had the prefix before the
 *   upgrade comes first for as long as it keeps the prefix, and no site changes hands.
 *
 * Reasons: docs/decisions/services.md#routes.
 */
import {
  findInvalidText,
  listMatches,
  listRouters,
  type RouteClaim,
  type ServiceRoute,
  toggleRootPrefix,
  withoutRootPrefix,
} from '../../model/route.js';
import { getVersion, type Service } from '../../model/service.js';
import { hasRule } from '../../model/versions.js';
import type { ClusterState } from '../state/state.js';
import { observeAll, selectListed } from './services.js';

/** The default entry point of deploy/traefik/traefik.yaml. */
const SHIPPED_ENTRY_POINT = 'websecure';
/** Stands for the entry points of a route that names none. */
const DEFAULT_ENTRY_POINTS = '';

const hasRoute = ({ versions }: Service): boolean =>
  versions.some(({ settings }) => settings.route !== null);

/** A service keeps its claim if it begins to name the entry point that was its default. */
const toPart = (entryPoint: string): string =>
  `entryPoint ${entryPoint === DEFAULT_ENTRY_POINTS ? SHIPPED_ENTRY_POINT : entryPoint}`;

const listEntryPoints = ({ entryPoints = [DEFAULT_ENTRY_POINTS] }: ServiceRoute): string[] => [
  ...new Set(entryPoints),
];

const listParts = (route: ServiceRoute | null): string[] =>
  route === null ? [] : [...listMatches(route), ...listEntryPoints(route).map(toPart)];

/** The claims of a service, by the part of its route. */
function getClaims({ routeClaims, versions, createdAt }: Service): Map<string, RouteClaim> {
  if (routeClaims !== undefined) return new Map(routeClaims.map((each) => [each.part, each]));

  // The service has not changed since cluster version 4, so its versions are all that is known.
  const claims = new Map<string, RouteClaim>();
  let previous = new Set<string>();
  for (const version of versions) {
    const parts = new Set(listParts(version.settings.route));
    const at = version === versions[0] ? createdAt : version.createdAt;
    for (const part of parts) if (!previous.has(part)) claims.set(part, { part, at, revision: 0 });
    previous = parts;
  }
  return claims;
}

/** Returns the service with its claims after a change. Call this before the change is stored. */
export function withRouteClaims(state: ClusterState, service: Service): Service {
  if (service.routeClaims === undefined && !hasRoute(service)) return service;

  const { services, nowMs: at, revision } = state;
  const { id, version, stableVersion, servedVersions, versions } = service;
  const inUse = new Set([version, stableVersion ?? servedVersions.at(-1)]);
  for (const instance of services.instancesOf(id).values()) inUse.add(instance.version);
  const parts = versions.flatMap(({ number, settings }) =>
    inUse.has(number) ? listParts(settings.route) : [],
  );

  const before = services.byId.get(id);
  const claims = before && getClaims(before);
  const toClaim = (part: string): RouteClaim => {
    if (!hasRule(state, 'rootPrefixIsNoPrefix')) return { part, at, revision };
    const age = claims?.get(toggleRootPrefix(part)) ?? { at, revision };
    return { part, at: age.at, revision: age.revision, ignoresRootPrefix: true };
  };
  const routeClaims = [...new Set(parts)].map((part) => claims?.get(part) ?? toClaim(part));
  return { ...service, routeClaims };
}

/** A service that asks for a route. */
export interface Contender {
  readonly id: string;
  readonly queue: string;
  readonly route: ServiceRoute;
  /** Undefined if the service is not stored yet. */
  readonly stored: Service | undefined;
  /** Whether the service is being removed, and has stopped serving. */
  readonly hasLeft?: boolean;
}

/** The services with a route, each with the route that is in effect now. */
export function listContenders(state: ClusterState): Contender[] {
  return [...state.services.byId.values()].flatMap((stored) => {
    const { id, queue, version, isRemoving } = stored;
    if (!hasRoute(stored)) return [];
    // PERF: most services are at rest, and only the others need a look at their instances.
    const isAtRest = stored.stableVersion === version && !isRemoving;
    const listed = isAtRest ? [] : selectListed(state, observeAll(state, id));
    // A new route takes effect with the first instance of its version.
    const numbers = listed.map(({ instance }) => instance.version);
    const serving = numbers.length === 0 || numbers.includes(version);
    const { route } = getVersion(stored, serving ? version : Math.max(...numbers)).settings;
    const hasLeft = isRemoving && listed.length === 0;
    return route === null ? [] : { id, queue, route, stored, hasLeft };
  });
}

/** What a service gets of one of its matches. */
export interface Share {
  /** The entry points on which the service gets the match. Empty if it has lost the match. */
  readonly entryPoints: Set<string>;
  /** By how much its priority must be lowered, so that older routers win. */
  demotion: number;
  /** The priority from which `demotion` is subtracted. It is the same for all rivals. */
  readonly ruleLength: number;
  /** An older service that gets some or all of these requests, or null. */
  rival: Contender | null;
  /**
   * Whether the rival gets those requests with every proxy. If false, the rival gets them with the
   * proxy configuration that we ship, but perhaps not with others.
   */
  isCertain: boolean;
}

interface Holder {
  readonly contender: Contender;
  readonly share: Share;
}

type Age = Omit<RouteClaim, 'part'>;
const NOT_CLAIMED: Age = { at: Number.MAX_SAFE_INTEGER, revision: 0, ignoresRootPrefix: true };
const compareAges = (a: Age, b: Age): number => a.at - b.at || a.revision - b.revision;

/**
 * Returns the share of each service in each of its matches, by id and then by match. A route with
 * an invalid text gets nothing. PERF: O(n log n) in the number of matches and entry points.
 */
export function shareRoutes(
  state: ClusterState,
  contenders: readonly Contender[],
): Map<string, Map<string, Share>> {
  const ignoresRootPrefix = hasRule(state, 'rootPrefixIsNoPrefix');
  const shares = new Map<string, Map<string, Share>>();

  const valid = contenders.filter(({ route }) => findInvalidText(route) === null);
  const requests = valid.flatMap((contender) => {
    const claims = contender.stored && getClaims(contender.stored);
    const getAge = (part: string): Age => {
      // A file that is about to add or remove the prefix `/` keeps the age of its claim.
      const twin = ignoresRootPrefix ? claims?.get(toggleRootPrefix(part)) : undefined;
      return claims?.get(part) ?? { ...(twin ?? NOT_CLAIMED), ignoresRootPrefix: true };
    };

    const own = new Map<string, Share>();
    shares.set(contender.id, own);
    return listMatches(contender.route).flatMap((match) => {
      const common = ignoresRootPrefix ? withoutRootPrefix(match) : match;
      const share: Share = {
        entryPoints: new Set(),
        demotion: 0,
        ruleLength: common.length,
        rival: null,
        isCertain: false,
      };
      own.set(match, share);
      return listEntryPoints(contender.route).map((entryPoint) => {
        const [a, b] = [getAge(match), getAge(toPart(entryPoint))];
        const hadLongerRule = common !== match && !a.ignoresRootPrefix && !b.ignoresRootPrefix;
        const age = compareAges(a, b) > 0 ? a : b;
        return { contender, share, match: common, entryPoint, age, hadLongerRule };
      });
    });
  });

  requests.sort(
    (a, b) =>
      Number(a.contender.hasLeft ?? false) - Number(b.contender.hasLeft ?? false) ||
      Number(b.hadLongerRule) - Number(a.hadLongerRule) ||
      compareAges(a.age, b.age) ||
      Number(a.contender.id > b.contender.id) - Number(a.contender.id < b.contender.id),
  );

  const holdersByMatch = new Map<string, Map<string, Holder[]>>();
  for (const { contender, share, match, entryPoint } of requests) {
    const holders = holdersByMatch.get(match) ?? new Map<string, Holder[]>();
    holdersByMatch.set(match, holders);
    takeEntryPoint(holders, entryPoint, { contender, share });
  }
  return shares;
}

/** `holders` has the older services with this match, by entry point. Updates them and the share. */
function takeEntryPoint(holders: Map<string, Holder[]>, entryPoint: string, holder: Holder): void {
  const { contender, share } = holder;
  // One rule can name a host twice, with and without the prefix `/`.
  const isOther = (each: Holder): boolean => each.contender !== contender;
  const on = (name: string): Holder[] => holders.get(name)?.filter(isOther) ?? [];
  const equal = on(entryPoint).find((each) => !each.contender.route.tls === !contender.route.tls);
  if (equal !== undefined) {
    share.rival = equal.contender;
    share.isCertain = true;
    return;
  }

  const isDefault = entryPoint === DEFAULT_ENTRY_POINTS;
  const older = isDefault
    ? [...holders.values()].flat()
    : [...on(entryPoint), ...on(DEFAULT_ENTRY_POINTS)];
  for (const each of older)
    if (isOther(each)) share.demotion = Math.max(share.demotion, each.share.demotion + 1);
  if (isDefault || entryPoint === SHIPPED_ENTRY_POINT)
    share.rival ??= [...on(DEFAULT_ENTRY_POINTS), ...on(SHIPPED_ENTRY_POINT)][0]?.contender ?? null;

  share.entryPoints.add(entryPoint);
  holders.set(entryPoint, [...on(entryPoint), holder]);
}

/** The routers of a service in the format of Traefik, by name, without what others have won. */
export function toTraefikRouters(
  { id, route }: Contender,
  shares: ReadonlyMap<string, Share>,
): [name: string, router: object][] {
  const { middlewares, tls } = route;
  return listRouters(route).flatMap(({ suffix, rule, matches }) => {
    const toRouter = (text: string, { entryPoints, demotion, ruleLength }: Share) => ({
      ...(route.entryPoints && {
        entryPoints: route.entryPoints.filter((each) => entryPoints.has(each)),
      }),
      ...(middlewares && { middlewares }),
      ...(tls && { tls }),
      rule: text,
      // By default, the priority is the length of the rule.
      ...(demotion > 0 && { priority: Math.max(1, ruleLength - demotion) }),
      service: id,
    });

    const own = matches.map((match) => shares.get(match) as Share);
    if (own.every(({ isCertain, demotion }) => !isCertain && demotion === 0))
      return [[id + suffix, toRouter(rule, own[0] as Share)]];
    // The alternatives of a rule may have different shares, so each one gets a router.
    return own.flatMap((share, index): [string, object][] => {
      if (share.entryPoints.size === 0) return [];
      const name = own.length === 1 ? id + suffix : `${id}:${index + 1}`;
      return [[name, toRouter(matches[index] as string, share)]];
    });
  });
}
