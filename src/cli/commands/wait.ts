/** `quorate wait` follows a job that has been submitted before, as `quorate run` follows its own. */

import type { Command } from 'commander';
import { shell } from '../../model/text/shell.ts';
import { EXIT, ExitError, formatError } from '../../terminal/exit.ts';
import { printStderr } from '../../terminal/output.ts';
import { type ClusterFlags, createClusterCommand, withClient } from '../lib/command.ts';
import { parseId } from '../lib/flags/parse.ts';
import { claimOutputDir, createOutputDirOption } from '../lib/output-dir/flags.ts';
import { type FollowFlags, isUnreachable, JobFollower } from '../lib/tasks/follow.ts';

type Flags = ClusterFlags & FollowFlags;

export const command = (): Command =>
  createClusterCommand(
    'wait',
    "It takes the id of any task, array or workflow. Ctrl-C leaves the task running. 'quorate logs -f' prints its output.",
  )
    .argument('<id>', 'the task, array or workflow')
    .addOption(createOutputDirOption())
    .option(
      '--as-log',
      'with --output-dir: stdout is only a log, so it is no error if it is incomplete or has masked secrets',
    )
    .option('-q, --quiet', 'print only errors on stderr')
    .action(wait);

async function wait(given: string, flags: Flags): Promise<void> {
  const id = parseId(given, 'task');
  const follower = new JobFollower(id, flags, { printsLogs: false });

  const exitCode = await withClient(flags, async (client) => {
    const task = await client.getTask(id);
    const folder = await claimOutputDir(client, flags, id);
    folder?.bind(task);

    const { type } = task.run as { readonly type: string };
    return follower.follow(client, type, folder, new AbortController().signal);
  }).catch((error: unknown) => {
    if (!isUnreachable(error)) throw error;
    printStderr(formatError(error));
    printStderr(`task ${id} may still run: repeat this command, or see '${shell`quorate status`}'`);
    return EXIT.lost;
  });
  if (exitCode !== EXIT.ok) throw new ExitError(exitCode);
}
