import type { Command } from 'commander';

export interface Verb {
  readonly name: string;
  readonly summary: string;
  load(): Promise<{ command(): Command }>;
}

/** Only the verb that is used is loaded. */
export const VERBS: readonly Verb[] = [
  {
    name: 'dev',
    summary: 'run a whole cluster on this machine, until Ctrl-C',
    load: () => import('./local/dev.js'),
  },
  {
    name: 'init',
    summary: 'prepare a manager that founds a new cluster',
    load: () => import('./init.js'),
  },
  {
    name: 'join',
    summary: 'prepare a manager that joins a cluster',
    load: () => import('./join.js'),
  },
  { name: 'manager', summary: 'run a manager', load: () => import('./manager.js') },
  { name: 'worker', summary: 'run a worker', load: () => import('./worker.js') },
  {
    name: 'config',
    summary: 'check the configuration of a manager or worker',
    load: () => import('./config/check.js'),
  },
  {
    name: 'backup',
    summary: 'write the state of the cluster into one file',
    load: () => import('./backup/backup.js'),
  },
  {
    name: 'restore',
    summary: 'start again from a backup',
    load: () => import('./backup/restore.js'),
  },
  {
    name: 'recover',
    summary: 'start again from one manager when the majority is gone',
    load: () => import('./recover.js'),
  },
  { name: 'submit', summary: 'submit one task or many', load: () => import('./submit.js') },
  {
    name: 'run',
    summary: 'submit a task, follow it, exit with its code',
    load: () => import('./run.js'),
  },
  { name: 'tasks', summary: 'list tasks, or show one', load: () => import('./tasks/list.js') },
  { name: 'logs', summary: 'show the output of a task', load: () => import('./tasks/logs.js') },
  { name: 'cancel', summary: 'cancel tasks', load: () => import('./tasks/cancel.js') },
  { name: 'retry', summary: 'run failed tasks again', load: () => import('./tasks/retry.js') },
  {
    name: 'schedules',
    summary: 'run tasks at certain times: list, add, remove, pause or resume',
    load: () => import('./tasks/schedules.js'),
  },
  {
    name: 'forget',
    summary: 'delete finished tasks, to free disk space',
    load: () => import('./tasks/forget.js'),
  },
  {
    name: 'pause',
    summary: 'stop starting tasks, of one handler or all',
    load: () => import('./tasks/pause.js'),
  },
  { name: 'resume', summary: 'start tasks again', load: () => import('./tasks/resume.js') },
  {
    name: 'nodes',
    summary: 'list, drain, undrain or remove nodes',
    load: () => import('./nodes.js'),
  },
  {
    name: 'managers',
    summary: 'list, remove, promote, demote or move managers',
    load: () => import('./managers.js'),
  },
  {
    name: 'settings',
    summary: 'show or change the size limit of the cluster state',
    load: () => import('./config/settings.js'),
  },
  {
    name: 'upgrade',
    summary: 'finish an upgrade of the managers',
    load: () => import('./upgrade.js'),
  },
  {
    name: 'login',
    summary: 'store the address and token of a cluster',
    load: () => import('./access/login.js'),
  },
  {
    name: 'tokens',
    summary: 'list, make or revoke tokens',
    load: () => import('./access/tokens.js'),
  },
  {
    name: 'authority',
    summary: 'show or change the certificate authority',
    load: () => import('./access/authority.js'),
  },
  {
    name: 'prometheus',
    summary: 'write a configuration for Prometheus',
    load: () => import('./prometheus.js'),
  },
  {
    name: 'status',
    summary: 'show the state of the cluster and its managers',
    load: () => import('./status.js'),
  },
  {
    name: 'dashboard',
    summary: 'open the dashboard in a browser',
    load: () => import('./watch/dashboard.js'),
  },
  {
    name: 'top',
    summary: 'show the live state of the cluster in the terminal',
    load: () => import('./watch/top.js'),
  },
  {
    name: 'events',
    summary: 'show the events of the cluster',
    load: () => import('./record/events.js'),
  },
  {
    name: 'audit',
    summary: 'show who did what, and when',
    load: () => import('./record/audit.js'),
  },
  {
    name: 'explain',
    summary: 'show why a task does not run',
    load: () => import('./tasks/explain.js'),
  },
];

export const DESCRIPTION = 'A Raft-replicated, consistent cluster manager.';
export const VERSION_HELP = 'print the version';

/** The text of `quorate --help`, in the layout of commander. */
export function overview(): string {
  const rows = (lines: readonly (readonly [string, string])[]): string =>
    lines.map(([term, text]) => `  ${term.padEnd(WIDTH)}  ${text}\n`).join('');
  return `Usage: quorate [options] [command]

${DESCRIPTION}

Options:
${rows([
  ['-V, --version', VERSION_HELP],
  ['-h, --help', 'display help for command'],
])}
Commands:
${rows([...VERBS.map(({ name, summary }) => [name, summary] as const), [HELP_VERB, 'display help for command']])}
${AFTER}`;
}

const HELP_VERB = 'help [command]';
const WIDTH = HELP_VERB.length;

const AFTER = `Exit codes:
  0   done
  1   the task or the operation failed
  2   wrong usage, or a request that is not valid
  3   no manager could be reached, or the cluster has no leader
  4   there is no such task or node
  5   conflict: the id is taken, or the task is already finished
  74  done, but stdout could not be written
  78  this manager has no place in its cluster any more, or its release is too old
  run exits with the code of its task: 128+n for a signal, 124 for a timeout,
  130 if cancelled, 69 if the cluster could not be reached any more.

QUORATE_MANAGERS names the managers to talk to (default: http://127.0.0.1:7101).
`;
