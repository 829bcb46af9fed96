/** The routes that apply files, and that show, scale, restart and remove services. */

import { findRollbackTarget } from '../../../../cluster/queries/services/services.ts';
import { scopeOf } from '../../../../model/access/scope.ts';
import type { Command } from '../../../../model/command.ts';
import type { Service } from '../../../../model/service.ts';
import { QuorateError } from '../../../../protocol/errors.ts';
import { randomString } from '../../../../shared/random.ts';
import { createSerialQueue } from '../../../../shared/serial-queue.ts';
import {
  checkVersionRights,
  listVisibleServices,
  requireVisibleService,
} from '../../../services/rights.ts';
import { toSummary, toView } from '../../../services/views.ts';
import type { Caller } from '../../../shared/roles.ts';
import { implement } from '../../api.ts';
import { applyManifest } from '../deployments/apply.ts';
import type { HandlersOptions } from '../options.ts';
import { proposeOrThrow } from '../propose.ts';
import { untilConsistent } from '../read-consistency.ts';
import { identifyCall } from '../repeated-calls.ts';

export const REQUEST_ID_LENGTH = 16;

type ServiceCommand = Command & { readonly id: string };

export function serviceHandlers(options: HandlersOptions) {
  const { replica, random } = options;

  const change = async (command: ServiceCommand, caller: Caller | null) => {
    await replica.read();
    requireVisibleService(replica, command.id, caller);
    return (await proposeOrThrow(replica, command, caller)).revision;
  };
  const changeAndView = async (command: ServiceCommand, caller: Caller | null) => {
    await change(command, caller);
    return toView(replica, requireVisibleService(replica, command.id, caller), caller);
  };

  const toRequestId = (given?: string): string => given ?? randomString(random, REQUEST_ID_LENGTH);
  const enqueueApply = createSerialQueue();

  return implement({
    // Apply one file at a time, so that each file is compared with the result of the previous file.
    apply: ({ body, query }, context) => {
      const { caller = null } = context;
      if (query.dryRun === 'true') return applyManifest(options, body, query, caller);

      return enqueueApply(() => {
        const call = identifyCall(context, `apply ${body.name ?? ''}`);
        return applyManifest(options, body, query, caller, call);
      });
    },

    listServices: async ({ query }, { caller = null }) => {
      await untilConsistent(replica, query.consistency);
      const services = listVisibleServices(replica, caller).map((service) =>
        toSummary(replica, service, scopeOf(caller)),
      );
      return { services, revision: replica.state.revision };
    },

    getService: async ({ params, query }, { caller = null }) => {
      await untilConsistent(replica, query.consistency);
      const view = toView(replica, requireVisibleService(replica, params.id, caller), caller);
      if (query.maxInstances === undefined) return view;

      // Put healthy instances last, so that the limit does not hide those with problems.
      const sorted = view.instances.toSorted(
        (a, b) => Number(a.state === 'healthy') - Number(b.state === 'healthy'),
      );
      return { ...view, instances: sorted.slice(0, query.maxInstances) };
    },

    scaleService: ({ params: { id }, body: { replicas } }, { caller = null }) =>
      changeAndView({ type: 'scaleService', id, replicas }, caller),

    restartService: async ({ params: { id }, body }, { caller = null }) => {
      const requestId = toRequestId(body.requestId);
      const command = { type: 'restartService', id, requestId } as const;
      return changeAndView(body.migrate ? { ...command, migrate: true } : command, caller);
    },

    rollbackService: async ({ params: { id }, body }, { caller = null }) => {
      await replica.read();
      const service = requireVisibleService(replica, id, caller);
      const requestId = toRequestId(body.requestId);
      // A repeated request must not roll back a second time.
      if (service.requestIds.includes(requestId)) return toView(replica, service, caller);

      const version = body.version ?? requireRollbackTarget(service);
      const target = service.versions.find(({ number }) => number === version);
      // An unknown version is left to the state machine to reject.
      if (target !== undefined) checkVersionRights(replica, service, target, caller);
      return changeAndView({ type: 'rollbackService', id, version, requestId }, caller);
    },

    removeService: async ({ params: { id } }, { caller = null }) => ({
      revision: await change({ type: 'removeService', id }, caller),
    }),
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
