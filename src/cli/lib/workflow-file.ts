import { readFileSync } from 'node:fs';
import type { TaskRequest } from '../../protocol/schemas/tasks.js';
import type { WorkflowRequest } from '../../protocol/schemas/workflows.js';
import { UsageError } from './exit.js';
import { parseId } from './parse.js';
import {
  commandDefaults,
  rejectSingleTaskFlags,
  type TaskFlags,
  taskDefaults,
  withCommandDefaults,
} from './task-flags.js';

export const isWorkflowFile = (path: string): boolean => /\.ya?ml$/i.test(path);

/**
 * Reads a workflow in YAML or JSON. --id, --label and --depends-on are for the workflow; other flags
 * are defaults for its tasks. The manager checks the rest.
 */
export async function readWorkflowFile(
  path: string,
  flags: TaskFlags,
  argv: readonly string[],
): Promise<WorkflowRequest> {
  if (argv.length > 0) throw new UsageError('--file and a command were given: name one of them');
  rejectSingleTaskFlags(flags, ['array', 'unique'], 'the file');
  const workflow = (await parseFile(path)) as WorkflowRequest | null;
  if (!Array.isArray(workflow?.tasks))
    throw new UsageError(
      `--file ${path}: not a workflow: it needs a list 'tasks', each with an id and a run`,
      'invalidRequest',
    );
  const { dependsOn, labels, ...defaults } = taskDefaults(flags);
  const runDefaults = commandDefaults(flags);
  const toRun = (run: unknown): TaskRequest['run'] =>
    withCommandDefaults(
      Array.isArray(run) ? { type: 'exec', argv: run } : (run as TaskRequest['run']),
      runDefaults,
    );
  return {
    ...workflow,
    ...(flags.id === undefined ? null : { id: parseId(flags.id, '--id') }),
    ...(dependsOn && { dependsOn: [workflow.dependsOn ?? [], dependsOn].flat() }),
    ...(labels && { labels: { ...workflow.labels, ...labels } }),
    tasks: workflow.tasks.map((task) => ({ ...defaults, ...task, run: toRun(task?.run) })),
  };
}

async function parseFile(path: string): Promise<unknown> {
  const { isScalar, isSeq, YamlFile } = await import('./config/yaml.js');
  const file = new YamlFile(
    readText(path),
    (line, reason) => new UsageError(`--file ${path}:${line}: ${reason}`),
  );
  const { document } = file;
  // The words of a command stay as they were written: [sleep, 1.50], [false].
  const tasks = document.get('tasks');
  for (const index of isSeq(tasks) ? tasks.items.keys() : []) {
    const run = document.getIn(['tasks', index, 'run']);
    for (const word of isSeq(run) ? run.items : [])
      if (isScalar(word)) word.value = word.source ?? word.value;
  }
  return file.toJson();
}

function readText(path: string): string {
  try {
    return readFileSync(path === '-' ? 0 : path, 'utf8');
  } catch (error) {
    throw new UsageError(`--file ${path}: ${(error as Error).message}`);
  }
}
