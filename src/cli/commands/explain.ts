import type { Command } from 'commander';
import type { Explanation } from '../../protocol/schemas/tasks.js';
import { colorize, colorizeState, printResult } from '../../terminal/output.js';
import { sanitize } from '../../terminal/text.js';
import { type ClusterFlags, createClusterCommand, withClient } from '../lib/command.js';
import { parseId } from '../lib/parse.js';
import { formatTable } from '../lib/table.js';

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

export function formatExplanation(explanation: Explanation): string {
  const parts = [
    `${explanation.id}  ${colorizeState(explanation.state)}${explanation.pendingReason ? ` (${explanation.pendingReason})` : ''}\n${sanitize(explanation.summary)}`,
  ];

  for (const [title, lines] of [
    ['Where it stands', explanation.facts],
    ['What would unblock it', explanation.unblock],
  ] as const)
    if (lines.length > 0)
      parts.push(
        `${colorize(process.stdout, 'bold', title)}\n${lines.map((line) => `  - ${sanitize(line)}`).join('\n')}`,
      );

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
