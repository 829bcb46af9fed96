import type { ResponseOf } from '../../../protocol/http.js';
import { hasJoined, type ManagerEntry } from '../../members/address-book.js';
import { implement } from '../api.js';
import type { HandlersOptions } from './options.js';
import { requireLeadership, untilConsistent } from './reads.js';

type Target = ResponseOf<'listTargets'>[number];

/** Only the leader responds, because Prometheus drops all targets after an empty list. */
export function prometheusHandlers({ replica, config }: HandlersOptions) {
  return implement({
    listTargets: async () => {
      requireLeadership(replica);
      await untilConsistent(replica, 'linearizable');
      const { managers } = replica.members;
      const isReplaced = ({ id }: ManagerEntry): boolean =>
        managers.some(({ replaces }) => replaces === id);
      const cluster = config.clusterId;
      const nodes = [...replica.state.nodes.values()].sort((a, b) => (a.id < b.id ? -1 : 1));
      return [
        ...managers
          .filter((entry) => hasJoined(entry) && !isReplaced(entry))
          .map(({ api, name, labels }) =>
            toTarget(api, { cluster, component: 'manager', name }, labels),
          ),
        // Lost nodes need an alert. A node stopped on purpose is removed or draining.
        ...nodes.flatMap(({ id, metrics, labels, state, draining }) =>
          metrics === null || (state === 'lost' && draining)
            ? []
            : [toTarget(`http://${metrics}`, { cluster, component: 'worker', name: id }, labels)],
        ),
      ];
    },
  });
}

/** Sanitizes `userLabels`, because Prometheus rejects the whole response for one invalid name. */
function toTarget(
  address: string,
  labels: { readonly [name: string]: string },
  userLabels: { readonly [name: string]: string },
): Target {
  const [scheme, hostPort] = address.split('://') as [string, string];
  const prefixed = Object.entries(userLabels).map(([name, value]) => [
    `label_${name.replace(/[^A-Za-z0-9_]/g, '_')}`,
    value,
  ]);
  return {
    targets: [hostPort],
    labels: { __scheme__: scheme, ...labels, ...Object.fromEntries(prefixed) },
  };
}
