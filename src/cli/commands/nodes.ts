import { type Command, Option } from 'commander';
import type { Client } from '../../client/client.ts';
import { waitUntilDrained } from '../../client/drain-node.ts';
import { NODE_ORDERS, type NodeOrder } from '../../model/nodes/sort-order.ts';
import { pluralize } from '../../model/text/counts.ts';
import { shell } from '../../model/text/shell.ts';
import type { NodeView } from '../../protocol/schemas/nodes.ts';
import {
  describeOnlyCopies,
  hasKeptDeadline,
  listHeldServices,
} from '../../protocol/text/nodes.ts';
import { systemClock } from '../../shared/clock.ts';
import { EXIT, ExitError } from '../../terminal/exit.ts';
import {
  continueOnOutputError,
  formatMemory,
  formatTime,
  print,
  printJson,
  printList,
  printResult,
  printStderr,
} from '../../terminal/output.ts';
import { sanitize } from '../../terminal/text.ts';
import { clusterNowMs } from '../lib/cluster-clock.ts';
import {
  CHANGES_STAY,
  type ClusterFlags,
  createChangeCommand,
  createClusterCommand,
  createListCommand,
  forEachId,
  tryRead,
  withClient,
} from '../lib/command.ts';
import { confirm } from '../lib/confirm.ts';
import { parseDurationFlag, parseId, parseOptional } from '../lib/flags/parse.ts';
import { refuseFlags } from '../lib/flags/unused-flags.ts';
import { formatRunTimes } from '../lib/queues/task-times.ts';
import { formatNodeFailures, formatNodeTable } from '../lib/text/describe.ts';

interface ListFlags extends ClusterFlags {
  readonly text?: string;
  readonly order?: NodeOrder;
}

interface DrainFlags extends ClusterFlags {
  readonly deadline?: string;
  readonly wait?: boolean;
}

export function command(): Command {
  const nodes = createListCommand('nodes', 'A node is the place where one worker runs tasks.')
    .argument('[id]', 'show only this node, with its run times and its latest failures')
    .option('--text <words>', 'list only nodes with these words in their id, state or labels')
    .addOption(
      new Option(
        '--order <key>',
        'sort the list by this key. A leading minus sorts in descending order',
      ).choices(NODE_ORDERS),
    )
    .action(async (nodeId: string | undefined, flags: ListFlags, self: Command) => {
      if (nodeId !== undefined)
        refuseFlags(self, ['--text', '--order'], 'is for the list of nodes: give no id');

      const { text, order } = flags;
      await withClient(flags, async (client) => {
        const found =
          nodeId === undefined
            ? await client.nodes.list({ ...(text && { text }), ...(order && { order }) })
            : [await client.nodes.get(parseId(nodeId, 'node'))];
        const ifEmpty = text ? 'no node matches' : "no nodes yet; start one with 'quorate worker'";
        printList(flags, found, nodeId === undefined ? formatNodes : formatDetails, ifEmpty);
      });
    });
  nodes.addCommand(drain());
  nodes.addCommand(
    createChangeCommand(
      'node',
      'undrain',
      'Assign tasks to the node again.',
      (client, nodeId) => client.nodes.undrain(nodeId),
      'gets tasks again',
    ),
  );
  nodes.addCommand(remove());
  return nodes;
}

function remove(): Command {
  const command: Command = createChangeCommand(
    'node',
    'delete',
    'Delete a node, revoke its certificate and free its name. The attempts on the node are lost at once, and their tasks will run on other nodes.',
    (client, nodeId) => deleteNode(client, nodeId, command.opts()),
    'is deleted',
  );
  return command.option('--yes', 'do not ask for confirmation in a terminal if a node has volumes');
}

async function deleteNode(client: Client, nodeId: string, flags: { yes?: boolean }): Promise<void> {
  const volumes = await listVolumeNames(client, nodeId);
  if (volumes.length > 0) {
    printStderr(describeOnlyCopies(nodeId, volumes));
    // The volumes stay on the machine's disk, so a script gets only the warning.
    const isAgreed = !process.stdin.isTTY || (await confirm(`Delete node ${nodeId}?`, flags));
    if (!isAgreed) throw new ExitError(EXIT.failed);
  }

  await client.nodes.delete(nodeId);
}

/** The names are only for a warning, so a failure to read them does not stop the command. */
async function listVolumeNames(client: Client, nodeId: string): Promise<string[]> {
  const volumes = (await tryRead(client.volumes.list())) ?? [];
  return volumes.filter((volume) => volume.nodeId === nodeId).map(({ name }) => name);
}

function drain(): Command {
  return createClusterCommand('drain', 'Assign no new tasks to the node. Running tasks continue.')
    .argument('<id...>', 'the nodes')
    .option(
      '--deadline <duration>',
      'after this time, stop the remaining tasks and run them elsewhere. To postpone the deadline of an earlier drain, undrain the node first',
    )
    .option(
      '--wait',
      'wait until the nodes are empty, and fail if a task would stay on one of them forever',
    )
    .action(async (nodeIds: string[], flags: DrainFlags) => {
      continueOnOutputError(CHANGES_STAY);
      const deadline = parseOptional(parseDurationFlag, flags.deadline, '--deadline');
      const requested = nodeIds.map((id) => parseId(id, 'node'));

      await withClient(flags, async (client) => {
        // Drain all nodes before waiting for any, or tasks would move from one of them to the next.
        await forEachId(requested, (id) => beginDrain(client, id, deadline, flags));
        if (flags.wait === true) await forEachId(requested, (id) => awaitDrain(client, id, flags));
      });
    });
}

/** Drains the node, and tells the user about anything that cannot leave it. */
async function beginDrain(
  client: Client,
  nodeId: string,
  deadline: number | undefined,
  flags: DrainFlags,
): Promise<void> {
  const before = deadline === undefined ? null : await client.nodes.get(nodeId);
  const node = await client.nodes.drain(nodeId, { deadline });
  if (flags.json !== true) print(`${nodeId} gets no new tasks${describeDeadline(node)}`);
  else if (flags.wait !== true) printJson(node);

  if (before !== null && hasKeptDeadline(before, node))
    printStderr(
      `warning: --deadline has no effect, because an earlier deadline of ${nodeId} holds: ${formatTime(node.drainDeadline)}. To postpone it, run ${shell`quorate nodes undrain ${nodeId}`}, and drain the node again`,
    );

  for (const name of await listVolumeNames(client, nodeId))
    printStderr(`volume ${name} stays on ${nodeId}: what needs it waits for the node`);

  // With --wait, `awaitDrain` reports what holds the drain up.
  const drained = flags.wait === true ? null : await tryRead(client.nodes.get(nodeId));
  for (const text of drained === null ? [] : describeHeldServices(drained)) printStderr(text);
}

const describeHeldServices = (node: NodeView): string[] =>
  listHeldServices(node).map(([id, text]) => sanitize(`Service ${id} ${text}`));

/** The deadline that holds may be that of an earlier drain. */
function describeDeadline({ drainDeadline }: NodeView): string {
  if (drainDeadline === 0) return '';
  return `. Its remaining tasks will be stopped at ${formatTime(drainDeadline)}`;
}

async function awaitDrain(client: Client, nodeId: string, flags: DrainFlags): Promise<void> {
  const draining = await client.nodes.get(nodeId);
  const drained = await waitUntilDrained(client, systemClock, draining, {
    onProgress(node) {
      printStderr(`${nodeId}: ${pluralize(node.tasks, 'task')} left`);
      if (node.blockedServices) for (const text of describeHeldServices(node)) printStderr(text);
    },
  });
  printResult(flags, drained, `${nodeId} is empty`);
}

const formatNodes = (nodes: readonly NodeView[]): string => formatNodeTable(nodes, clusterNowMs());

const formatDetails = (nodes: readonly NodeView[]): string =>
  [formatNodes(nodes), ...nodes.flatMap(listDetails)].join('\n\n');

/** The paragraphs and tables that follow the row of a single node. */
function listDetails(node: NodeView): string[] {
  const { quarantine, crashes, usage, runTimes = [], lastFailures = [] } = node;
  const parts: string[] = [];
  if (node.drainDeadline > 0)
    parts.push(`The drain will stop the remaining tasks at ${formatTime(node.drainDeadline)}.`);
  parts.push(...describeHeldServices(node));
  if (quarantine !== undefined)
    parts.push(
      `A quarantine keeps ${pluralize(quarantine.idleSlots, 'slot')} idle: task ${quarantine.taskId} may have crashed its worker, and must run alone until ${formatTime(quarantine.until)} at the latest.`,
    );
  if (crashes !== undefined)
    parts.push(
      `The worker has crashed ${pluralize(crashes.count, 'time')}, most recently at ${formatTime(crashes.lastAt)}.`,
    );
  if (usage?.worker !== undefined) {
    const { memoryMiB, heapMiB, heapLimitMiB } = usage.worker;
    parts.push(
      `The worker's process uses ${formatMemory(memoryMiB)} of memory. Its JavaScript heap holds ${formatMemory(heapMiB)}, and is limited to ${formatMemory(heapLimitMiB)}.`,
    );
  }

  if (runTimes.length > 0) parts.push(formatRunTimes(runTimes));
  if (lastFailures.length > 0) parts.push(formatNodeFailures(lastFailures, clusterNowMs()));
  return parts;
}
