import type { Command } from 'commander';
import { sleep, systemClock } from '../../clock.js';
import type { Overview } from '../../protocol/overview-schemas.js';
import { type ClusterFlags, clusterVerb, withClient } from '../lib/command.js';
import { errorLine } from '../lib/exit.js';
import { columns, count, isTerminal, paint, paintState, print, printJson } from '../lib/output.js';
import { table } from '../lib/table.js';

interface Flags extends ClusterFlags {
  readonly once?: boolean;
}

const REFRESH_MS = 2000;
const HOUR_STEPS = 60;
const WIDTH_MAX = 120;
/** The number of rows without a terminal. */
const ROWS = 40;
/** q, Ctrl-C and Ctrl-D, as a terminal in raw mode sends them. */
const LEAVING = ['q', '\u0003', '\u0004'];
/** Switches to the alternate screen and hides the cursor, and back. */
const ENTER = '\u001b[?1049h\u001b[?25l';
const LEAVE = '\u001b[?25h\u001b[?1049l';
const HOME = '\u001b[H';
const REST_OF_LINE = '\u001b[K';
const REST_OF_SCREEN = '\u001b[J';

export const command = (): Command =>
  clusterVerb(
    'top',
    'Show the live state of the cluster: problems, tasks, managers and nodes. q or Ctrl-C ends it.',
  )
    .option('--once', 'print the state once; the default if stdout is not a terminal')
    .action(async (flags: Flags) => {
      await withClient(flags, async (client) => {
        if (flags.json === true) return printJson(await client.overview());
        if (flags.once === true || !isTerminal(process.stdout))
          return print(topText(await client.overview(), columns(process.stdout), ROWS).join('\n'));
        const screen = new Screen();
        try {
          let lines: string[] = [];
          while (!screen.left) {
            const failed = await client.overview().then(
              (overview) => {
                lines = topText(overview, columns(process.stdout), process.stdout.rows);
                return null;
              },
              (error: unknown) => errorLine(error),
            );
            if (!screen.left)
              screen.show(
                failed === null
                  ? lines
                  : [paint(process.stdout, 'yellow', `not live: ${failed}`), ...lines.slice(1)],
              );
            await Promise.race([sleep(systemClock, REFRESH_MS), screen.over]);
          }
        } finally {
          screen.close();
        }
      });
    });

/** Takes over the terminal, and restores it at the end. */
class Screen {
  left = false;
  readonly over: Promise<void>;

  constructor() {
    this.over = new Promise((resolve) => {
      const leave = (): void => {
        this.left = true;
        resolve();
      };
      process.once('SIGINT', leave).once('SIGTERM', leave);
      if (!isTerminal(process.stdin as never)) return;
      process.stdin.setRawMode(true);
      process.stdin.on('data', (keys) => {
        if (LEAVING.some((key) => String(keys).includes(key))) leave();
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
export function topText(
  { cluster, managers, nodes, finished, alerts }: Overview,
  width: number,
  rows: number,
): string[] {
  const wide = Math.min(width, WIDTH_MAX);
  const bold = (text: string): string => paint(process.stdout, 'bold', text);
  const leader = cluster.managers.find(({ serverId }) => serverId === cluster.leader)?.name;
  const { tasks } = cluster;
  const lines = [
    `${bold(cluster.clusterId)}  ${leader === undefined ? paint(process.stdout, 'red', 'no manager leads') : `${leader} leads ${count(cluster.managers.length)} managers`}`,
    '',
    `running ${bold(count(tasks.running + tasks.assigned))}   waiting ${bold(count(tasks.pending))}   in the last hour: succeeded ${bold(count(sum(finished.succeeded.slice(-HOUR_STEPS))))}, failed ${bold(count(sum(finished.failed.slice(-HOUR_STEPS))))}`,
    '',
    ...(alerts.length === 0
      ? [paint(process.stdout, 'green', 'No problems.')]
      : alerts.map(
          ({ level, text }) =>
            `${paint(process.stdout, level === 'bad' ? 'red' : 'yellow', level === 'bad' ? '!!' : ' !')} ${text.slice(0, wide - 3)}`,
        )),
    '',
    `succeeded  ${sparkline(finished.succeeded, wide - 28)}  last 6 hours`,
    `failed     ${sparkline(finished.failed, wide - 28)}`,
    '',
    table(
      [{ title: 'MANAGER' }, { title: 'ROLE' }, { title: 'BEHIND', align: 'right' }],
      managers?.map(({ name, role, lag }) => [
        name,
        paintState(role),
        lag === null ? '-' : count(lag),
      ]) ?? cluster.managers.map(({ name, role }) => [name, paintState(role), '-']),
      wide,
    ),
    '',
  ].flatMap((line) => line.split('\n'));
  const fullest = nodes.ids.map((id, at) => ({
    id,
    state: nodes.states[at],
    tasks: nodes.tasks[at] ?? 0,
    utilization: nodes.utilization[at] ?? 0,
  }));
  fullest.sort((a, b) => b.utilization - a.utilization || b.tasks - a.tasks || (a.id < b.id ? -1 : 1));
  const room = Math.max(1, rows - lines.length - 2);
  const shown = fullest.slice(0, room);
  lines.push(
    ...table(
      [
        { title: 'NODE', shrinks: true },
        { title: 'STATE' },
        { title: 'TASKS', align: 'right' },
        { title: 'FULL', align: 'right' },
        { title: '' },
      ],
      shown.map(({ id, state, tasks: held, utilization }) => [
        id,
        paintState(STATES[state as keyof typeof STATES]),
        count(held),
        `${utilization}%`,
        bar(utilization),
      ]),
      wide,
    ).split('\n'),
  );
  if (fullest.length > shown.length) lines.push(`and ${count(fullest.length - shown.length)} more`);
  return lines;
}

const STATES = { r: 'ready', d: 'draining', l: 'lost' } as const;
const bar = (percent: number): string => '█'.repeat(Math.round(percent / 10)).padEnd(10, '░');

const LEVELS = ' ▁▂▃▄▅▆▇█';

/**
 * Draws the counts as bars. Joins steps so that they fit into `width`. A count above 0 is always
 * visible.
 */
export function sparkline(counts: readonly number[], width: number): string {
  const join = Math.ceil(counts.length / Math.max(1, Math.min(width, 72)));
  const bars = Array.from({ length: Math.ceil(counts.length / join) }, (_, at) =>
    sum(counts.slice(at * join, (at + 1) * join)),
  );
  const most = Math.max(1, ...bars);
  return bars
    .map((value) => LEVELS[value === 0 ? 0 : Math.max(1, Math.round((value / most) * 8))])
    .join('');
}
