/** One seed: rounds of faults under a light load, and the promises that must hold after each. */
import { setTimeout as delay } from 'node:timers/promises';
import { SimRandom } from '../../support/simulated/random.ts';
import { API_PORT, Cluster, PEER_PORT, type Shape, until } from './cluster.ts';
import { Faults } from './faults.ts';
import { Load } from './load.ts';
import type { Machine } from './network.ts';

const ROUNDS = 5;
/** The promises must hold this long after a change. */
const SETTLE_MS = 30_000;
/** An election may happen at any moment on a busy machine, so a verdict has this much time. */
const VERDICT_MS = 3000;

/** The lengths of these cycles have no common factor, so consecutive seeds cross all shapes. */
const chooseShape = (seed: number): Shape => ({
  family: seed % 2 === 0 ? 6 : 4,
  usesTls: seed % 3 !== 0,
  managers: seed % 5 === 0 ? 5 : 3,
  style: seed % 7 === 4 || seed % 7 === 6 ? 'addresses' : 'names',
});

export async function runSeed(
  seed: number,
  directory: string,
  note: (text: string) => void,
): Promise<void> {
  const shape = chooseShape(seed);
  note(JSON.stringify(shape));
  const cluster = await Cluster.found(shape, directory);
  const faults = new Faults(cluster, new SimRandom(seed), note);
  const load = new Load(cluster);

  for (let round = 1; round <= ROUNDS; round++) {
    await faults.strike();
    await delay(SETTLE_MS);
    await until(() => findBrokenPromise(cluster, faults, load), VERDICT_MS);
    note(
      `round ${round} has passed, ${hasMajority(cluster, faults) ? 'with' : 'without'} a majority`,
    );
    await stopIfAllowed(cluster, faults, load, note);
  }

  faults.repair();
  await faults.apply();
  await until(() => findBrokenPromise(cluster, faults, load), SETTLE_MS);
  note(`all ${await load.finish()} acknowledged tasks have succeeded`);
}

/** Stops a manager if `ok-to-stop` allows that, requires a leader, and starts the manager again. */
async function stopIfAllowed(
  cluster: Cluster,
  faults: Faults,
  load: Load,
  note: (text: string) => void,
): Promise<void> {
  const leader = await cluster.findLeader();
  // The choice is made even without a leader, so that a seed always repeats its later faults.
  const { manager, signal } = faults.chooseStop(leader);
  if (leader === null) return;

  const ask = async (): Promise<string | null> => {
    const result = await cluster.call(leader, 'okToStopManager', { params: { id: manager.name } });
    const isAllowed = result.kind === 'ok' && result.response.ok;
    return isAllowed ? null : `${manager.name} may not stop: ${JSON.stringify(result)}`;
  };
  const remaining = cluster.managers.filter(
    (other) => other !== manager && areConnected([leader, other], faults),
  );
  const isClearlySafe = hasMajority(cluster, faults, remaining);
  const refusal = await (isClearlySafe ? until(ask, SETTLE_MS).then(() => null) : ask());
  note(refusal ?? `${manager.name} may stop, and gets ${signal} while ${leader.name} leads`);
  if (refusal !== null) return;

  await cluster.stop(manager, signal);
  await until(async () => {
    const next = await cluster.findLeader();
    return next === null ? `no manager leads without ${manager.name}` : load.submit(next);
  }, SETTLE_MS);
  await faults.apply();
}

async function findBrokenPromise(
  cluster: Cluster,
  faults: Faults,
  load: Load,
): Promise<string | null> {
  if (!cluster.isRunning(cluster.worker)) return 'the worker has exited';
  if (!hasMajority(cluster, faults)) return null;

  const leader = await cluster.findLeader();
  if (leader === null) return 'a majority of the managers can reach each other, but none leads';

  // A manager learns who leads only over a connection that the leader opens.
  const connected = cluster.managers.filter(
    (manager) =>
      faults.canReach(leader, manager, PEER_PORT) &&
      [API_PORT, PEER_PORT].every((port) => faults.canReach(manager, leader, port)),
  );
  const refusals = await Promise.all(connected.map((manager) => load.submit(manager)));
  const refusal = refusals.find((reason) => reason !== null);
  return refusal === undefined ? null : `${leader.name} leads, but ${refusal}`;
}

/** Whether every manager of the group can reach the peer port of every other. */
const areConnected = (group: readonly Machine[], faults: Faults): boolean =>
  group.every((from) => group.every((to) => faults.canReach(from, to, PEER_PORT)));

/** Whether some of the candidates are connected, and form a majority of the cluster. */
function hasMajority({ managers }: Cluster, faults: Faults, candidates = managers): boolean {
  return listSubsets(candidates).some(
    (group) => group.length > managers.length / 2 && areConnected(group, faults),
  );
}

function listSubsets([first, ...rest]: readonly Machine[]): Machine[][] {
  if (first === undefined) return [[]];
  return listSubsets(rest).flatMap((subset) => [subset, [first, ...subset]]);
}
