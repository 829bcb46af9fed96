import type { WorkflowRequest } from '../../../protocol/schemas/workflows.ts';
import { UsageError } from '../../../terminal/exit.ts';
import type { DefinitionFile } from '../config/definition-file.ts';
import { parseId, parsePair } from '../flags/parse.ts';
import {
  commandDefaults,
  rejectSingleTaskFlags,
  type TaskFlags,
  taskDefaults,
  withCommandDefaults,
} from '../tasks/flags.ts';
import { withSendOfFile } from '../tasks/send.ts';

export const isWorkflowFile = (path: string): boolean => /\.ya?ml$/i.test(path);

/**
 * Reads a workflow in YAML or JSON. --id, --label, --param, --depends-on, --unique and --fail-fast
 * are for the workflow; other flags are defaults for its tasks. The manager checks the rest. `text`
 * is the file's content, if that has been read already.
 */
export async function readWorkflowFile(
  path: string,
  { param = [], ...flags }: TaskFlags,
  argv: readonly string[],
  text?: string,
): Promise<{ workflow: WorkflowRequest; file: DefinitionFile }> {
  if (argv.length > 0) throw new UsageError('--file and a command were given: name one of them');
  rejectSingleTaskFlags(flags, ['array', 'inputs', 'matrix'], 'the file');

  // The parser is loaded only if there is a file.
  const { DefinitionFile } = await import('../config/definition-file.ts');
  const file = new DefinitionFile(path, undefined, text);
  const { didYouMean, nearest } = await import('../../../protocol/did-you-mean.ts');

  const written = file.content as WorkflowRequest;
  if (!Array.isArray(written.tasks)) {
    const typo = nearest('tasks', Object.keys(written)) ?? 'tasks';
    throw file.errorAt(
      [typo],
      typo === 'tasks'
        ? 'a workflow needs a list of tasks, each with an id and a run'
        : 'unknown field; did you mean tasks?',
    );
  }

  const given = param.map((text) => parsePair(text, '--param', 'expected NAME=VALUE'));
  const declared = Object.keys(written.parameters ?? {});
  for (const [name] of given) {
    if (!declared.includes(name))
      throw file.errorAt(
        ['parameters'],
        `--param ${name} is not among them${didYouMean(name, declared)}`,
      );
  }

  const workflow = applyFlags(written, flags, given);
  return { workflow: await withSendOfFile(workflow, { file, path, place: [] }, flags), file };
}

function applyFlags(
  written: WorkflowRequest,
  flags: TaskFlags,
  parameters: readonly [name: string, value: string][],
): WorkflowRequest {
  const { dependsOn, labels, unique, failFast, ...defaults } = taskDefaults(flags);
  const runDefaults = commandDefaults(flags);
  const withDefaults = (task: WorkflowRequest['tasks'][number]) => {
    // The file has not been validated yet. The manager will report a task that is not a map.
    if (typeof task !== 'object' || task === null) return task;
    return { ...defaults, ...task, run: withCommandDefaults(task.run, runDefaults) };
  };

  return {
    ...written,
    ...(flags.id !== undefined && { id: parseId(flags.id, '--id') }),
    ...(dependsOn && { dependsOn: [written.dependsOn ?? [], dependsOn].flat() }),
    ...(unique && { unique }),
    ...(failFast && { failFast }),
    ...(labels && { labels: { ...written.labels, ...labels } }),
    ...(parameters.length > 0 && {
      parameters: { ...written.parameters, ...Object.fromEntries(parameters) },
    }),
    tasks: written.tasks.map(withDefaults),
  };
}
