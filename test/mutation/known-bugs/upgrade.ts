import { type Mutant, mutant, sim, unit } from '../mutant.ts';

/** Bugs that show only while managers of two builds share a cluster. */
export const UPGRADE: readonly Mutant[] = [
  mutant(
    'new-field-too-early',
    'a field of the newer build is written before all managers know it: the older ones drop it from their records',
    'src/manager/tasks/spec.ts',
    'findGatedOption(request, state.version.number, members.versions.own)',
    'findGatedOption(request, state.version.number + 1, members.versions.own)',
    sim('upgrades', 5, 'cluster version'),
  ),
  mutant(
    'raised-while-one-is-away',
    'the version rises while a manager is disconnected, which then returns with the previous release',
    'src/cluster/commands/cluster-version.ts',
    'managers.every(({ isConnected }) => isConnected)',
    'managers.length > 0',
    unit('a newer version takes effect a day after all managers support it'),
  ),
  mutant(
    'no-way-back',
    'the version rises although a manager has returned to the previous release',
    'src/cluster/commands/cluster-version.ts',
    "if (common < next.number) return { type: 'planVersion', next: null };",
    '',
    unit('a newer version takes effect a day after all managers support it'),
  ),
  mutant(
    'request-before-first-version',
    'a request that has waited for the first leader is applied before the cluster has a version',
    'src/manager/replica/proposals.ts',
    'this.#queue.unshift({ ...this.#leaderProposal(command), deadline });',
    'this.#queue.push({ ...this.#leaderProposal(command), deadline });',
    unit('a request that has waited for the first leader comes after the version'),
  ),
];
