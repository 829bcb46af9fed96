/**
 * Looks for managers of the old cluster at the addresses that its backups name. Those addresses are
 * usually private, so each machine of the file tries them as well as the user's computer.
 */
import type { AddressInfo } from 'node:net';
import { probeCluster } from '../../client/access/fetch-ca.ts';
import type { ResponseOf } from '../../protocol/http.ts';
import { openRelay } from '../api.ts';
import type { Host } from '../machines/host.ts';
import { findOpen } from '../machines/ports.ts';
import type { RestoreRecord } from '../plan/facts.ts';
import type { OldManager } from './plan.ts';

const ANSWER_MS = 5000;
/** The addresses come from a backup and go into a script, so they must contain nothing else. */
const ADDRESS = /^(https?):\/\/\[?([\w.:-]+?)\]?:(\d+)$/;

type Answer = ResponseOf<'getLeader'>;

/** `isOld` says whether a manager that answers belongs to the old cluster. */
export async function findOldManagers(
  hosts: readonly Host[],
  managers: RestoreRecord['managers'],
  isOld: (cluster: Answer['cluster']) => boolean,
): Promise<OldManager[]> {
  const targets = managers.flatMap((manager) => {
    const [, scheme, address, port] = ADDRESS.exec(manager.api) ?? [];
    return address === undefined ? [] : { ...manager, scheme, address, port: Number(port) };
  });

  // For each host, `openByHost` has the indexes of the targets whose ports are open from there.
  const [directAnswers, openByHost] = await Promise.all([
    Promise.all(targets.map(({ api }) => probeCluster(api, ANSWER_MS))),
    Promise.all(hosts.map((host) => findOpen(host, targets))),
  ]);

  return Promise.all(
    targets.map(async ({ name, api, scheme, address, port }, index): Promise<OldManager> => {
      const host = hosts.find((_, hostIndex) => openByHost[hostIndex]?.has(index));
      let relayedAnswer: Answer | null = null;
      if (host !== undefined) {
        // The relay is a local port that leads to the manager through the host's SSH connection.
        const relay = await openRelay(host, `exec 3<>/dev/tcp/${address}/${port}`);
        const relayUrl = `${scheme}://127.0.0.1:${(relay.address() as AddressInfo).port}`;
        relayedAnswer = await probeCluster(relayUrl, ANSWER_MS);
        relay.close();
      }

      const answers = [directAnswers[index], relayedAnswer].filter((answer) => answer != null);
      const oldAnswers = answers.filter(({ cluster }) => isOld(cluster));
      if (oldAnswers.some(({ leader }) => leader)) return { name, api, state: 'led' };
      if (oldAnswers.length > 0) return { name, api, state: 'leaderless' };

      const isOpenButSilent = host !== undefined && relayedAnswer === null;
      return { name, api, state: isOpenButSilent ? 'hanging' : 'gone' };
    }),
  );
}
