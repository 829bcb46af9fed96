import { type Mutant, mutant, unit } from '../mutant.ts';

/** Bugs that let exclusive attempts overlap. */
export const EXCLUSIVE: readonly Mutant[] = [
  mutant(
    'lease-renewed-without-quorum',
    'a deposed leader renews leases',
    'src/manager/api/handlers/nodes/workers.ts',
    "await replica.read('control');\n      const leadership = requireLeadership(replica);\n      const node = requireNodeOfToken",
    'const leadership = requireLeadership(replica);\n      const node = requireNodeOfToken',
    unit('a leader without its quorum renews no lease'),
  ),
  mutant(
    'lease-not-waited-out',
    'the leader waits only for the margin of a revoked lease',
    'src/manager/leadership/controllers/exclusive-leases.ts',
    'leaseWaitMs(task.options.leaseDuration)',
    'leaseWaitMs(0)',
    unit('the runs of a schedule do not overlap'),
  ),
  mutant(
    'force-skips-the-lease',
    'cancel --force ends an exclusive task at once',
    'src/cluster/commands/tasks/finish.ts',
    "abandonAttempt(context, task, 'cancelled', null);",
    "endAttempt(context, task, 'cancelled', null, null);",
    unit('an exclusive attempt without proof of its end'),
  ),
];
