import type { Command } from 'commander';
import { v7 as uuidv7 } from 'uuid';
import { AFTER_ROLLBACK_FLAG } from '../../model/workflow.ts';
import { printResult, printStderr } from '../../terminal/output.ts';
import { type ClusterFlags, createClusterCommand, withClient } from '../lib/command.ts';
import { parseId } from '../lib/flags/parse.ts';

export const command = (): Command =>
  createClusterCommand(
    'rerun',
    "The new task has the same input and options, and starts from the beginning. The copy of a program's element keeps its index and line. The command prints the new id. A failed or cancelled task needs quorate retry instead, unless it is outdated, undone or past its deadline.",
  )
    .argument('<task>', 'the finished task')
    .option(
      '--id <id>',
      'the id of the new task. If you repeat the command with the same id, the task runs only once',
    )
    .option(AFTER_ROLLBACK_FLAG, 'submit the copy although a rollback has followed the failure')
    .action(async (task: string, flags: ClusterFlags & { id?: string; afterRollback?: true }) => {
      const taskId = parseId(task, 'task');
      const id = flags.id === undefined ? uuidv7() : parseId(flags.id, 'task');
      const options = { id, afterRollback: flags.afterRollback === true };

      const copy = await withClient(flags, (client) => client.rerun(taskId, options));
      if (copy.existing) printStderr(`task ${copy.id} was submitted before, and is not run again`);
      printResult(flags, copy, copy.id);
    });
