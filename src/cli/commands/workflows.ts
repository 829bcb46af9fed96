import { type Command, Option } from 'commander';
import type { Client } from '../../client/client.js';
import { type ClusterFlags, createListCommand, withClient } from '../lib/command.js';
import { MEMBER_STATES, type MemberState } from '../../model/workflow.js';
import type { WorkflowStep, WorkflowView } from '../../protocol/schemas/workflows.js';
import { clusterNowMs } from '../lib/date.js';
import { formatDependencies, formatLabels } from '../lib/describe.js';
import { UsageError } from '../lib/exit.js';
import {
  colorizeState,
  formatCount,
  formatDuration,
  formatTime,
  print,
  printJson,
  printStderr,
} from '../lib/output.js';
import { parseId, parseInteger } from '../lib/parse.js';
import { formatFields, formatTable } from '../lib/table.js';
import { sanitize } from '../lib/text.js';
import { formatMemberId } from '../lib/workflow-logs.js';
import { countEnded, formatCounts, formatMemberState } from '../lib/workflow-progress.js';

interface Flags extends ClusterFlags {
  limit: string;
  state?: MemberState;
  text?: string;
  step?: string;
  graph?: boolean;
}

export const command = (): Command =>
  createListCommand(
    'workflows',
    'List workflows and arrays, or show one with its tasks. cancel, retry, explain and delete take their ids.',
  )
    .argument('[id]', 'show this one; with --json, its tasks follow on further lines')
    .option('--limit <n>', 'the maximum number of workflows, or of its tasks; 0 for all', '50')
    .addOption(
      new Option('--state <state>', 'only workflows, or tasks of one, in this state').choices(
        MEMBER_STATES,
      ),
    )
    .option('--text <text>', 'only workflows with this text in their id, labels or error')
    .addOption(
      new Option('--graph', 'show its steps, with fan-outs and long chains collapsed').conflicts([
        'state',
        'step',
      ]),
    )
    .option('--step <id>', 'only the tasks of this step of its graph')
    .action(async (id: string | undefined, flags: Flags) => {
      const max = parseInteger(flags.limit, '--limit', 0, 1_000_000_000);
      await withClient(flags, (client) =>
        id === undefined
          ? list(client, max, flags)
          : show(client, parseId(id, 'workflow'), max, flags),
      );
    });

/** Prints the first `max` items as JSON or, with `format`, as text. */
async function printFirst<Item>(
  items: AsyncIterable<Item>,
  max: number,
  { json }: Flags,
  format: (items: Item[]) => string,
): Promise<number> {
  const found: Item[] = [];
  let hasMore = false;
  for await (const item of items) {
    hasMore = max !== 0 && found.length === max;
    if (hasMore) break;
    found.push(item);
  }
  if (json === true) for (const item of found) printJson(item);
  else if (found.length > 0) print(format(found));
  if (hasMore) printStderr(`the first ${max}; --limit 0 for all`);
  return found.length;
}

async function list(client: Client, max: number, flags: Flags): Promise<void> {
  const { state, text, step, graph } = flags;
  if (state === 'skipped' || state === 'purged' || step !== undefined || graph === true)
    throw new UsageError('this option is for the tasks of one workflow: give its id');
  const filter = { ...(state && { state }), ...(text && { text }) };
  const count = await printFirst(client.workflows(filter), max, flags, (views) =>
    formatTable(
      [
        { title: 'ID' },
        { title: 'STATE' },
        { title: 'ENDED', align: 'right' },
        { title: 'AGE', align: 'right' },
        { title: 'TASKS', shrinks: true },
      ],
      views.map((view) => [
        view.id,
        colorizeState(view.state),
        `${formatCount(countEnded(view))}/${formatCount(view.size)}`,
        formatDuration(clusterNowMs() - view.submittedAt),
        formatCounts(view),
      ]),
    ),
  );
  if (count === 0 && flags.json !== true)
    printStderr((state ?? text) === undefined ? 'no workflows or arrays yet' : 'no such workflows');
}

async function show(client: Client, id: string, max: number, flags: Flags): Promise<void> {
  const { state, step, text } = flags;
  if (text !== undefined) throw new UsageError('--text is for the list of workflows: give no id');
  const view = await client.getWorkflow(id);
  if (flags.json === true) printJson(view);
  else print(`${formatWorkflow(view)}\n`);
  if (flags.graph === true) {
    const { steps } = await client.getWorkflowGraph(id);
    if (flags.json === true) for (const each of steps) printJson(each);
    else print(formatSteps(steps));
    return;
  }
  const filter = { ...(state && { state }), ...(step && { step }) };
  await printFirst(client.workflowTasks(id, filter), max, flags, (tasks) =>
    formatTable(
      [
        { title: 'ID' },
        { title: 'STATE' },
        { title: 'NODE' },
        { title: 'TOOK', align: 'right' },
        { title: 'CAUSE' },
        { title: 'DEPENDS ON', shrinks: true, maxWidth: 200 },
      ],
      tasks.map((task) => [
        formatMemberId(task),
        formatMemberState(task),
        task.nodeId ?? '-',
        task.startedAt === null
          ? '-'
          : formatDuration((task.finishedAt ?? clusterNowMs()) - task.startedAt),
        task.causedBy ?? '-',
        formatDependencies(task.dependsOn) || '-',
      ]),
    ),
  );
}

const formatSteps = (steps: readonly WorkflowStep[]): string =>
  formatTable(
    [
      { title: 'STEP' },
      { title: 'TYPE' },
      { title: 'TASKS' },
      { title: 'DEPENDS ON', shrinks: true, maxWidth: 200 },
    ],
    steps.map((step) => [
      step.id,
      step.type,
      formatCounts(step),
      formatDependencies(step.dependsOn) || '-',
    ]),
  );

function formatWorkflow(view: WorkflowView): string {
  const { array, finishedAt, submittedAt, error, notRetried } = view;
  const isStopping = view.cancelRequested && finishedAt === null;
  const rows: [string, string | false | null][] = [
    [array === null ? 'workflow' : 'array', view.id],
    ['state', colorizeState(view.state) + (isStopping ? ' (cancel requested)' : '')],
    ['indexes', array && view.size > 0 && `${array.from}-${array.to}`],
    ['max parallel', array?.maxParallel?.toString() ?? null],
    ['tasks', `${formatCount(view.size)}: ${formatCounts(view)}`],
    ['depends on', formatDependencies(view.dependsOn)],
    ['unique key', view.uniqueKey && sanitize(view.uniqueKey)],
    ['fail fast', view.failFast && 'yes'],
    ['labels', formatLabels(view.labels)],
    ['submitted', formatTime(submittedAt)],
    ['finished', finishedAt !== null && formatTime(finishedAt)],
    ['error', error && sanitize(error)],
    ['not retried', notRetried > 0 && `${formatCount(notRetried)}; quorate retry TASK says why`],
  ];
  return formatFields(rows.filter((row): row is [string, string] => Boolean(row[1])));
}
