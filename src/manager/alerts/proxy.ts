import { inScope, type Scope } from '../../model/access/scope.ts';
import { type Alert, createAlert } from '../../model/alert.ts';
import type { Replica } from '../replica/replica.ts';
import { MAX_PROXY_SILENCE_MS } from '../shared/proxy-polls.ts';

/**
 * For how long no proxy has fetched its routes from any manager. Returns null on a follower, and in
 * a cluster that has never had a proxy. The time before this leadership does not count, because no
 * poll can succeed without a leader.
 */
function getProxySilentMs({ state, leadership }: Replica): number | null {
  if (leadership === null || !state.settings.hasProxy) return null;
  const { startedAt, host } = leadership;
  return host.clock.nowMs() - Math.max(startedAt, host.machines.proxyPolledAt ?? startedAt);
}

/** Returns null unless the proxy has stopped updating. */
export function findProxyProblem(replica: Replica): string | null {
  const silentMs = getProxySilentMs(replica) ?? 0;
  if (silentMs < MAX_PROXY_SILENCE_MS) return null;
  return `No proxy has fetched the routes for at least ${Math.floor(silentMs / 60_000)} min, so sites will fail once their instances are replaced. Check that Traefik is running, and that its token and CA are still valid: see quorate services logs traefik.proxy.`;
}

/** A silent proxy matters only to those who have a service with a route. */
const hasRoute = ({ state }: Replica, scope: Scope): boolean =>
  [...state.services.byId.values()].some(
    ({ route, queue }) => route !== null && inScope(scope, queue),
  );

export function computeProxyAlerts(replica: Replica, scope: Scope): Alert[] {
  const text = findProxyProblem(replica);
  if (text === null || !hasRoute(replica, scope)) return [];
  return [createAlert('proxySilent', null, text, 'services')];
}
