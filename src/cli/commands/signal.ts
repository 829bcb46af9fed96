import type { Command } from 'commander';
import { parsePayload } from '../../model/util/json-numbers.ts';
import { UsageError } from '../../terminal/exit.ts';
import { printResult } from '../../terminal/output.ts';
import { type ClusterFlags, createClusterCommand, withClient } from '../lib/command.ts';
import { omitUndefined, parseId } from '../lib/flags/parse.ts';

type Flags = ClusterFlags & { readonly requestId?: string };

export const command = (): Command =>
  createClusterCommand(
    'signal',
    'The handler receives the signal from waitForSignal. A signal that arrives early is kept, and each wait takes the oldest signal that has not been used.',
  )
    .argument('<id>', 'the task')
    .argument('<name>', 'the name of the signal')
    .argument('[value]', 'the value of the signal, as JSON', 'null')
    .option(
      '--request-id <id>',
      'an id that makes the command safe to repeat: only the first signal with this id is delivered',
    )
    .action(async (id: string, name: string, text: string, flags: Flags) => {
      const [taskId, value] = [parseId(id, 'task'), parseValue(text)];
      await withClient(flags, (client) =>
        client.signal(taskId, name, value, omitUndefined({ requestId: flags.requestId })),
      );
      printResult(flags, { id: taskId, name }, `${taskId}  signalled`);
    });

function parseValue(text: string): unknown {
  try {
    return parsePayload(text);
  } catch {
    throw new UsageError(`the value is not JSON: ${text}. Write a string in quotes, as '"yes"'`);
  }
}
