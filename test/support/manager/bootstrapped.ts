import type { Configuration } from '../../../raft/entry.ts';
import { type LogIndex, serverId } from '../../../raft/ids.ts';
import { plainConfiguration } from '../../../raft/membership.ts';
import {
  encodeAddressBook,
  type ManagerEntry,
} from '../../../src/manager/membership/address-book.ts';
import { Members } from '../../../src/manager/membership/known-managers.ts';
import {
  DEFAULT_LIMITS,
  DEFAULT_TIMING,
  type Limits,
  type ManagerConfig,
  type Timing,
} from '../../../src/manager/shared/config.ts';

/**
 * A cluster whose managers have all joined, which is where most tests begin. Founding itself is
 * tested in unit/manager/founding.
 */
export interface Founded {
  readonly managers: readonly ManagerEntry[];
  /** The initial configuration of each disk. */
  readonly bootstrap: Configuration;
}

/** Managers m1, m2, ... with the server ids 1, 2, ... */
export function founded(
  count: number,
  options: {
    readonly api?: (id: number) => string;
    readonly peer?: (id: number) => string;
  } = {},
): Founded {
  const { api = (id) => `http://m${id}`, peer = (id) => `m${id}:7100` } = options;
  const managers = Array.from({ length: count }, (_, at): ManagerEntry => {
    const id = at + 1;
    return {
      id: serverId(id),
      name: `m${id}`,
      peer: peer(id),
      api: api(id),
      labels: {},
      votes: true,
      key: `k${id}`,
      replaces: 0,
    };
  });

  const book = encodeAddressBook({
    timeline: { number: 2, nonce: 'test' },
    nextId: serverId(count + 1),
    minVoters: 0,
    managers,
  });
  const configuration = plainConfiguration(managers.map(({ id }) => id));
  return { managers, bootstrap: { ...configuration, book } };
}

export const directoryOf = ({ bootstrap }: Founded): Members =>
  new Members({ index: 0 as LogIndex, text: bootstrap.book }, () => {});

export function configOf(
  { managers }: Founded,
  id: number,
  more: {
    readonly clusterId: string;
    readonly timing?: Partial<Timing>;
    readonly limits?: Partial<Limits>;
  },
): ManagerConfig {
  const { name, peer, api } = managers[id - 1] as ManagerEntry;
  const nowhere = { host: name, port: 0 };
  return {
    clusterId: more.clusterId,
    serverId: serverId(id),
    name,
    directory: `/${name}`,
    at: { peer, api },
    listen: { peer: nowhere, api: nowhere },
    labels: {},
    replaceAfterMs: 60_000,
    timing: { ...DEFAULT_TIMING, ...more.timing },
    limits: { ...DEFAULT_LIMITS, ...more.limits },
  };
}
