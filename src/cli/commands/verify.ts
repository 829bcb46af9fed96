import type { Command } from 'commander';
import type { Verification } from '../../protocol/schemas/managers.ts';
import { EXIT, ExitError } from '../../terminal/exit.ts';
import { printResult } from '../../terminal/output.ts';
import { type ClusterFlags, createClusterCommand, withClient } from '../lib/command.ts';
import { parseDurationFlag } from '../lib/flags/parse.ts';
import { formatTable } from '../lib/text/table.ts';

export const command = (): Command =>
  createClusterCommand(
    'verify',
    'The states are compared at one revision. The command exits with 1 if they differ, and with 3 if a manager did not take part.',
  )
    .option(
      '--wait <duration>',
      'how long to wait for the managers to report the digests (hashes) of their state',
      '10m',
    )
    .action(async (flags: ClusterFlags & { readonly wait: string }) => {
      const wait = parseDurationFlag(flags.wait, '--wait');
      const result = await withClient(flags, (client) => client.cluster.verify({ wait }));
      printResult(flags, result, () => `${formatManagers(result)}\n\n${formatOutcome(result)}`);
      if (result.outcome === 'mismatch') throw new ExitError(EXIT.failed);
      if (result.outcome === 'incomplete') throw new ExitError(EXIT.unreachable);
    });

const formatManagers = ({ managers }: Verification): string =>
  formatTable(
    [{ title: 'MANAGER' }, { title: 'STATUS' }, { title: 'DIGEST' }],
    managers.map(({ name, status, digest }) => [name, status, digest ?? '-']),
  );

function formatOutcome({ outcome, revision, managers, differingKinds }: Verification): string {
  const getNames = (...statuses: Verification['managers'][number]['status'][]): string =>
    managers.flatMap(({ name, status }) => (statuses.includes(status) ? name : [])).join(', ');
  switch (outcome) {
    case 'consistent':
      return `The managers have the same state at revision ${revision}.`;
    case 'notCompared':
      return 'Only one manager holds the state, so nothing was compared.';
    case 'incomplete':
      return `No difference was found at revision ${revision}, but there is no digest from ${getNames('pending', 'unreachable', 'skipped')}. Check quorate status, and try again.`;
    case 'mismatch': {
      const where =
        differingKinds.length === 0 ? '' : ` (kinds of records: ${differingKinds.join(', ')})`;
      return getNames('disputed') === ''
        ? `The state of ${getNames('diverged')} differs from that of the majority${where}. Replace it: docs/operations/alerts.md#statediverged`
        : `The states differ at revision ${revision}${where}, and no majority shows which is right: docs/operations/alerts.md#statemismatch`;
    }
  }
}
