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
 * - A host with the path prefix `/` is the same match as the host alone.
 *
 * Reasons: docs/decisions/services.md#routes.
 */

import { getVersion, type Service } from '../../../model/service.ts';
import {
  findInvalidText,
  listMatches,
  listRouters,
  type RouteClaim,
  type ServiceRoute,
  toggleRootPrefix,
  withoutRootPrefix,
} from '../../../model/services/route.ts';
import type { ClusterState } from '../../state/state.ts';
import { observeAll, selectListed } from './services.ts';

/** The default entry point of deploy/traefik/traefik.yaml. */
const SHIPPED_ENTRY_POINT = 'websecure';
/** Stands for the entry points of a route that names none. */
const DEFAULT_ENTRY_POINTS = '';

const hasRoute = ({ versions }: Service): boolean =>
  versions.some(({ settings }) => settings.route !== null);

/**
 * The name under which an entry point is claimed. A service keeps its claim if it begins to name
 * the entry point that was its default.
 */
const toEntryPointPart = (entryPoint: string): string =>
  `entryPoint ${entryPoint === DEFAULT_ENTRY_POINTS ? SHIPPED_ENTRY_POINT : entryPoint}`;

const listEntryPoints = ({ entryPoints = [DEFAULT_ENTRY_POINTS] }: ServiceRoute): string[] => [
  ...new Set(entryPoints),
];

/** The *parts* of a route are what a service claims: each match, and each entry point. */
const listParts = (route: ServiceRoute | null): string[] =>
  route === null ? [] : [...listMatches(route), ...listEntryPoints(route).map(toEntryPointPart)];

/** The claims of a service, by the part of its route. */
const getClaims = ({ routeClaims = [] }: Service): Map<string, RouteClaim> =>
  new Map(routeClaims.map((claim) => [claim.part, claim]));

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
    // A match that has only gained or lost the prefix `/` keeps the age of its claim.
    const age = claims?.get(toggleRootPrefix(part)) ?? { at, revision };
    return { part, at: age.at, revision: age.revision };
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
  const routed = [...state.services.byId.values()].filter(hasRoute);
  return routed.flatMap((service) => toContender(state, service) ?? []);
}

function toContender(state: ClusterState, stored: Service): Contender | null {
  const { id, queue, version, isRemoving } = stored;
  // PERF: most services are at rest, and only the others need a look at their instances.
  const isAtRest = stored.stableVersion === version && !isRemoving;
  const serving = isAtRest ? [] : selectListed(state, observeAll(state, id));

  // A new route takes effect with the first instance of its version.
  const servingVersions = serving.map(({ instance }) => instance.version);
  const isDesiredInEffect = serving.length === 0 || servingVersions.includes(version);
  const versionInEffect = isDesiredInEffect ? version : Math.max(...servingVersions);
  const { route } = getVersion(stored, versionInEffect).settings;

  const hasLeft = isRemoving && serving.length === 0;
  return route === null ? null : { id, queue, route, stored, hasLeft };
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

/** A service's request for one match on one entry point. */
interface Bid {
  readonly contender: Contender;
  /** The result so far. The service's bids for this match all update the same object. */
  readonly share: Share;
  /** The match in the form in which it is compared with those of other services. */
  readonly match: string;
  readonly entryPoint: string;
  readonly age: Age;
}

/** When a claim was made. The log's revision orders the claims that have the same time. */
type Age = Omit<RouteClaim, 'part'>;
/** The age of a part that is about to be claimed. It is younger than every real claim. */
const NOT_CLAIMED: Age = { at: Number.MAX_SAFE_INTEGER, revision: 0 };
const compareAges = (a: Age, b: Age): number => a.at - b.at || a.revision - b.revision;

/**
 * Returns the share of each service in each of its matches, by id and then by match. A route with
 * an invalid text gets nothing. PERF: O(n log n) in the number of matches and entry points.
 */
export function shareRoutes(contenders: readonly Contender[]): Map<string, Map<string, Share>> {
  const sharesById = new Map<string, Map<string, Share>>();
  const allBids: Bid[] = [];
  for (const contender of contenders) {
    if (findInvalidText(contender.route) !== null) continue;
    const { shares, bids } = createBids(contender);
    sharesById.set(contender.id, shares);
    allBids.push(...bids);
  }

  allBids.sort(compareBids);
  for (const rivalBids of Map.groupBy(allBids, ({ match }) => match).values()) {
    const granted = new Map<string, Bid[]>();
    for (const bid of rivalBids) decideBid(granted, bid);
  }
  return sharesById;
}

/** Returns the bids of a service, and an empty share for each of its matches. */
function createBids(contender: Contender) {
  const claims = contender.stored && getClaims(contender.stored);
  const getAge = (part: string): Age => {
    const claim = claims?.get(part);
    if (claim !== undefined) return claim;
    // A file that is about to add or remove the prefix `/` keeps the age of its claim.
    return claims?.get(toggleRootPrefix(part)) ?? NOT_CLAIMED;
  };

  const shares = new Map<string, Share>();
  const bids: Bid[] = [];
  for (const declaredMatch of listMatches(contender.route)) {
    const match = withoutRootPrefix(declaredMatch);
    const share: Share = {
      entryPoints: new Set(),
      demotion: 0,
      ruleLength: match.length,
      rival: null,
      isCertain: false,
    };
    shares.set(declaredMatch, share);

    const matchAge = getAge(declaredMatch);
    for (const entryPoint of listEntryPoints(contender.route)) {
      const entryPointAge = getAge(toEntryPointPart(entryPoint));
      const youngerAge = compareAges(matchAge, entryPointAge) > 0 ? matchAge : entryPointAge;
      bids.push({ contender, share, match, entryPoint, age: youngerAge });
    }
  }
  return { shares, bids };
}

/** Sorts the strongest bid first. The ids of the services break a tie. */
const compareBids = (a: Bid, b: Bid): number =>
  Number(a.contender.hasLeft ?? false) - Number(b.contender.hasLeft ?? false) ||
  compareAges(a.age, b.age) ||
  Number(a.contender.id > b.contender.id) - Number(a.contender.id < b.contender.id);

/**
 * Grants or refuses a bid, and writes the result to its share. `granted` has the stronger bids for
 * the same match, by entry point. If this bid is granted, it is added there.
 */
function decideBid(granted: Map<string, Bid[]>, bid: Bid): void {
  const { contender, share, entryPoint } = bid;
  // A service can bid twice for a host, with and without the prefix `/`, but is not its own rival.
  const isRival = (other: Bid): boolean => other.contender !== contender;
  const rivalsOn = (name: string): Bid[] => granted.get(name)?.filter(isRival) ?? [];

  const winner = rivalsOn(entryPoint).find((rival) => usesTls(rival) === usesTls(bid));
  if (winner !== undefined) {
    share.rival = winner.contender;
    share.isCertain = true;
    return;
  }

  // Any entry point may be among the proxy's defaults. Stay below every router that could conflict.
  const isDefault = entryPoint === DEFAULT_ENTRY_POINTS;
  const possibleRivals = isDefault
    ? [...granted.values()].flat().filter(isRival)
    : [...rivalsOn(entryPoint), ...rivalsOn(DEFAULT_ENTRY_POINTS)];
  for (const rival of possibleRivals)
    share.demotion = Math.max(share.demotion, rival.share.demotion + 1);

  // With the shipped configuration these two are the same entry point, so a conflict is likely.
  if (isDefault || entryPoint === SHIPPED_ENTRY_POINT) {
    const likelyRival = rivalsOn(DEFAULT_ENTRY_POINTS)[0] ?? rivalsOn(SHIPPED_ENTRY_POINT)[0];
    if (likelyRival !== undefined) share.rival ??= likelyRival.contender;
  }

  share.entryPoints.add(entryPoint);
  granted.set(entryPoint, [...rivalsOn(entryPoint), bid]);
}

const usesTls = ({ contender }: Bid): boolean => Boolean(contender.route.tls);

/** The routers of a service in the format of Traefik, by name, without what others have won. */
export function toTraefikRouters(
  contender: Contender,
  sharesByMatch: ReadonlyMap<string, Share>,
): [name: string, router: object][] {
  const { id, route } = contender;
  const routers: [string, object][] = [];
  for (const { suffix, rule, matches } of listRouters(route)) {
    const shares = matches.map((match) => sharesByMatch.get(match) as Share);
    const isUncontested = shares.every(({ isCertain, demotion }) => !isCertain && demotion === 0);
    if (isUncontested) {
      routers.push([id + suffix, toRouter(contender, rule, shares[0] as Share)]);
      continue;
    }

    // The matches of a rule may have different shares, so each match gets its own router.
    for (const [index, share] of shares.entries()) {
      if (share.entryPoints.size === 0) continue;
      const name = shares.length === 1 ? id + suffix : `${id}:${index + 1}`;
      routers.push([name, toRouter(contender, matches[index] as string, share)]);
    }
  }
  return routers;
}

function toRouter({ id, route }: Contender, rule: string, share: Share): object {
  const { middlewares, tls } = route;
  const { demotion, ruleLength } = share;
  const entryPoints = route.entryPoints?.filter((name) => share.entryPoints.has(name));
  return {
    ...(entryPoints && { entryPoints }),
    ...(middlewares && { middlewares }),
    ...(tls && { tls }),
    rule,
    // By default, the priority is the length of the rule.
    ...(demotion > 0 && { priority: Math.max(1, ruleLength - demotion) }),
    service: id,
  };
}
