import { type Command, Option } from 'commander';
import type { Client } from '../../client/client.ts';
import { MEMBER_STATES, type MemberState } from '../../model/workflow.ts';
import type {
  WorkflowStage,
  WorkflowTask,
  WorkflowView,
} from '../../protocol/schemas/workflows.ts';
import { formatMemberInput, formatOwnError } from '../../protocol/text/members.ts';
import { UsageError } from '../../terminal/exit.ts';
import {
  colorizeState,
  formatCount,
  formatDuration,
  formatTime,
  printList,
  printResult,
  printStderr,
} from '../../terminal/output.ts';
import { sanitize } from '../../terminal/text.ts';
import { clusterNowMs } from '../lib/cluster-clock.ts';
import { type ClusterFlags, createListCommand, withClient } from '../lib/command.ts';
import { parseId, parseLimit } from '../lib/flags/parse.ts';
import { printFirst } from '../lib/list-command.ts';
import { formatDependencies, formatLabels, formatNoNode } from '../lib/text/describe.ts';
import { column, formatFields, formatItems, numberColumn } from '../lib/text/table.ts';
import { formatMemberId } from '../lib/workflows/logs.ts';
import { countEnded, formatCounts, formatMemberState } from '../lib/workflows/progress.ts';

interface Flags extends ClusterFlags {
  limit: string;
  state?: MemberState | 'unfinished';
  text?: string;
  stage?: string;
  graph?: boolean;
}

export const command = (): Command =>
  createListCommand(
    'workflows',
    'You can pass the id of a workflow or array to cancel, retry, explain and delete. The workflows that hold the children of a handler are listed only with --json.',
  )
    .argument('[id]', 'show this workflow. With --json, its tasks follow on further lines')
    .option(
      '--limit <n>',
      'the maximum number of workflows to list, or of tasks when you show one workflow; 0 for all',
      '50',
    )
    .addOption(
      new Option(
        '--state <state>',
        'only workflows in this state, or only tasks in this state when you show one workflow',
      ).choices([...MEMBER_STATES, 'unfinished']),
    )
    .option('--text <text>', 'only workflows with this text in their id, labels or error')
    .addOption(
      new Option(
        '--graph',
        'show the stages of the workflow, with fan-outs and long chains collapsed',
      ).conflicts(['state', 'stage', 'limit']),
    )
    .option('--stage <id>', "only the tasks in this stage of the workflow's graph")
    .action(async (id: string | undefined, flags: Flags) => {
      const max = parseLimit(flags.limit);
      const hasMore = await withClient(flags, (client) =>
        id === undefined
          ? list(client, max, flags)
          : show(client, parseId(id, 'workflow'), max, flags),
      );
      if (hasMore) printStderr(`the first ${max}; --limit 0 for all`);
    });

/** Returns whether there are more than `max`. */
async function list(client: Client, max: number, flags: Flags): Promise<boolean> {
  const { state, text, stage, graph } = flags;
  const isStateOfTask = state === 'skipped' || state === 'purged';
  if (isStateOfTask || stage !== undefined || graph === true)
    throw new UsageError('this option is for the tasks of one workflow: give its id');

  const filter = { ...(state && { state }), ...(text && { text }) };
  const hasFilter = state !== undefined || text !== undefined;
  const ifEmpty = hasFilter ? 'no such workflows' : 'no workflows or arrays yet';
  const query = flags.json === true ? filter : { ...filter, omitChildren: true };
  return printFirst(flags, client.workflows.list(query), max, formatWorkflows, ifEmpty);
}

const formatWorkflows = (views: readonly WorkflowView[]): string =>
  formatItems(views, [
    column('ID', (view) => view.id),
    column('STATE', (view) => colorizeState(view.state)),
    numberColumn('ENDED', (view) => `${formatCount(countEnded(view))}/${formatCount(view.size)}`),
    numberColumn('AGE', (view) => formatDuration(clusterNowMs() - view.submittedAt)),
    column('TASKS', formatCounts, { shrinks: true }),
  ]);

/** Prints one workflow and its tasks. Returns whether the workflow has more than `max` tasks. */
async function show(client: Client, id: string, max: number, flags: Flags): Promise<boolean> {
  const { state, stage, text } = flags;
  if (text !== undefined) throw new UsageError('--text is for the list of workflows: give no id');

  const view = await client.workflows.get(id);
  printResult(flags, view, () => `${formatWorkflow(view)}\n`);

  if (flags.graph === true) {
    const { stages } = await client.workflows.getGraph(id);
    printList(flags, stages, formatStages);
    return false;
  }

  const filter = { ...(state && { state }), ...(stage && { stage }) };
  return printFirst(flags, client.workflows.listTasks(id, filter), max, (tasks) =>
    formatItems(tasks, [
      column('ID', formatMemberId),
      column('STATE', formatMemberState),
      // The cell depends only on why the task waits, and not on `state`.
      column('NODE', (task) => task.nodeId ?? formatNoNode({ ...task, state: 'pending' })),
      numberColumn('TOOK', ({ startedAt, finishedAt }) =>
        startedAt === null ? '-' : formatDuration((finishedAt ?? clusterNowMs()) - startedAt),
      ),
      column('CAUSE', (task) => task.causedBy ?? '-'),
      DEPENDS_ON,
      ...(tasks.some(formatMemberInput) ? [INPUT] : []),
      ...(tasks.some(formatOwnError) ? [ERROR] : []),
    ]),
  );
}

const INPUT = column<WorkflowTask>('INPUT', (task) => sanitize(formatMemberInput(task)) || '-', {
  maxWidth: 40,
});
const ERROR = column<WorkflowTask>('ERROR', (task) => sanitize(formatOwnError(task)) || '-', {
  shrinks: true,
  maxWidth: 200,
});

const DEPENDS_ON = column<Pick<WorkflowStage, 'dependsOn'>>(
  'DEPENDS ON',
  ({ dependsOn }) => formatDependencies(dependsOn) || '-',
  { shrinks: true, maxWidth: 200 },
);

const formatStages = (stages: readonly WorkflowStage[]): string =>
  formatItems(stages, [
    column('STAGE', (stage) => stage.id),
    column('TYPE', (stage) => stage.type),
    column('TASKS', formatCounts),
    DEPENDS_ON,
  ]);

function formatWorkflow(view: WorkflowView): string {
  const { array, finishedAt, submittedAt, error, notRetried } = view;
  const isStopping = view.cancelRequested && finishedAt === null;
  // A row whose value is false, null or empty is left out.
  const rows: [string, string | false | null][] = [
    [array === null ? 'workflow' : 'array', view.id],
    ['state', colorizeState(view.state) + (isStopping ? ' (cancel requested)' : '')],
    ['children of', view.parentId ?? null],
    ['indexes', array && view.size > 0 && `${array.from}-${array.to}`],
    ['max parallel', array?.maxParallel?.toString() ?? null],
    ['tasks', `${formatCount(view.size)}: ${formatCounts(view)}`],
    ['depends on', formatDependencies(view.dependsOn)],
    ['unique key', view.uniqueKey && sanitize(view.uniqueKey)],
    ['fail fast', view.failFast && 'yes'],
    ['labels', formatLabels(view.labels)],
    ['submitted', formatTime(submittedAt)],
    ['started by', view.startedBy !== undefined && `${view.startedBy}, by hand`],
    ['finished', finishedAt !== null && formatTime(finishedAt)],
    ['error', error && sanitize(error)],
    ['not retried', notRetried > 0 && `${formatCount(notRetried)}; quorate retry TASK says why`],
  ];
  return formatFields(rows.filter((row): row is [string, string] => Boolean(row[1])));
}
