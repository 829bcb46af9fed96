/**
 * Clients cache the addresses of a service's instances. When an instance ends, its addresses move
 * to a healthy instance, so that an old cache still reaches every replica.
 *
 * With `stopsFirst`, an update stops an old instance before it starts a new instance. Otherwise it
 * starts the new instance first (a *surge*). Addresses are called a0, a1 and so on.
 */

import { AddressMoves } from '../../../../../../src/worker/executors/docker/networks/address-moves.ts';
import {
  chooseAddress,
  sortAddresses,
} from '../../../../../../src/worker/executors/docker/networks/subnets.ts';
import t from '../../../../../support/exact-tap.ts';

/** The instances of a service on one node. Each starts with a new address. */
function createService({ replicas, stopsFirst }: { replicas: number; stopsFirst: boolean }) {
  const moves = new AddressMoves();
  const allAddresses: string[] = [];
  const create = (address: string) => ({
    address,
    /** The addresses that lead to this instance: its own, and those that it has inherited. */
    held: [address],
    isHealthy: false,
    version,
    stopsFirst,
  });
  const instances: ReturnType<typeof create>[] = [];
  const findHolder = (address: string) => instances.find(({ held }) => held.includes(address));
  let version = 1;
  /** The addresses that were taken from a running instance. */
  const taken: string[] = [];

  /** Carries out moves until none is left. */
  const settle = (): void => {
    const unheld = allAddresses.filter((address) => !findHolder(address));
    const move = moves.next(allAddresses, unheld, instances);
    if (move === null) return;

    taken.push(...move.addresses.filter(findHolder));
    for (const instance of instances)
      instance.held = instance.held.filter((own) => !move.addresses.includes(own));
    move.to.held = [...move.to.held, ...move.addresses];
    settle();
  };

  const start = ({ isHealthy = true } = {}): void => {
    instances.push({ ...create(`a${allAddresses.length}`), isHealthy });
    allAddresses.push(`a${allAddresses.length}`);
    settle();
  };
  /** Ends `count` instances from `index` on. By default, that is the oldest instance. */
  const end = (index = 0, count = 1): void => {
    instances.splice(index, count);
    settle();
  };

  for (let count = 0; count < replicas; count++) start();
  return {
    instances,
    taken,
    start,
    end,
    update: () => void version++,
    lookUp: () => instances.map(({ address }) => address),
    /** How many different instances a client reaches through these addresses. */
    countReached: (cached: string[]) =>
      new Set(cached.flatMap((address) => findHolder(address) ?? [])).size,
  };
}

for (const replicas of [1, 2, 3])
  for (const stopsFirst of [true, false])
    t.test(
      `clients of any age reach ${replicas} replicas, stopsFirst: ${stopsFirst}`,
      async (t) => {
        const { start, end, update, lookUp, countReached, taken, instances } = createService({
          replicas,
          stopsFirst,
        });
        // Before each deploy, one more client looks the addresses up, and caches them for ever.
        const clients: string[][] = [];
        const reached = new Set<number>();

        for (let deploys = 0; deploys < 6; deploys++) {
          clients.push(lookUp());
          // Halfway through, the newest instance crashes and is replaced.
          if (deploys === 3) {
            if (!stopsFirst) t.same(taken, [], 'a surge without a crash breaks no connection');
            end(replicas - 1);
            start();
            for (const cached of clients) reached.add(countReached(cached));
          }

          update();
          for (let count = 0; count < replicas; count++) {
            for (const step of stopsFirst ? [end, start] : [start, end]) step();
            for (const cached of clients) reached.add(countReached(cached));
          }
        }

        // After every replacement, every client has reached all replicas.
        t.same([...reached], [replicas]);
        t.ok(instances.every(({ address, held }) => held.includes(address)));
      },
    );

t.test('instances that end at once have different successors', async (t) => {
  const { start, end, update, lookUp, countReached, taken } = createService({
    replicas: 2,
    stopsFirst: false,
  });
  const cached = lookUp();

  update();
  start();
  start();
  end(0, 2);
  t.same([countReached(cached), taken], [2, []]);
});

t.test('an instance that is not healthy takes nothing', async (t) => {
  const { start, end, instances } = createService({ replicas: 2, stopsFirst: true });
  end();
  start({ isHealthy: false });
  t.same(instances[1]?.held, ['a2']);

  end();
  t.same(instances[0]?.held, ['a2']);
});

t.test(
  'the order in which addresses were chosen can be derived from the addresses alone',
  async (t) => {
    const given: string[] = [];
    while (given.length < 7)
      given.push(chooseAddress('10.0.0.0/28', 'w1 web', new Set(given)) as string);
    t.same(sortAddresses('10.0.0.0/28', 'w1 web', given.toReversed()), given);
  },
);
