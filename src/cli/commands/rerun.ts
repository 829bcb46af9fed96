import type { Command } from 'commander';
import { v7 as uuidv7 } from 'uuid';
import { printResult, printStderr } from '../../terminal/output.ts';
import { type ClusterFlags, createClusterCommand, withClient } from '../lib/command.ts';
import { parseId } from '../lib/flags/parse.ts';

export const command = (): Command =>
  createClusterCommand(
    'rerun',
    'The new task has the same input and options, and starts from the beginning. The command prints its id. A failed or cancelled task needs quorate retry instead, unless it is outdated, undone or past its deadline.',
  )
    .argument('<task>', 'the finished task')
    .option(
      '--id <id>',
      'the id of the new task. If you repeat the command with the same id, the task runs only once',
    )
    .action(async (task: string, flags: ClusterFlags & { readonly id?: string }) => {
      const taskId = parseId(task, 'task');
      const options = { id: flags.id === undefined ? uuidv7() : parseId(flags.id, 'task') };

      const copy = await withClient(flags, (client) => client.rerun(taskId, options));
      if (copy.existing) printStderr(`task ${copy.id} was submitted before, and is not run again`);
      printResult(flags, copy, copy.id);
    });
