/**
 * Turns a short story, such as `{ members: 'a1 a2 a3', down: 'a2' }`, into the situation from which
 * `quorate cluster apply` makes its plan. Whatever a story does not mention is healthy.
 */

import type { Machine } from '../../../src/installer/cluster-file.ts';
import { type Role, runsManager, runsWorker } from '../../../src/installer/layout.ts';
import { setAsideDiskless } from '../../../src/installer/machines/disks.ts';
import type {
  LedCluster,
  MachineFacts,
  Reached,
  Unreached,
} from '../../../src/installer/plan/facts.ts';
import { listNames, type Situation, type Step } from '../../../src/installer/plan/plan.ts';
import { formatSettings, getApiUrl } from '../../../src/installer/settings.ts';

export const [OLD, NEW] = ['0.6.0-aaaa', '0.7.0-bbbb'];
export const ROLES: Record<string, Role> = { a: 'agent', m: 'manager', w: 'worker' };

export const unit = (state: MachineFacts['unit']['state']) => ({
  unit: { state, invocation: '', status: '' },
});
export const STOPPED = unit('stopped');

/** The facts of a machine on which nothing is installed. */
export const EMPTY: Partial<MachineFacts> = {
  ...STOPPED,
  record: null,
  traces: [],
  hasData: false,
  cluster: null,
  isEnabled: false,
  releases: [],
  installed: null,
  started: null,
  prepared: null,
};

/** The first letter of a name gives the role, and its digit the address. */
export const toMachine = (name: string, settings = {}): Machine => ({
  name,
  ssh: name,
  address: `10.0.0.${name[1]}`,
  role: ROLES[name[0] as string] as Role,
  settings,
});

export interface Story
  extends Partial<Pick<Situation, 'cluster' | 'create' | 'prepare' | 'hasStartedManagers'>> {
  /** The members of the cluster, which run the release OLD. The first one leads. */
  readonly members?: string;
  readonly clusterVersion?: LedCluster['version'];
  /** The machines in the file. Default: the members. Those that are no members are empty. */
  readonly file?: string;
  /** The members with which the leader has no connection. */
  readonly down?: string;
  /** The machines that SSH cannot reach. */
  readonly unreached?: string;
  readonly facts?: Record<string, Partial<MachineFacts>>;
  readonly settings?: Record<string, object>;
  /** The release that the file asks for. Default: OLD. */
  readonly release?: string;
  /** The machines to which the file gives a new address. */
  readonly moved?: string;
  readonly replaceDisks?: string;
}

export function toSituation(story: Story): Situation {
  const split = (names = ''): string[] => names.split(' ').filter(Boolean);
  const { release = OLD } = story;
  const members = split(story.members).map((name) => toMachine(name));
  const machines = split(story.file ?? story.members).map((name) => ({
    ...toMachine(name, story.settings?.[name]),
    ...(split(story.moved).includes(name) && { address: `10.0.1.${name[1]}` }),
  }));
  const isDown = ({ name }: Machine): boolean => split(story.down).includes(name);
  const isUnreached = ({ name }: Machine): boolean => split(story.unreached).includes(name);

  const toReached = (machine: Machine): Reached => {
    const { name, role } = machine;
    const installed = { release: OLD, settings: formatSettings(toMachine(name), members) };
    const facts: MachineFacts = {
      machineId: name,
      system: 'Linux x86_64',
      hasSystemd: true,
      missingTools: [],
      clock: { minMs: -50, maxMs: 50 },
      freeMiB: { releases: 9000, data: 9000 },
      record: { name, role, cluster: 'ours' },
      traces: ['/etc/quorate'],
      cluster: 'ours',
      hasData: true,
      isFounding: false,
      isCreating: false,
      restoring: null,
      hasJoinToken: false,
      ...unit('running'),
      isEnabled: true,
      releases: [OLD],
      runtimes: [],
      installed,
      started: installed,
      rollback: null,
      prepared: 'first',
      isDiskMissing: false,
      hasNeedrestartRule: true,
      builds: [],
      rebootedFor: null,
      preparing: null,
      ...(!members.some((member) => member.name === name) && EMPTY),
      ...story.facts?.[name],
    };
    return { ...machine, facts, wanted: { release, settings: formatSettings(machine, machines) } };
  };

  const cluster: LedCluster = {
    kind: 'led',
    id: 'ours',
    version: story.clusterVersion ?? { number: 3, release: '0.6.0', next: null },
    volumes: [],
    managers: members.filter(runsManager).map((machine, index) => ({
      name: machine.name,
      api: getApiUrl(machine),
      role: index === 0 ? 'leader' : 'follower',
      lag: 0,
      silentMs: isDown(machine) ? 9000 : 0,
    })),
    nodes: members.filter(runsWorker).map((machine) => ({
      id: machine.name,
      address: machine.address,
      state: isDown(machine) ? 'lost' : 'ready',
      stopping: false,
      session: 1,
    })),
  };

  return {
    create: false,
    prepare: null,
    hasStartedManagers: false,
    cluster: members.length > 0 ? cluster : leaderless(null),
    ...story,
    version: release.replace(/-.*/, ''),
    ...setAsideDiskless(
      machines.filter((machine) => !isUnreached(machine)).map(toReached),
      machines.filter(isUnreached).map((machine): Unreached => ({ ...machine, reason: 'timeout' })),
      { replaceDisks: split(story.replaceDisks), commandLine: 'quorate cluster apply c.yaml' },
    ),
  };
}

/** A cluster without a leader. `voters` is null if no manager could name the voters. */
export const leaderless = (voters: string | null) =>
  ({ kind: 'leaderless', voters: voters?.split(' ') ?? null }) as const;

/** A step as a short text, such as `restart a1 (outage)`. */
export function formatStep(step: Step): string {
  if (step.kind === 'backup') return step.kind;
  if (step.kind === 'start') return `start ${listNames(step.starts.map(({ machine }) => machine))}`;
  const names = listNames('machines' in step ? step.machines : [step.machine]);
  const isOutage = step.kind === 'restart' && step.isOutage;
  return isOutage ? `${step.kind} ${names} (outage)` : `${step.kind} ${names}`;
}
