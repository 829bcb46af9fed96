import { AddressMoves } from '../../../src/worker/executors/docker/networks/address-moves.js';
import {
  chooseAddress,
  sortAddresses,
} from '../../../src/worker/executors/docker/networks/subnets.js';
import t from '../../exact-tap.js';

/** The instances of a service on one node. Each starts with a new address. */
function createService(replicas: number, stopsFirst: boolean) {
  const moves = new AddressMoves();
  const all: string[] = [];
  const create = (address: string) => ({
    address,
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
  const settle = (): void => {
    const move = moves.next(
      all,
      all.filter((each) => !findHolder(each)),
      instances,
    );
    if (move === null) return;
    taken.push(...move.addresses.filter(findHolder));
    for (const each of instances)
      each.held = each.held.filter((own) => !move.addresses.includes(own));
    move.to.held = [...move.to.held, ...move.addresses];
    settle();
  };
  const start = (isHealthy = true): void => {
    instances.push({ ...create(`a${all.length}`), isHealthy });
    all.push(`a${all.length}`);
    settle();
  };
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
    countReached: (cached: string[]) =>
      new Set(cached.flatMap((each) => findHolder(each) ?? [])).size,
  };
}

for (const replicas of [1, 2, 3])
  for (const stopsFirst of [true, false])
    t.test(
      `clients of any age reach ${replicas} replicas, stopsFirst: ${stopsFirst}`,
      async (t) => {
        const { start, end, update, lookUp, countReached, taken, instances } = createService(
          replicas,
          stopsFirst,
        );
        const clients: string[][] = [];
        const reached = new Set<number>();
        for (let deploys = 0; deploys < 6; deploys++) {
          clients.push(lookUp());
          if (deploys === 3) {
            if (!stopsFirst) t.same(taken, [], 'a surge without a crash breaks no connection');
            end(replicas - 1);
            start();
            for (const each of clients) reached.add(countReached(each));
          }
          update();
          for (let count = 0; count < replicas; count++) {
            for (const step of stopsFirst ? [end, start] : [start, end]) step();
            for (const each of clients) reached.add(countReached(each));
          }
        }
        t.same([...reached], [replicas]);
        t.ok(instances.every(({ address, held }) => held.includes(address)));
      },
    );

t.test('instances that end at once have different successors', async (t) => {
  const { start, end, update, lookUp, countReached, taken } = createService(2, false);
  const cached = lookUp();
  update();
  start();
  start();
  end(0, 2);
  t.same([countReached(cached), taken], [2, []]);
});

t.test('an instance that is not healthy takes nothing', async (t) => {
  const { start, end, instances } = createService(2, true);
  end();
  start(false);
  t.same(instances[1]?.held, ['a2']);
  end();
  t.same(instances[0]?.held, ['a2']);
});

t.test('the age of addresses needs no memory', async (t) => {
  const given: string[] = [];
  while (given.length < 7)
    given.push(chooseAddress('10.0.0.0/28', 'w1 web', new Set(given)) as string);
  t.same(sortAddresses('10.0.0.0/28', 'w1 web', given.toReversed()), given);
});
