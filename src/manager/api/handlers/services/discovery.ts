/**
 * Tells proxies and monitors where the instances of services listen. These routes fail without a
 * quorum, because an empty or stale list would remove or misdirect traffic.
 */

import { scopeOf } from '../../../../model/access/scope.ts';
import { findDefaultPort, getVersion, type Service } from '../../../../model/service.ts';
import type { Replica } from '../../../replica/replica.ts';
import { listVisibleServices, requireVisibleService } from '../../../services/rights.ts';
import { listTraefikRouters } from '../../../services/routes.ts';
import { listEndpoints } from '../../../services/views.ts';
import { formatEndpoint } from '../../../shared/config.ts';
import type { Caller } from '../../../shared/roles.ts';
import { implement } from '../../api.ts';
import type { HandlersOptions } from '../options.ts';

export function discoveryHandlers({ replica, config, clock }: HandlersOptions) {
  return implement({
    listEndpoints: async ({ params }, { caller = null }) => {
      await replica.read();
      const service = requireVisibleService(replica, params.id, caller);
      return { endpoints: listEndpoints(replica, service.id) };
    },

    listServiceTargets: async ({ query }, { caller = null }) => {
      await replica.read();
      return listVisibleServices(replica, caller)
        .filter(({ id }) => query.service === undefined || query.service === id)
        .flatMap(({ id }) => listTargets(replica, config.clusterId, id, query.port));
    },

    getTraefikConfig: async (_input, { caller = null }) => {
      await replica.read();
      // Polls are recorded so that users can be warned if no proxy fetches their routes.
      const hasProxyRole = caller?.role === 'metrics';
      replica.monitor.proxyPolls.record(clock.nowMs(), hasProxyRole);
      return toTraefikConfig(replica, caller);
    },
  });
}

/** A Prometheus target for each port of each endpoint, or only for the ports named `portName`. */
function listTargets(replica: Replica, cluster: string, service: string, portName?: string) {
  return listEndpoints(replica, service).flatMap(({ id, version, nodeId, host, ports }) => {
    const wanted = Object.entries(ports).filter(
      ([name]) => portName === undefined || name === portName,
    );
    return wanted.map(([name, port]) => ({
      targets: [formatEndpoint({ host, port })],
      labels: {
        cluster,
        service,
        node: nodeId,
        port: name,
        __meta_quorate_instance: id,
        __meta_quorate_version: String(version),
      },
    }));
  });
}

function toTraefikConfig(replica: Replica, caller: Caller | null) {
  const routed = listTraefikRouters(replica.state, scopeOf(caller));
  const routers: Record<string, unknown> = {};
  const services: Record<string, unknown> = {};
  for (const service of listVisibleServices(replica, caller)) {
    const { route, routers: ownRouters = [] } = routed.get(service.id) ?? {};
    const servers = listServers(replica, service, route?.port);
    // A service with a port stays listed even while it has no instance to serve it.
    if (servers.length === 0 && !findDefaultPort(getVersion(service).template.ports)) continue;

    const sticky = route?.sticky && { sticky: { cookie: toStickyCookie(service) } };
    services[service.id] = { loadBalancer: { servers, ...sticky } };
    for (const [name, router] of ownRouters) routers[name] = router;
  }

  // Traefik rejects a document with an empty map, and then keeps its old routes.
  if (Object.keys(services).length === 0) return {};
  return { http: Object.keys(routers).length === 0 ? { services } : { routers, services } };
}

/**
 * Services can share a host, so each has a cookie of its own. The cookie lacks `secure`, because only
 * the proxy knows whether a route is served over HTTPS. It holds no secret.
 */
const toStickyCookie = ({ id }: Service) => ({
  name: `quorate_${id}`,
  httpOnly: true,
  sameSite: 'lax',
});

/**
 * The URL of each endpoint. An older version may lack the named port, and uses its default port.
 */
function listServers(replica: Replica, service: Service, portName = '') {
  return listEndpoints(replica, service.id).flatMap(({ version, host, ports }) => {
    const defaultPort = findDefaultPort(getVersion(service, version).template.ports);
    const name = Object.hasOwn(ports, portName) ? portName : defaultPort?.name;
    const port = name === undefined ? undefined : ports[name];
    return port === undefined ? [] : [{ url: `http://${formatEndpoint({ host, port })}` }];
  });
}
