/** The list of all commands of `quorate`, and the text of `quorate --help`. */
import type { Command } from 'commander';

export interface CommandEntry {
  readonly name: string;
  /** Other names. The help shows the first. */
  readonly aliases?: readonly string[];
  /** The command and its subcommands belong to the preview (docs/stability.md). */
  readonly preview?: true;
  /** The line in `quorate --help`, which is also the first sentence of the command's own help. */
  readonly summary: string;
  /** The description of the loaded command has only the details that follow the summary. */
  load(): Promise<{ command(): Command }>;
}

/** Loads a command, and puts its summary in front of its description. */
export async function loadCommand({ summary, load }: CommandEntry): Promise<Command> {
  const command = (await load()).command();
  const sentence = `${summary.charAt(0).toUpperCase()}${summary.slice(1)}.`;
  return command.description(`${sentence} ${command.description()}`);
}

/** The commands, by what users do with them. Only the command that is used is loaded. */
export const GROUPS: Readonly<Record<string, readonly CommandEntry[]>> = {
  'Get started:': [
    {
      name: 'agent',
      summary: 'run a manager and a worker together',
      load: () => import('./commands/agent.ts'),
    },
    {
      name: 'dev',
      summary: 'run a whole cluster on this machine, until Ctrl-C',
      load: () => import('./commands/dev.ts'),
    },
    {
      name: 'login',
      summary: 'store the address and token of a cluster',
      load: () => import('./commands/login.ts'),
    },
    {
      name: 'logout',
      summary: 'delete a stored login',
      load: () => import('./commands/logout.ts'),
    },
    {
      name: 'completion',
      summary: 'print a completion script for bash, zsh or fish',
      load: () => import('./commands/completion.ts'),
    },
  ],
  'Run work:': [
    {
      name: 'run',
      summary: 'submit a task, print its output, and exit with its code',
      load: () => import('./commands/run.ts'),
    },
    {
      name: 'submit',
      summary: 'submit one task or many, without waiting for them',
      load: () => import('./commands/submit.ts'),
    },
    {
      name: 'wait',
      summary: 'follow a task, array or workflow, and exit with its code',
      load: () => import('./commands/wait.ts'),
    },
    {
      name: 'apply',
      summary: 'create or change the services, queues and schedules of a file',
      load: () => import('./commands/apply.ts'),
    },
  ],
  'See what happens:': [
    {
      name: 'status',
      summary: 'show the state of the cluster, its managers and its alerts',
      load: () => import('./commands/status.ts'),
    },
    {
      name: 'dashboard',
      summary: 'open the dashboard in a browser',
      load: () => import('./commands/dashboard.ts'),
    },
    {
      name: 'tasks',
      aliases: ['ls', 'list'],
      summary: 'list tasks, or show one task with its attempts and output',
      load: () => import('./commands/list.ts'),
    },
    {
      name: 'failures',
      summary: 'list failed and retrying tasks by error, or retry a group',
      load: () => import('./commands/failures.ts'),
    },
    {
      name: 'logs',
      summary: 'show the output of a task',
      load: () => import('./commands/logs.ts'),
    },
    {
      name: 'explain',
      summary: 'show why a task is not running',
      load: () => import('./commands/explain.ts'),
    },
    {
      name: 'stats',
      summary: 'show the CPU and memory of running tasks and services',
      load: () => import('./commands/stats.ts'),
    },
    {
      name: 'events',
      summary: 'show the events of the cluster',
      load: () => import('./commands/events.ts'),
    },
    {
      name: 'audit',
      summary: 'show who did what, and when',
      load: () => import('./commands/audit.ts'),
    },
  ],
  'Change tasks:': [
    { name: 'cancel', summary: 'cancel tasks', load: () => import('./commands/cancel.ts') },
    {
      name: 'retry',
      summary: 'run failed or cancelled tasks again',
      load: () => import('./commands/retry.ts'),
    },
    {
      name: 'rerun',
      summary: 'run a finished task again, as a new task',
      load: () => import('./commands/rerun.ts'),
    },
    {
      name: 'signal',
      summary: 'send a signal to a handler that waits for it',
      load: () => import('./commands/signal.ts'),
    },
    {
      name: 'wake',
      summary: "end a handler's sleep",
      load: () => import('./commands/wake.ts'),
    },
    {
      name: 'update',
      summary: 'change the priority or start time of pending tasks',
      load: () => import('./commands/update.ts'),
    },
    {
      name: 'delete',
      aliases: ['rm'],
      summary: 'delete finished tasks that you name or select',
      load: () => import('./commands/delete.ts'),
    },
    {
      name: 'purge',
      summary: 'delete finished tasks early, to free disk space',
      load: () => import('./commands/purge.ts'),
    },
    {
      name: 'pause',
      summary: 'stop starting tasks in the whole cluster',
      load: () => import('./commands/pause.ts'),
    },
    {
      name: 'resume',
      summary: 'start tasks again after a pause of the whole cluster',
      load: () => import('./commands/resume.ts'),
    },
  ],
  'Manage work:': [
    {
      name: 'workflows',
      summary: 'list workflows and arrays, or show one with its tasks',
      load: () => import('./commands/workflows.ts'),
    },
    {
      name: 'services',
      preview: true,
      summary: 'list, scale, restart, roll back or delete services',
      load: () => import('./commands/services.ts'),
    },
    {
      name: 'applications',
      preview: true,
      summary: 'list, inspect, roll back or delete applications',
      load: () => import('./commands/applications.ts'),
    },
    {
      name: 'secrets',
      preview: true,
      summary: 'list, set, revert or delete application secrets',
      load: () => import('./commands/secrets.ts'),
    },
    {
      name: 'volumes',
      preview: true,
      summary: 'list, create, move or delete volumes',
      load: () => import('./commands/volumes.ts'),
    },
    {
      name: 'queues',
      summary: 'list queues with their counts, set their limits, or pause them',
      load: () => import('./commands/queues.ts'),
    },
    {
      name: 'schedules',
      summary: 'list, add, delete, pause or resume schedules',
      load: () => import('./commands/schedules.ts'),
    },
  ],
  'Set up a cluster:': [
    {
      name: 'cluster',
      preview: true,
      summary: 'install, grow or upgrade a cluster over SSH',
      load: () => import('./commands/cluster.ts'),
    },
    {
      name: 'init',
      summary: 'prepare a manager that bootstraps a new cluster',
      load: () => import('./commands/init.ts'),
    },
    {
      name: 'join',
      summary: 'prepare a manager that joins a cluster',
      load: () => import('./commands/join.ts'),
    },
    { name: 'manager', summary: 'run a manager', load: () => import('./commands/manager.ts') },
    { name: 'worker', summary: 'run a worker', load: () => import('./commands/worker.ts') },
    {
      name: 'config',
      summary: 'check the configuration of a manager, worker or agent',
      load: () => import('./commands/config.ts'),
    },
    {
      name: 'channels',
      summary: 'list, add, test, mute or delete the channels that get alerts',
      load: () => import('./commands/channels.ts'),
    },
    {
      name: 'prometheus',
      summary: 'write a configuration for Prometheus',
      load: () => import('./commands/prometheus.ts'),
    },
  ],
  'Operate a cluster:': [
    {
      name: 'nodes',
      summary: 'list, drain, undrain or delete nodes',
      load: () => import('./commands/nodes.ts'),
    },
    {
      name: 'managers',
      summary: 'list, remove, promote, demote or move managers',
      load: () => import('./commands/managers.ts'),
    },
    {
      name: 'tokens',
      summary: 'list, create or revoke tokens',
      load: () => import('./commands/tokens.ts'),
    },
    {
      name: 'ca',
      summary: 'show or rotate the certificate authority',
      load: () => import('./commands/ca.ts'),
    },
    {
      name: 'settings',
      summary: 'show or change the name and the size limits of the cluster',
      load: () => import('./commands/settings.ts'),
    },
    {
      name: 'upgrade',
      summary: 'finish an upgrade of the managers',
      load: () => import('./commands/upgrade.ts'),
    },
  ],
  'Protect the data:': [
    {
      name: 'backup',
      summary: 'back up the cluster, to a file or to an S3 store',
      load: () => import('./commands/backups/backup.ts'),
    },
    {
      name: 'restore',
      summary: 'start again from a backup',
      load: () => import('./commands/backups/restore.ts'),
    },
    {
      name: 'recover',
      summary: 'start again from one manager when the majority is gone',
      load: () => import('./commands/recover.ts'),
    },
    {
      name: 'verify',
      summary: 'check that all managers have the same state',
      load: () => import('./commands/verify.ts'),
    },
  ],
};

export const COMMANDS: readonly CommandEntry[] = Object.values(GROUPS).flat();

export const PREVIEW_MARK = '(preview)';
export const formatSummary = ({ summary, preview }: CommandEntry): string =>
  preview ? `${PREVIEW_MARK} ${summary}` : summary;

export const HELP_GROUP = 'Learn more:';
export const DESCRIPTION = 'A Raft-replicated, consistent cluster manager.';
export const VERSION_HELP = 'print the version';

/** The text of `quorate --help`, in the layout of commander. */
export function overview(): string {
  const rows = (lines: readonly (readonly [string, string])[]): string =>
    lines.map(([term, text]) => `  ${term.padEnd(WIDTH)}  ${text}\n`).join('');
  const toRow = (entry: CommandEntry): [string, string] => {
    const { name, aliases } = entry;
    const term = aliases === undefined ? name : `${name}|${aliases[0]}`;
    return [term, formatSummary(entry)];
  };
  const groups = Object.entries(GROUPS).map(
    ([title, commands]) => `${title}\n${rows(commands.map(toRow))}`,
  );

  return `Usage: quorate [options] [command]

${DESCRIPTION}

Options:
${rows([
  ['-V, --version', VERSION_HELP],
  ['-h, --help', 'display help for command'],
])}
${groups.join('\n')}
${HELP_GROUP}
${rows([[HELP_COMMAND, 'display help for command']])}
${HELP_FOOTER}`;
}

const HELP_COMMAND = 'help [command]';
const WIDTH = HELP_COMMAND.length;

const HELP_FOOTER = `Exit codes:
  0   done
  1   the task or the operation failed
  2   wrong usage, or a request that is not valid
  3   no manager could be reached, or the cluster has no leader
  4   there is no such task or node
  5   conflict: the id is taken, or the task is already finished
  74  done, but stdout could not be written, or is incomplete
  78  this manager has no place in its cluster any more, or its release is too old
  run exits with the code of its task: 128+n for a signal, 124 for a timeout,
  130 if cancelled, 69 if the cluster could not be reached any more.

QUORATE_MANAGERS names the managers to talk to (default: http://127.0.0.1:7101).
`;
