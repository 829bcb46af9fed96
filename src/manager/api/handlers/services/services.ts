import { findRollbackTarget } from '../../../../cluster/queries/services.js';
import type { Command } from '../../../../model/command.js';
import { inScope } from '../../../../model/scope.js';
import { findDefaultPort, getVersion, type Service } from '../../../../model/service.js';
import { QuorateError } from '../../../../protocol/errors.js';
import { randomString } from '../../../../shared/random.js';
import { formatEndpoint } from '../../../shared/config.js';
import type { Caller } from '../../access/roles.js';
import { implement } from '../../api.js';
import type { HandlersOptions } from '../options.js';
import { proposeOrThrow } from '../outcomes.js';
import { untilConsistent } from '../reads.js';
import { requireRule } from '../rules.js';
import { applyManifest } from './apply.js';
import { checkVersionRights, requireVisibleService } from './rights.js';
import { listTraefikRouters } from './routes.js';
import { listEndpoints, toSummary, toView } from './views.js';

const REQUEST_ID_LENGTH = 16;

export function serviceHandlers(options: HandlersOptions) {
  const { replica, random, config, clock } = options;
  const requireService = (id: string, caller: Caller | null): Service =>
    requireVisibleService(replica, id, caller);
  const listVisible = (caller: Caller | null): Service[] =>
    [...replica.state.services.byId.values()]
      .filter(({ queue }) => inScope(caller?.queues, queue))
      .sort((a, b) => (a.id < b.id ? -1 : 1));

  const change = async (command: Command & { readonly id: string }, caller: Caller | null) => {
    await replica.read();
    requireService(command.id, caller);
    return (await proposeOrThrow(replica, command, caller)).revision;
  };
  const changeAndView = async (...[command, caller]: Parameters<typeof change>) => {
    await change(command, caller);
    return toView(replica, requireService(command.id, caller), caller);
  };

  const toRequestId = (given?: string): string => given ?? randomString(random, REQUEST_ID_LENGTH);
  let lastApply = Promise.resolve();

  return implement({
    // Apply one file at a time, so that each file is compared with the result of the previous file.
    apply: ({ body, query }, { caller = null }) => {
      const apply = () => applyManifest(options, body, query, caller);
      if (query.dryRun === 'true') return apply();

      const result = lastApply.then(apply);
      lastApply = result.then(
        () => {},
        () => {},
      );
      return result;
    },

    listServices: async ({ query }, { caller = null }) => {
      await untilConsistent(replica, query.consistency);
      const services = listVisible(caller).map((each) => toSummary(replica, each, caller?.queues));
      return { services, revision: replica.state.revision };
    },

    getService: async ({ params, query }, { caller = null }) => {
      await untilConsistent(replica, query.consistency);
      const view = toView(replica, requireService(params.id, caller), caller);
      if (query.maxInstances === undefined) return view;

      const sorted = view.instances.toSorted(
        (a, b) => Number(a.state === 'healthy') - Number(b.state === 'healthy'),
      );
      return { ...view, instances: sorted.slice(0, query.maxInstances) };
    },

    scaleService: ({ params: { id }, body: { replicas } }, { caller = null }) =>
      changeAndView({ type: 'scaleService', id, replicas }, caller),

    restartService: async ({ params: { id }, body }, { caller = null }) => {
      const command = {
        type: 'restartService',
        id,
        requestId: toRequestId(body.requestId),
      } as const;
      if (!body.migrate) return changeAndView(command, caller);

      await replica.read();
      requireRule(replica.state, 'repeatedMigrations', 'migrate');
      return changeAndView({ ...command, migrate: true }, caller);
    },

    rollbackService: async ({ params: { id }, body }, { caller = null }) => {
      await replica.read();
      const service = requireService(id, caller);
      const requestId = toRequestId(body.requestId);
      if (service.requestIds.includes(requestId)) return toView(replica, service, caller);

      const version = body.version ?? requireRollbackTarget(service);
      const target = service.versions.find(({ number }) => number === version);
      if (target !== undefined) checkVersionRights(replica, service, target, caller);
      return changeAndView({ type: 'rollbackService', id, version, requestId }, caller);
    },

    removeService: async ({ params: { id } }, { caller = null }) => ({
      revision: await change({ type: 'removeService', id }, caller),
    }),

    // Discovery fails without a quorum. An empty or stale list would remove or misdirect traffic.
    listEndpoints: async ({ params }, { caller = null }) => {
      await replica.read();
      return { endpoints: listEndpoints(replica, requireService(params.id, caller).id) };
    },

    listServiceTargets: async ({ query }, { caller = null }) => {
      await replica.read();
      return listVisible(caller)
        .filter(({ id }) => (query.service ?? id) === id)
        .flatMap(({ id: service }) =>
          listEndpoints(replica, service).flatMap(({ id, version, nodeId, host, ports }) =>
            Object.entries(ports)
              .filter(([name]) => (query.port ?? name) === name)
              .map(([name, port]) => ({
                targets: [formatEndpoint({ host, port })],
                labels: {
                  cluster: config.clusterId,
                  service,
                  node: nodeId,
                  port: name,
                  __meta_quorate_instance: id,
                  __meta_quorate_version: String(version),
                },
              })),
          ),
        );
    },

    // Traefik rejects a document with an empty map, and then keeps its old routes.
    getTraefikConfig: async (_input, { caller = null }) => {
      await replica.read();
      replica.monitor.proxyPolls.record(clock.nowMs(), caller?.role === 'metrics');

      const routed = listTraefikRouters(replica.state, caller?.queues);
      const routers: Record<string, unknown> = {};
      const services: Record<string, unknown> = {};
      for (const service of listVisible(caller)) {
        const { id } = service;
        const endpoints = listEndpoints(replica, id);
        const { route, routers: own = [] } = routed.get(id) ?? {};
        const named = route?.port;
        const servers = endpoints.flatMap(({ version, host, ports }) => {
          // An older version may have other ports.
          const first = findDefaultPort(getVersion(service, version).template.ports);
          const port =
            new Map(Object.entries(ports)).get(named ?? '') ?? (first && ports[first.name]);
          return port === undefined ? [] : [{ url: `http://${formatEndpoint({ host, port })}` }];
        });

        if (servers.length === 0 && !findDefaultPort(getVersion(service).template.ports)) continue;
        services[id] = { loadBalancer: { servers } };
        for (const [name, router] of own) routers[name] = router;
      }

      if (Object.keys(services).length === 0) return {};
      return { http: Object.keys(routers).length === 0 ? { services } : { routers, services } };
    },
  });
}

function requireRollbackTarget(service: Service): number {
  const { id, version, rollout } = service;
  const target = findRollbackTarget(service);
  const isRolledBack = rollout.state === 'rollingBack' || rollout.state === 'rolledBack';
  if (target !== undefined && !isRolledBack) return target.number;

  const reason = isRolledBack
    ? `it was already rolled back to version ${version}: name a version to go further back`
    : 'no earlier version with another definition has served: apply one, or name a version';
  throw new QuorateError('serviceConflict', `service ${id}: ${reason}`);
}
