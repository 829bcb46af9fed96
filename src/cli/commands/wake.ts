import type { Command } from 'commander';
import { printResult } from '../../terminal/output.ts';
import { type ClusterFlags, createClusterCommand, withClient } from '../lib/command.ts';
import { parseId } from '../lib/flags/parse.ts';

export const command = (): Command =>
  createClusterCommand('wake', 'The handler continues now, as if the time had passed.')
    .argument('<id>', 'the task')
    .argument('<name>', 'the name of the sleep, as quorate explain shows it')
    .action(async (id: string, name: string, flags: ClusterFlags) => {
      const taskId = parseId(id, 'task');
      await withClient(flags, (client) => client.wake(taskId, name));
      printResult(flags, { id: taskId, name }, `${taskId}  woken`);
    });
