/**
 * Looks for managers of the old cluster at the addresses that its backups name. Those addresses are
 * usually private, so each machine of the file tries them as well as the user's computer.
 */
import type { AddressInfo } from 'node:net';
import { callUnverified } from '../../client/fetch-ca.js';
import type { ResponseOf } from '../../protocol/http.js';
import { openRelay } from '../api.js';
import type { RestoreRecord } from '../facts.js';
import type { Host } from '../host.js';
import { findOpen } from '../ports.js';
import type { OldManager } from './plan.js';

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

  const [direct, open] = await Promise.all([
    Promise.all(targets.map(({ api }) => ask(api))),
    Promise.all(hosts.map((host) => findOpen(host, targets))),
  ]);

  return Promise.all(
    targets.map(async ({ name, api, scheme, address, port }, index): Promise<OldManager> => {
      const answers = [direct[index] ?? null];
      const host = hosts.find((_, position) => open[position]?.has(index));
      if (host !== undefined) {
        const relay = await openRelay(host, `exec 3<>/dev/tcp/${address}/${port}`);
        answers.push(await ask(`${scheme}://127.0.0.1:${(relay.address() as AddressInfo).port}`));
        relay.close();
      }

      const old = answers.filter((answer) => answer !== null && isOld(answer.cluster));
      if (old.length > 0)
        return { name, api, state: old.some((each) => each?.leader) ? 'led' : 'leaderless' };
      return { name, api, state: host !== undefined && answers[1] === null ? 'hanging' : 'gone' };
    }),
  );
}

/** Nothing proves who has answered, so an answer may only ever be a reason not to restore. */
async function ask(url: string): Promise<Answer | null> {
  const result = await callUnverified(url, 'getLeader', { timeoutMs: ANSWER_MS });
  const isValid = result.kind === 'ok' && typeof result.response?.cluster?.id === 'string';
  return isValid ? result.response : null;
}
