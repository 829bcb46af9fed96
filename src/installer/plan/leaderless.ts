/**
 * Plans for a cluster that has data, but no leader, for example after a power failure.
 *
 * Such a cluster cannot be asked what it needs. So the plan only starts the managers that are down,
 * and the run plans again afterwards. If there is still no leader then, the plan is a refusal that
 * tells the user what to do.
 */
import { majority } from '../../../raft/quorum.ts';
import { runsManager } from '../layout.ts';
import { hasMoved } from '../settings.ts';
import { type Installation, isSameInstallation, type Reached } from './facts.ts';
import {
  describeUnreached,
  EMPTY_PLAN,
  listNames,
  type Plan,
  planPreparation,
  refuse,
  type Situation,
  type Start,
} from './plan.ts';

/** Whether the file gives the machine a new address. */
const isMoving = ({ facts, wanted }: Reached): boolean => hasMoved(facts, wanted.settings);

/**
 * A manager with a new address finds the other managers only if one of them has kept its address.
 */
function canMoveManagers({ reached, unreached }: Situation): boolean {
  const members = reached.filter((machine) => runsManager(machine) && machine.facts.hasData);
  const hasSingleManager = members.length === 1 && !unreached.some(runsManager);
  return hasSingleManager || !members.every(isMoving);
}

/** `voters` has the names of the voting managers, or is null if no manager has answered. */
export function planRevival(situation: Situation, voters: readonly string[] | null): Plan {
  const { reached, hasStartedManagers } = situation;
  // A manager whose old address has vanished keeps running, but nobody can reach it.
  const isDown = (machine: Reached): boolean =>
    machine.facts.unit.state !== 'running' || (isMoving(machine) && canMoveManagers(situation));
  const managers = reached.filter((machine) => runsManager(machine) && machine.facts.hasData);
  const down = managers.filter(isDown);

  if (hasStartedManagers || down.length === 0) return refuse(...explainNoLeader(situation, voters));

  const starts = down.map((machine) => ({ machine, installation: chooseInstallation(machine) }));
  const changing = starts.filter(isChange).map(({ machine }) => machine);
  return {
    ...EMPTY_PLAN,
    steps: [
      ...planPreparation({ ...situation, reached: changing }, changing),
      { kind: 'start', starts },
    ],
    notes: [
      'The cluster has no leader. The rest of the plan will be made when its managers have elected one.',
    ],
    isPartial: true,
  };
}

function chooseInstallation(machine: Reached): Installation {
  const { wanted } = machine;
  const { installed, rollback } = machine.facts;
  if (installed === null || installed.release === wanted.release) return wanted;

  // Another release must wait until the cluster has said which releases can read its data.
  const previous = rollback ?? installed;
  // The previous settings are of no use if they have an address that the machine has lost.
  const { settings } = isMoving(machine) ? wanted : previous;
  return { release: previous.release, settings };
}

/**
 * Whether the machine starts with the installation that the file wants, and does not have it yet.
 */
const isChange = ({ machine, installation }: Start): boolean =>
  installation === machine.wanted && !isSameInstallation(machine.facts.installed, installation);

function explainNoLeader(situation: Situation, knownVoters: readonly string[] | null): string[] {
  const { reached, unreached } = situation;
  const managers = reached.filter(runsManager);
  const survivors = managers.filter(({ facts }) => facts.hasData);
  const silent = unreached.filter(runsManager);

  if (survivors.length === 0 && silent.length === 0)
    return [
      `No manager has any data, but these workers have belonged to a cluster: ${listNames(reached.filter(({ facts }) => facts.hasData))}. Check that the managers' disks are mounted, or restore a backup with --restore.`,
    ];

  // Only a running manager can say who votes. The file may list managers that never joined.
  const voters = knownVoters ?? [];
  const empty = managers.filter(({ name, facts }) => !facts.hasData && voters.includes(name));
  const hasLostMajority = voters.length - empty.length < majority(voters.length);
  if (knownVoters !== null && hasLostMajority)
    return [
      `The cluster has no leader, because most of its managers have empty disks: ${listNames(empty)}. If those disks are only unmounted, mount them. If they are lost, run quorate recover on the machine that has the newest data (${listNames(survivors)}), and then run this command again. A recovery can lose the latest writes, so read docs/operations/alerts.md#noleader first.`,
    ];

  if (survivors.length > 1 && survivors.every(isMoving))
    return [
      `The cluster has no leader, and the file gives all of its managers new addresses, at which they would not find each other: ${listNames(survivors)}. Give the machines their old addresses back, in addition to the new ones, and run the command again. It will then move one manager at a time.`,
    ];

  const namesInFile = [...reached, ...unreached].map(({ name }) => name);
  const omitted = voters.filter((name) => !namesInFile.includes(name));
  return [
    ...silent.map(describeUnreached),
    ...survivors
      .filter(({ facts }) => facts.unit.state !== 'running')
      .map(({ name, role }) => `${name} does not start. Run journalctl -u quorate-${role} there.`),
    ...omitted.map((name) => `${name} is a manager of the cluster, but it is not in the file.`),
    'The cluster has no leader, because too few of its managers are running or can reach each other. Bring the missing managers back with their disks, and run the command again.',
  ];
}
