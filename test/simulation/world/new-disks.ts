import type { Configuration } from '../../../raft/entry.ts';
import type { ApiHandlers } from '../../../src/manager/api/api.ts';
import { Bootstrapper } from '../../../src/manager/bootstrap/bootstrapper.ts';
import { parseAddressBook } from '../../../src/manager/membership/address-book.ts';
import { QuorateError } from '../../../src/protocol/errors.ts';
import { contracts, type RequestInput } from '../../../src/protocol/http.ts';
import type { Logger } from '../../../src/shared/logger.ts';
import type { SimRandom } from '../../support/simulated/random.ts';
import type { Process } from '../../support/simulated/scheduler.ts';
import type { SimManager } from './box.ts';
import type { World } from './world.ts';

/**
 * Joins a manager with an empty disk to the cluster, using the production code. It contacts its
 * expected peers and answers their queries meanwhile.
 */
export async function joinCluster(
  world: World,
  box: SimManager,
  process: Process,
  random: SimRandom,
  logger: Logger,
): Promise<Configuration> {
  const bootstrapper = new Bootstrapper({
    settings: box.config,
    expected: world.managers.map(({ config }) => ({ name: config.name, api: config.at.api })),
    intent: box.beside.intent,
    save: (intent) => {
      box.beside.intent = intent;
    },
    transport: world.callPort(process, box.endpoint),
    clock: process.clock,
    random,
    logger,
    version: 'sim',
  });

  box.server.handlers = bootstrapHandlers(bootstrapper);
  const place = await bootstrapper.acquireIdentity();
  if (place === null) throw new Error('the bootstrapper was closed');

  box.server.handlers = null;
  world.belongs(box, place.clusterId);
  box.config = { ...box.config, clusterId: place.clusterId, serverId: place.serverId };
  box.beside.known = place.known;
  return place.bootstrap;
}

function bootstrapHandlers(bootstrapper: Bootstrapper): ApiHandlers {
  const response =
    (route: string) =>
    async (input: RequestInput<'getLeader'>): Promise<unknown> => {
      if (route === 'getManager') return bootstrapper.identity;
      if (route === 'getLeader' && input.query.cluster !== undefined)
        bootstrapper.clusterRequested(input.query.cluster);
      const { code, detail, retryAfterMs } = bootstrapper.rejection;
      throw new QuorateError(code, detail, retryAfterMs ?? null);
    };

  return Object.fromEntries(
    Object.keys(contracts).map((route) => [route, response(route)]),
  ) as unknown as ApiHandlers;
}

/**
 * Returns the reason why not every disk is a voter yet, or null if all are. No further disk may be
 * lost until then.
 */
export function incomplete({ managers, leader, leaving, survivor, copies }: World): string | null {
  if (leaving !== null) return `${leaving.endpoint} leaves`;
  if (survivor !== null) return `the majority is lost; ${survivor.endpoint} is left`;
  const copy = copies.find(({ fate }) => fate === 'stale');
  if (copy !== undefined) return `${copy.endpoint}, an old disk, has not been refused yet`;

  const status = leader?.replica?.status();
  if (status === undefined) return 'nobody leads';
  const { configuration, configurationIndex, commit } = status;
  const wanted = managers.map(({ config }) => config.serverId).sort((a, b) => a - b);
  const membership = `voters ${configuration.voters.join(' ')}, learners ${configuration.learners.join(' ')}`;
  if (configurationIndex > commit || configuration.outgoing !== null || configuration.next !== null)
    return `the membership is changing: ${membership}`;
  if (managers.some(({ bootstrap, fate }) => bootstrap === null || fate !== 'fine'))
    return `a disk has not joined: ${membership}`;

  const inBook = parseAddressBook(configuration).managers.map(({ id }) => id);
  const isAsWanted = [configuration.voters, inBook].every(
    (ids) => [...ids].sort((a, b) => a - b).join() === wanted.join(),
  );
  return isAsWanted
    ? null
    : `expected managers ${wanted.join(' ')}, but found ${membership}, address book ${inBook.join(' ')}`;
}
