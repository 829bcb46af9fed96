import type { Command } from 'commander';
import { sleep, systemClock } from '../../shared/clock.js';
import type { Overview } from '../../protocol/schemas/overview.js';
import { type ClusterFlags, createClusterCommand, withClient } from '../lib/command.js';
import { formatError } from '../lib/exit.js';
import {
  terminalWidth,
  formatCount,
  formatDuration,
  isTerminal,
  colorize,
  colorizeState,
  print,
  printJson,
} from '../lib/output.js';
import { formatQueuesBriefly } from '../lib/queue-table.js';
import { formatTable, column, formatItems, type ItemColumn, numberColumn } from '../lib/table.js';

interface Flags extends ClusterFlags {
  readonly once?: boolean;
}

const REFRESH_MS = 2000;
const HOUR_MS = 3_600_000;
const HOUR_STEPS = 60;
const MAX_WIDTH = 120;
/** The number of rows without a terminal. */
const ROWS = 40;
/** q, Ctrl-C and Ctrl-D, as a terminal in raw mode sends them. */
const QUIT_KEYS = ['q', '\u0003', '\u0004'];
/** Switches to the alternate screen and hides the cursor, and back. */
const ENTER = '\u001b[?1049h\u001b[?25l';
const LEAVE = '\u001b[?25h\u001b[?1049l';
const HOME = '\u001b[H';
const REST_OF_LINE = '\u001b[K';
const REST_OF_SCREEN = '\u001b[J';

export const command = (): Command =>
  createClusterCommand(
    'top',
    'Show the live state of the cluster: problems, tasks, managers, queues and nodes. q or Ctrl-C ends it.',
  )
    .option('--once', 'print the state once; the default if stdout is not a terminal')
    .action(async (flags: Flags) => {
      await withClient(flags, async (client) => {
        if (flags.json === true) return printJson(await client.overview());
        if (flags.once === true || !isTerminal(process.stdout))
          return print(
            formatTop(await client.overview(), terminalWidth(process.stdout), ROWS).join('\n'),
          );
        const screen = new Screen();
        try {
          let lines: string[] = [];
          while (!screen.hasQuit) {
            const failed = await client.overview().then(
              (overview) => {
                lines = formatTop(overview, terminalWidth(process.stdout), process.stdout.rows);
                return null;
              },
              (error: unknown) => formatError(error),
            );
            if (!screen.hasQuit)
              screen.show(
                failed === null
                  ? lines
                  : [colorize(process.stdout, 'yellow', `not live: ${failed}`), ...lines.slice(1)],
              );
            await Promise.race([sleep(systemClock, REFRESH_MS), screen.quit]);
          }
        } finally {
          screen.close();
        }
      });
    });

/** Takes over the terminal, and restores it at the end. */
class Screen {
  hasQuit = false;
  readonly quit: Promise<void>;

  constructor() {
    this.quit = new Promise((resolve) => {
      const leave = (): void => {
        this.hasQuit = true;
        resolve();
      };
      process.once('SIGINT', leave).once('SIGTERM', leave);
      if (!isTerminal(process.stdin as never)) return;
      process.stdin.setRawMode(true);
      process.stdin.on('data', (keys) => {
        if (QUIT_KEYS.some((key) => String(keys).includes(key))) leave();
      });
    });
    process.stdout.write(ENTER);
  }

  show(lines: readonly string[]): void {
    process.stdout.write(
      `${HOME}${lines.map((line) => line + REST_OF_LINE).join('\r\n')}${REST_OF_SCREEN}`,
    );
  }

  close(): void {
    process.stdout.write(LEAVE);
    if (!isTerminal(process.stdin as never)) return;
    process.stdin.setRawMode(false);
    process.stdin.pause();
  }
}

const sum = (counts: readonly number[]): number => counts.reduce((all, each) => all + each, 0);

/** The lines of the screen, with as many nodes as fit, fullest first. */
export function formatTop(
  { at, cluster, managers, nodes, finished, alerts, queues }: Overview,
  width: number,
  rows: number,
): string[] {
  const columns = Math.min(width, MAX_WIDTH);
  const bold = (text: string): string => colorize(process.stdout, 'bold', text);
  const leader = cluster.managers.find(({ serverId }) => serverId === cluster.leader)?.name;
  const { tasks } = cluster;
  const countedMs = at - finished.completeSince;
  const lines = [
    `${bold(cluster.clusterName ?? cluster.clusterId)}  ${leader === undefined ? colorize(process.stdout, 'red', 'no manager leads') : `${leader} leads ${formatCount(cluster.managers.length)} managers`}`,
    '',
    Object.entries({
      running: tasks.running + tasks.assigned,
      ...queues.pending,
    })
      .map(([name, count]) => `${name} ${bold(formatCount(count))}`)
      .join('   '),
    `in the last ${countedMs < HOUR_MS ? formatDuration(countedMs) : 'hour'}: succeeded ${bold(formatCount(sum(finished.succeeded.slice(-HOUR_STEPS))))}, failed ${bold(formatCount(sum(finished.failed.slice(-HOUR_STEPS))))}`,
    '',
    ...(alerts.length === 0
      ? [colorize(process.stdout, 'green', 'No problems.')]
      : alerts.map(
          ({ level, text }) =>
            `${colorize(process.stdout, level === 'bad' ? 'red' : 'yellow', level === 'bad' ? '!!' : ' !')} ${text.slice(0, columns - 3)}`,
        )),
    '',
    `succeeded  ${sparkline(finished.succeeded, columns - 28)}  last 6 hours`,
    `failed     ${sparkline(finished.failed, columns - 28)}`,
    '',
    formatTable(
      [{ title: 'MANAGER' }, { title: 'ROLE' }, { title: 'LAG', align: 'right' }],
      managers?.map(({ name, role, lag }) => [
        name,
        colorizeState(role),
        lag === null ? '-' : formatCount(lag),
      ]) ?? cluster.managers.map(({ name, role }) => [name, colorizeState(role), '-']),
      columns,
    ),
    '',
  ].flatMap((line) => line.split('\n'));
  // Queues get at most half of the rows that are left.
  const listed = queues.listed.slice(0, Math.max(0, (rows - lines.length - 4) >> 1));
  if (listed.length > 0) lines.push(...formatQueuesBriefly(listed, columns).split('\n'), '');
  const fullest = nodes.ids.map((id, index) => ({
    id,
    state: nodes.states[index],
    tasks: nodes.tasks[index] ?? 0,
    utilization: nodes.utilization[index] ?? 0,
  }));
  fullest.sort(
    (a, b) => b.utilization - a.utilization || b.tasks - a.tasks || (a.id < b.id ? -1 : 1),
  );
  const maxRows = Math.max(1, rows - lines.length - 2);
  const shown = fullest.slice(0, maxRows);
  const nodeColumns: ItemColumn<(typeof shown)[number]>[] = [
    column('NODE', (node) => node.id, { shrinks: true }),
    column('STATE', (node) => colorizeState(STATES[node.state as keyof typeof STATES])),
    numberColumn('TASKS', (node) => formatCount(node.tasks)),
    numberColumn('FULL', (node) => `${node.utilization}%`),
    column('', (node) => bar(node.utilization)),
  ];
  lines.push(...formatItems(shown, nodeColumns, columns).split('\n'));
  if (fullest.length > shown.length)
    lines.push(`and ${formatCount(fullest.length - shown.length)} more`);
  return lines;
}

const STATES = { r: 'ready', d: 'draining', l: 'lost' } as const;
const bar = (percent: number): string => '█'.repeat(Math.round(percent / 10)).padEnd(10, '░');

const LEVELS = ' ▁▂▃▄▅▆▇█';

/** Draws the counts as bars, merged to fit into `width`. A count above 0 is always visible. */
export function sparkline(counts: readonly number[], width: number): string {
  const join = Math.ceil(counts.length / Math.max(1, Math.min(width, 72)));
  const bars = Array.from({ length: Math.ceil(counts.length / join) }, (_, index) =>
    sum(counts.slice(index * join, (index + 1) * join)),
  );
  const max = Math.max(1, ...bars);
  return bars
    .map((value) => LEVELS[value === 0 ? 0 : Math.max(1, Math.round((value / max) * 8))])
    .join('');
}
