import type { ResponseOf } from '../../../protocol/http.js';
import { hasJoined, type ManagerEntry } from '../../members/address-book.js';
import type { Handlers } from '../api.js';
import type { HandlersOptions } from './options.js';
import { untilConsistent, leadershipOf } from './reads.js';

type Target = ResponseOf<'listTargets'>[number];

/**
 * The targets for Prometheus. Only the leader answers, because Prometheus would drop all targets
 * after an empty list.
 */
export function prometheusHandlers({
  replica,
  config,
}: HandlersOptions): Pick<Handlers, 'listTargets'> {
  return {
    listTargets: async () => {
      leadershipOf(replica);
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
            targetOf(api, { cluster, component: 'manager', name }, labels),
          ),
        // Lost nodes are included, because they need an alert. A node that was stopped is removed
        // or draining.
        ...nodes.flatMap(({ id, metrics, labels, state, draining }) =>
          metrics === null || (state === 'lost' && draining)
            ? []
            : [targetOf(`http://${metrics}`, { cluster, component: 'worker', name: id }, labels)],
        ),
      ];
    },
  };
}

/**
 * `own` are the labels of the node or manager. Prometheus refuses the whole answer for one invalid
 * name, so they get a prefix, and other characters become `_`.
 */
function targetOf(
  address: string,
  labels: { readonly [name: string]: string },
  own: { readonly [name: string]: string },
): Target {
  const [scheme, at] = address.split('://') as [string, string];
  const given = Object.entries(own).map(([name, value]) => [
    `label_${name.replace(/[^A-Za-z0-9_]/g, '_')}`,
    value,
  ]);
  return { targets: [at], labels: { __scheme__: scheme, ...labels, ...Object.fromEntries(given) } };
}
