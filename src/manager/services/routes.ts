/**
 * Checks the routes of services, lists them for Traefik, and warns of those that have no effect.
 *
 * A route says which requests the reverse proxy sends to a service. If two services (contenders)
 * ask for the same host and path, the service that has had the route for longer wins. A service's
 * shares say, for each part of its route, what the service gets and which rival has the rest.
 */
import {
  type Contender,
  listContenders,
  type Share,
  shareRoutes,
  toTraefikRouters,
} from '../../cluster/queries/services/routes.ts';
import type { ClusterState } from '../../cluster/state/state.ts';
import { inScope, type Scope } from '../../model/access/scope.ts';
import type { ManifestPart } from '../../model/command.ts';
import type { Service } from '../../model/service.ts';
import { findInvalidText, isHostGranted, type ServiceRoute } from '../../model/services/route.ts';
import { fieldError } from '../../protocol/errors.ts';
import type { ApplyResult } from '../../protocol/schemas/services.ts';
import { findProxyProblem } from '../alerts/proxy.ts';
import type { Replica } from '../replica/replica.ts';
import type { Caller } from '../shared/roles.ts';

type Change = ApplyResult['changes'][number];
type Warning = NonNullable<Change['warnings']>[number];

/** Throws unless the route is valid, and the caller may use its hosts. */
export function checkRoute({ state }: Replica, route: ServiceRoute, caller: Caller | null): void {
  const { rule, host, hosts, pathPrefix } = route;
  if (host !== undefined && hosts !== undefined)
    throw fieldError(['route', 'host'], 'the route also has hosts: move this host into that list');
  const hasRawRule = rule !== undefined;
  const hasHostOrPath = host !== undefined || hosts !== undefined || pathPrefix !== undefined;
  if (hasRawRule === hasHostOrPath)
    throw fieldError(
      ['route'],
      'give either a host and pathPrefix, or one of them, or else a rule',
    );

  const repeated = hosts?.findIndex((name, index) => hosts.indexOf(name) < index) ?? -1;
  if (repeated >= 0)
    throw fieldError(['route', 'hosts', repeated], 'this host is in the list twice: remove one');

  const invalid = findInvalidText(route);
  if (invalid !== null)
    throw fieldError(
      ['route', ...invalid.path],
      `it contains the character ${invalid.character}, which is not allowed here and may be invisible in your editor: remove that character`,
    );

  if (caller?.queues !== undefined) checkGrants(state, hosts ?? (host ? [host] : []), caller);
}

/** All teams share the proxy, so a limited token can only have the hosts that it was granted. */
function checkGrants({ access }: ClusterState, hosts: readonly string[], caller: Caller): void {
  const grants = access.tokens.get(caller.token)?.hosts ?? [];
  const foreign = hosts.find((host) => !isHostGranted(grants, host));
  if (hosts.length > 0 && foreign === undefined) return;

  const problem =
    foreign === undefined
      ? 'its route must have a host, and cannot have a rule'
      : `it was not granted the host ${foreign}`;
  throw fieldError(
    ['route'],
    `${caller.name} is limited to queues, and ${problem}. Its hosts: ${grants.join(', ') || 'none'}. For others, ask for another token (quorate tokens create --host)`,
    'body',
    'permissionDenied',
  );
}

/**
 * The route in effect and the routers of each service, by id. Only the services in the scope
 * compete, so that teams with separate proxies can go on using the same route.
 */
export function listTraefikRouters(state: ClusterState, scope: Scope) {
  const contenders = listContenders(state).filter(({ queue }) => inScope(scope, queue));
  const shares = shareRoutes(contenders);
  return new Map(
    contenders.map((contender) => {
      const ownShares = shares.get(contender.id);
      const routers = ownShares ? toTraefikRouters(contender, ownShares) : [];
      return [contender.id, { route: contender.route, routers }];
    }),
  );
}

/** PERF: cached by revision, because a list of services needs the shares once for every service. */
const cachedShares = new WeakMap<
  ClusterState,
  { revision: number; shares: ReturnType<typeof shareRoutes> }
>();

export function listRouteWarnings(state: ClusterState, service: Service, scope: Scope): Warning[] {
  if (service.route === null || service.isRemoving) return [];

  const invalid = findInvalidText(service.route);
  if (invalid !== null) {
    const text = `its route is not given to the proxy, because route.${invalid.path.join('.')} contains the character ${invalid.character}: remove that character, and apply the file again`;
    return [{ code: 'routeInvalid', text }];
  }

  let cached = cachedShares.get(state);
  if (cached?.revision !== state.revision) {
    cached = { revision: state.revision, shares: shareRoutes(listContenders(state)) };
    cachedShares.set(state, cached);
  }
  return describeConflicts(cached.shares.get(service.id), scope);
}

/** Adds the warnings about the routes of a file, as they will be once its rollouts have ended. */
export function withRouteWarnings(
  replica: Replica,
  parts: readonly ManifestPart[],
  scope: Scope,
  changes: readonly Change[],
): Change[] {
  const { byId } = replica.state.services;
  const wanted = new Map<string, Pick<Service, 'id' | 'queue' | 'route'>>(
    [...byId].filter(([, { isRemoving }]) => !isRemoving),
  );
  for (const part of parts) {
    if (part.type === 'upsertService') wanted.set(part.settings.id, part.settings);
    else if (part.type === 'removeService') wanted.delete(part.id);
  }

  const shares = shareRoutes(
    [...wanted.values()].flatMap(({ id, queue, route }) =>
      route === null ? [] : { id, queue, route, stored: byId.get(id) },
    ),
  );
  const problem = findProxyProblem(replica);

  return changes.map((change) => {
    // Only the changes of the file's services have a `fit`.
    const own = change.fit && shares.get(change.id);
    if (own === undefined) return change;
    const warnings = [...(change.warnings ?? []), ...describeConflicts(own, scope)];
    if (problem !== null) warnings.push({ code: 'proxySilent', text: problem });
    return warnings.length === 0 ? change : { ...change, warnings };
  });
}

/** Says where a service may still get requests, although it has lost this part of its route. */
function describeException({ entryPoints, isCertain }: Share): string {
  if (!isCertain) return ' (unless your proxy keeps the two routes apart by entry point or TLS)';
  return entryPoints.size > 0 ? ` (except on ${[...entryPoints].join(', ')})` : '';
}

/** One warning for each service that has won a part of the route. */
function describeConflicts(shares: ReadonlyMap<string, Share> | undefined, scope: Scope) {
  // The lost hosts and paths, by their winner. Null stands for all winners hidden from the caller.
  const lost = new Map<Contender | null, string[]>();
  for (const [match, share] of shares ?? []) {
    const { rival } = share;
    // A service that is being removed is about to hand its route over.
    if (rival === null || rival.stored?.isRemoving) continue;
    const visibleRival = inScope(scope, rival.queue) ? rival : null;
    const matches = lost.get(visibleRival) ?? [];
    lost.set(visibleRival, [...matches, match + describeException(share)]);
  }

  return Array.from(lost, ([rival, matches]): Warning => {
    const who = rival ? `service ${rival.id}` : 'a service of another team';
    const advice = rival
      ? `change one of the two routes, or remove ${rival.id} (if you have renamed it, apply with --prune)`
      : 'choose another host or path, or ask an admin';
    const text = `this service gets no requests for ${matches.join(' or ')}, because ${who} has had that route for longer: ${advice}`;
    return { code: 'routeConflict', text };
  });
}
