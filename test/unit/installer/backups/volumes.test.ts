/** Which volumes `cluster apply --restore` leaves to the user. e2e/backups has the real restores. */

import { LostVolumes } from '../../../../src/installer/backups/volumes.ts';
import type { Machine } from '../../../../src/installer/cluster-file.ts';
import type { RestoreRecord } from '../../../../src/installer/plan/facts.ts';
import { QuorateError } from '../../../../src/protocol/errors.ts';
import t from '../../../support/exact-tap.ts';

interface Situation {
  /** Each node has one volume, such as `of-a1`. The file has a1, and the new machines b1 and b2. */
  readonly nodes?: readonly string[];
  /** What the manager's plan says about each volume. */
  readonly planned?: { readonly hasOtherCopy?: boolean; readonly isDump?: boolean };
  /** A drill restores a copy beside the real cluster. */
  readonly isDrill?: boolean;
  /** The names after --lost. */
  readonly lostNodes?: readonly string[];
  /** The volume whose check fails. */
  readonly failingVolume?: string;
  /** The names after --skip-check. */
  readonly uncheckedVolumes?: readonly string[];
  readonly fullNodes?: readonly string[];
  /** The backups of volumes in the store. The cluster's own backup was made at 100. */
  readonly stored?: readonly (readonly [name: string, createdAt: number, clusterId: string])[];
}

/** Restores a cluster whose managers were a1 to a3, and returns where each restore was begun. */
async function restore(situation: Situation) {
  const { nodes = ['a1'], planned, isDrill = false, lostNodes = [], fullNodes = [] } = situation;
  const begun: string[] = [];
  const toVolume = (nodeId: string) => ({
    name: `of-${nodeId}`,
    nodeId,
    state: nodeId === 'a1' ? 'missing' : 'unavailable',
    backup: { last: {} },
  });

  // A fake API. The id of a restore's task is also the state in which that task ends.
  type Input = Record<
    'params' | 'query' | 'body',
    { id: string; nodeId: string; volumes: { skipCheck?: true }[] }
  >;
  const routes: Record<string, (input: Input) => object> = {
    listVolumes: () => ({ volumes: nodes.map(toVolume) }),
    planVolumeRestore({ params: { id: name }, query: { nodeId } }) {
      if (fullNodes.includes(nodeId)) throw new QuorateError('volumeConflict', `${nodeId} is full`);
      return {
        nodeId,
        volumes: [{ name, replaces: null, backup: null, header: null, ...planned }],
        warnings: planned?.hasOtherCopy ? ['node w9 has a copy'] : [],
      };
    },
    restoreVolume({ params, body }) {
      begun.push(`${params.id} on ${body.nodeId}`);
      const isRefused = params.id === situation.failingVolume && !body.volumes[0]?.skipCheck;
      return { taskId: isRefused ? 'failed' : 'succeeded' };
    },
    listBackups: () => ({
      backups: (situation.stored ?? []).map(([name, createdAt, clusterId]) => ({
        createdAt,
        source: { clusterId, volume: { name } },
      })),
    }),
    getNode({ params: { id } }) {
      // w2 is the only known node without a volume.
      if (id !== 'w2') throw new QuorateError('nodeNotFound', `there is no node ${id}`);
      return {};
    },
    getTask: ({ params }) => ({ state: params.id, result: { error: 'the reason\nthe advice' } }),
  };
  const call = async (route: string, input: Input) => routes[route]?.(input);

  const reinstalled = ['a1', 'b1', 'b2'];
  const managers = ['a1', 'a2', 'a3'].map((name) => ({ name }));
  const record = {
    reinstalled,
    managers,
    isDrill,
    clusterId: 'ours',
    createdAt: 100,
  } as unknown as RestoreRecord;
  const machines = reinstalled.map((name) => ({ name, role: 'agent' }) as Machine);
  const { uncheckedVolumes = [] } = situation;
  const options = { machines, uncheckedVolumes, lostNodes, keys: [], keyFiles: ['key'] };

  const volumes = new LostVolumes({ call } as never, record, options);
  return {
    errors: await volumes.restore(),
    begun,
    blocked: await volumes.describeBlocked(),
    unknown: await volumes.describeUnknown(),
  };
}

t.test('a backup never takes the place of a copy that has survived on another node', async (t) => {
  t.match(await restore({ planned: { hasOtherCopy: true } }), {
    errors: [{ code: 'volumeConflict', message: /node w9 has a copy.*volumes restore of-a1 / }],
    begun: [],
  });
});

t.test('a drill starts no service to load a dump, but a real restore does', async (t) => {
  const planned = { isDump: true };
  t.match(await restore({ planned, isDrill: true }), { errors: [], begun: [] });
  t.match(await restore({ planned }), { errors: [], begun: ['of-a1 on a1'] });
  t.match(await restore({ isDrill: true }), { errors: [], begun: ['of-a1 on a1'] });
});

t.test('the volumes of agents that have left the file go to the new machines', async (t) => {
  const nodes = ['a2', 'a3'];
  t.match(await restore({ nodes }), { errors: [], begun: ['of-a2 on b1', 'of-a3 on b2'] });
  t.match(await restore({ nodes, fullNodes: ['b1', 'b2'] }), {
    begun: ['of-a2 on a1', 'of-a3 on a1'],
  });
  t.match(await restore({ nodes: ['a2'], fullNodes: ['a1', 'b1', 'b2'] }), {
    errors: [{ message: /of-a2 was not restored: no machine .*; b1 is full/ }],
  });
  t.match(await restore({ nodes, isDrill: true }), { errors: [], begun: [] });
});

t.test(
  'the volume of an omitted worker is restored only if the user declares it lost',
  async (t) => {
    t.match(await restore({ nodes: ['w1'], fullNodes: ['b1'] }), {
      errors: [],
      begun: [],
      blocked: [
        /If w1 is gone .* quorate volumes restore of-w1 --node b2 --recovery-key-file key$/,
      ],
    });
    t.match(await restore({ nodes: ['w1'], lostNodes: ['w1'] }), { begun: ['of-w1 on b1'] });
  },
);

t.test('a mistyped name after --lost fails the run', async (t) => {
  t.match(await restore({ nodes: ['w1'], lostNodes: ['w11'] }), {
    errors: [{ code: 'nodeNotFound', message: /^--lost w11: / }],
    begun: [],
  });

  const { errors } = await restore({ nodes: ['w1'], lostNodes: ['w1', 'w2'] });
  t.same(errors, [], 'a lost worker need not have volumes');

  const drill = await restore({ nodes: ['w1'], lostNodes: ['w1', 'a3'], isDrill: true });
  t.same(drill.errors, [], 'a copy knows none of the old nodes');
});

t.test("a volume that is newer than the cluster's backup is named", async (t) => {
  const { unknown } = await restore({
    stored: [
      ['new', 300, 'ours'],
      ['new', 200, 'ours'],
      ['of-a1', 200, 'ours'],
      ['foreign', 200, 'theirs'],
      ['deleted', 50, 'ours'],
    ],
  });

  t.equal(unknown.length, 1);
  t.match(unknown[0], /volume new, .* quorate volumes restore new --node NODE/);
});

t.test('a failed check holds up no other volume, and --skip-check names one volume', async (t) => {
  const situation = { nodes: ['a2', 'a3'], failingVolume: 'of-a2' };
  t.match(await restore({ ...situation, uncheckedVolumes: ['of-a3'] }), {
    errors: [{ message: /of-a2 was not restored: the reason.*\nthe advice$/ }],
    begun: ['of-a2 on b1', 'of-a3 on b2'],
  });
  t.match(await restore({ ...situation, uncheckedVolumes: ['of-a2'] }), { errors: [] });
});
