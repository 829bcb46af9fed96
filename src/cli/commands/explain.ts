import type { Command } from 'commander';
import type { Explanation } from '../../protocol/schemas/explanation.ts';
import { colorize, colorizeState, printResult } from '../../terminal/output.ts';
import { sanitize } from '../../terminal/text.ts';
import { type ClusterFlags, createClusterCommand, withClient } from '../lib/command.ts';
import { parseId } from '../lib/flags/parse.ts';
import { formatTable } from '../lib/text/table.ts';

export const command = (): Command =>
  createClusterCommand(
    'explain',
    'The command gives the reason for each node, and says what would let the task start.',
  )
    .argument('<id>', 'the task')
    .action(async (taskId: string, flags: ClusterFlags) => {
      await withClient(flags, async (client) => {
        const explanation = await client.explain(parseId(taskId, 'task'));
        printResult(flags, explanation, formatExplanation);
      });
    });

function formatSection(title: string, lines: readonly string[]): string {
  const bullets = lines.map((line) => `  - ${sanitize(line)}`);
  return [colorize(process.stdout, 'bold', title), ...bullets].join('\n');
}

export function formatExplanation(explanation: Explanation): string {
  const { id, state, pendingReason, summary, facts, unblock } = explanation;
  const note = pendingReason ? ` (${pendingReason})` : '';
  const parts = [`${id}  ${colorizeState(state)}${note}\n${sanitize(summary)}`];

  if (facts.length > 0) parts.push(formatSection('Where it stands', facts));
  if (unblock.length > 0) parts.push(formatSection('What would unblock it', unblock));

  if (explanation.nodes.length > 0) {
    const rows = explanation.nodes.map(({ nodeId, fits, reasons }) => [
      nodeId,
      fits ? colorize(process.stdout, 'green', 'yes') : colorize(process.stdout, 'yellow', 'no'),
      sanitize(reasons.map(({ detail }) => detail).join('; ')),
    ]);
    parts.push(
      formatTable(
        [{ title: 'NODE' }, { title: 'FITS' }, { title: 'WHY NOT', shrinks: true }],
        rows,
      ),
    );
  }

  return parts.join('\n\n');
}
