/** Fixed stories about names and ports, for the promises that the seeds do not judge. */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { packageRoot } from '../../support/package-root.ts';
import { Cluster, collectOutput, PEER_PORT, type Shape, until } from './cluster.ts';
import { Load } from './load.ts';
import type { Machine } from './network.ts';

const USUAL: Shape = { managers: 3, family: 4, usesTls: true, style: 'names' };
const NEVER = Number.POSITIVE_INFINITY;

type Trio = [Machine, Machine, Machine];

export const STORIES: Record<string, (directory: string) => Promise<void>> = {
  /** Without a leader, the logs and `quorate status` say why. */
  async reasons(directory) {
    const cluster = await Cluster.found(USUAL, directory);
    const [m1, m2, m3] = cluster.managers as Trio;
    for (const to of cluster.managers) {
      const verdict = to === m1 ? 'reject' : 'drop';
      to.setFirewall(cluster.managers.map((from) => ({ from, port: PEER_PORT, verdict })));
    }

    const refused = 'm1 at m1.test:7201: the connection was refused';
    const timedOut = 'm2 at m2.test:7201: the connection timed out';
    await untilLogged(cluster, m3, [refused, timedOut], 15_000);
    await untilInStatus(cluster, [
      `m3 cannot connect to ${refused}`,
      `m1 cannot connect to ${timedOut}`,
    ]);

    cluster.findRecord = (manager) => {
      if (manager === m1) return { addresses: [] };
      return manager === m2 ? { delayMs: NEVER } : {};
    };
    await cluster.stop(m3);
    await cluster.start(m3);
    const reasons = [
      'm1 at m1.test:7201: its name is unknown',
      'm2 at m2.test:7201: the lookup of its name is still waiting',
    ];
    await untilLogged(cluster, m3, reasons, 15_000);
    await untilInStatus(cluster, reasons);
    assert.equal(cluster.readLog(m3).split(refused).length - 1, 1, 'a warning is not repeated');
  },

  /** A firewall separates the two followers, which both reach the leader. */
  async 'separated-followers'(directory) {
    const cluster = await Cluster.found(USUAL, directory);
    const leader = (await cluster.findLeader()) as Machine;
    const [a, b] = cluster.managers.filter((manager) => manager !== leader) as Trio;
    a.setFirewall([{ from: b, port: PEER_PORT, verdict: 'drop' }]);
    b.setFirewall([{ from: a, port: PEER_PORT, verdict: 'drop' }]);

    const cause = 'the connection is broken between';
    await untilInStatus(cluster, ['failure tolerance 0', cause]);
    for (const command of ['ok-to-stop', 'remove', 'demote']) {
      const { code, output } = await cluster.quorate('managers', command, leader.name);
      assert.ok(code !== 0 && output.includes(cause), output);
    }
    await requireStoppable(cluster, a);

    for (const manager of [a, b]) manager.setFirewall([]);
    await requireStoppable(cluster, leader);
    await untilInStatus(cluster, ['failure tolerance 1']);
  },

  /** Each manager is given by its name, which its own hosts file maps to 127.0.1.1. */
  async debian(directory) {
    const cluster = await Cluster.found({ ...USUAL, style: 'debian' }, directory);
    await untilAllAcceptWrites(cluster, cluster.managers);
  },

  /** Each lookup takes 3.3 s, as if the first of two name servers were off. */
  async 'slow-names'(directory) {
    const cluster = await Cluster.found(USUAL, directory);
    cluster.findRecord = () => ({ delayMs: 3300 });
    await restartLeader(cluster);
    await untilAllAcceptWrites(cluster, cluster.managers);
    await requireWorkingClients(cluster);
  },

  /** Two of five managers are dead, and the lookups of their names hang. */
  async 'dead-names'(directory) {
    const cluster = await Cluster.found({ ...USUAL, managers: 5 }, directory);
    const dead = cluster.managers.slice(0, 2);
    cluster.findRecord = (manager) => (dead.includes(manager) ? { delayMs: NEVER } : {});
    for (const manager of dead) await cluster.stop(manager);

    await restartLeader(cluster);
    await untilAllAcceptWrites(cluster, cluster.managers.slice(2));
    await requireWorkingClients(cluster);
  },

  /** The name server is down when the connections between the managers break. */
  async 'no-name-server'(directory) {
    const cluster = await Cluster.found(USUAL, directory);
    cluster.findRecord = () => ({ delayMs: NEVER });
    const [m1] = cluster.managers as Trio;
    for (const to of cluster.managers)
      to.setFirewall(
        cluster.managers.map((from) => ({ from, port: PEER_PORT, verdict: 'reject' })),
      );
    await untilLogged(cluster, m1, ['m2.test:7201: the connection was refused'], 30_000);

    for (const manager of cluster.managers) manager.setFirewall([]);
    await untilAllAcceptWrites(cluster, cluster.managers);
  },

  /** The first two addresses of each name are silent. */
  async 'silent-addresses'(directory) {
    const cluster = await Cluster.found(USUAL, directory);
    // The resolver prefers the addresses that are closest to the caller's, so all three are foreign.
    const silent = ['10.67.0.1', '10.67.0.2'];
    const getAlias = (manager: Machine): string => manager.address.replace('10.66.0.', '10.67.0.1');
    for (const manager of cluster.managers)
      manager.run(`ip address add ${getAlias(manager)} dev eth0`);
    for (const machine of [...cluster.managers, cluster.worker])
      machine.run('ip route add 10.67.0.0/24 dev eth0');
    cluster.findRecord = (manager) => ({ addresses: [...silent, getAlias(manager)] });

    await restartLeader(cluster);
    await untilAllAcceptWrites(cluster, cluster.managers);
    await requireWorkingClients(cluster);
  },

  /** Two managers swap their addresses while the third is dead, so nobody can tell them. */
  async swap(directory) {
    const cluster = await Cluster.found({ ...USUAL, style: 'addresses' }, directory);
    const [m1, m2] = cluster.managers as Trio;
    for (const manager of cluster.managers) await cluster.stop(manager);
    cluster.network.setAddresses(
      new Map([
        [m1, m2.address],
        [m2, m1.address],
      ]),
    );

    await Promise.all([cluster.start(m1), cluster.start(m2)]);
    await untilAllAcceptWrites(cluster, [m1, m2]);
    await until(async () => {
      const result = await cluster.call(m1, 'listManagers');
      const listed = result.kind === 'ok' ? result.response.managers : [];
      const isListed = (manager: Machine): boolean =>
        listed.some(({ name, api }) => name === manager.name && api === cluster.getUrl(manager));
      return [m1, m2].every(isListed)
        ? null
        : `the list has not followed: ${JSON.stringify(result)}`;
    });
  },
};

const findMissing = (text: string, parts: readonly string[]): string | null =>
  parts.every((part) => text.includes(part)) ? null : `expected ${parts.join(' and ')} in: ${text}`;

const untilLogged = (cluster: Cluster, manager: Machine, parts: readonly string[], ms: number) =>
  until(() => findMissing(cluster.readLog(manager), parts), ms);

const untilInStatus = (cluster: Cluster, parts: readonly string[]) =>
  until(async () => findMissing((await cluster.quorate('status')).output, parts), 30_000);

async function requireStoppable(cluster: Cluster, { name }: Machine): Promise<void> {
  const { code, output } = await cluster.quorate('managers', 'ok-to-stop', name, '--wait', '30s');
  assert.equal(code, 0, output);
}

async function restartLeader(cluster: Cluster): Promise<void> {
  await until(async () => {
    const leader = await cluster.findLeader();
    if (leader === null) return 'no manager leads';
    await cluster.stop(leader);
    await cluster.start(leader);
    return null;
  }, 30_000);
}

async function untilAllAcceptWrites(cluster: Cluster, managers: readonly Machine[]): Promise<void> {
  const load = new Load(cluster);
  await until(async () => {
    const refusals = await Promise.all(managers.map((manager) => load.submit(manager)));
    return refusals.find((reason) => reason !== null) ?? null;
  }, 30_000);
  await load.finish();
}

const PYTHON_SUBMIT = `
import sys
sys.path.insert(0, sys.argv[1])
from quorate.client import QuorateClient
QuorateClient(sys.argv[2].split(","), token=sys.argv[3]).submit("ping")`;

async function requireWorkingClients(cluster: Cluster): Promise<void> {
  const submit = await cluster.quorate('submit', '--handler', 'ping');
  assert.equal(submit.code, 0, submit.output);

  const urls = cluster.managers.map((manager) => cluster.getUrl(manager));
  const token = readFileSync(cluster.tokenFile, 'utf8').trim();
  const args = [join(packageRoot(), 'python'), urls.join(','), token];
  const python = await collectOutput(
    cluster.worker.spawn(['python3', '-B', '-c', PYTHON_SUBMIT, ...args]),
  );
  assert.equal(python.code, 0, python.output);

  const status = await cluster.quorate('status');
  assert.equal(status.code, 0, status.output);
}
