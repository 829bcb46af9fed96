import type { Command } from 'commander';
import { paintState } from '../../lib/output.js';
import { chosenVerb } from '../../lib/task-selection.js';

export const command = (): Command =>
  chosenVerb({
    name: 'retry',
    description:
      'Run failed or cancelled tasks again, with all their attempts: the given ones, or all that match the flags.',
    states: ['failed', 'cancelled'],
    done: 'tried again',
    example: '--state failed --handler resize --since 2h',
    act: (client, taskId) => client.retry(taskId),
    line: (task) => `${task.id}  ${paintState(task.state)}`,
  });
