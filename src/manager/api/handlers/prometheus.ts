import type { ResponseOf } from '../../../protocol/http.js';
import { listScrapeTargets } from '../../membership/scrape-targets.js';
import { implement } from '../api.js';
import type { HandlersOptions } from './options.js';
import { requireLeadership } from './read-consistency.js';

type Target = ResponseOf<'listTargets'>[number];

/** Only the leader responds, because Prometheus drops all targets after an empty list. */
export function prometheusHandlers({ replica, config }: HandlersOptions) {
  return implement({
    listTargets: async () => {
      requireLeadership(replica);
      await replica.read();
      return listScrapeTargets(replica.members.managers, replica.state).map(
        ({ address, component, name, labels }) =>
          toTarget(address, { cluster: config.clusterId, component, name }, labels),
      );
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
