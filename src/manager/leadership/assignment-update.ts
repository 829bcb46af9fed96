import { LazyHandlerRun } from '../../cluster/queries/views.js';
import { MAX_JSON_DEPTH } from '../../protocol/schemas.js';
import type { Assignment, AssignmentUpdate } from '../../protocol/worker-schemas.js';
import { measureJson } from '../shared/json-size.js';

/**
 * The JSON of a line, without a line feed. PERF: copies the text of an input from the state,
 * instead of parsing and serialising it.
 */
export function lineText(line: AssignmentUpdate): string {
  switch (line.type) {
    case 'set':
      return `{"type":"set","term":${line.term},"revision":${line.revision},"assignments":${listText(line.assignments)},"stop":${JSON.stringify(line.stop)}${
        line.later === undefined ? '' : `,"later":${JSON.stringify(line.later)}`
      }}`;
    case 'change':
      return `{"type":"change","term":${line.term},"revision":${line.revision},"start":${listText(line.start)},"stop":${JSON.stringify(line.stop)}}`;
    default:
      return JSON.stringify(line);
  }
}

/** The approximate size of an assignment as JSON. */
export function assignmentBytes({ run }: Assignment): number {
  return (
    AROUND_BYTES +
    (run instanceof LazyHandlerRun ? run.inputText.length : measureJson(run, MAX_JSON_DEPTH))
  );
}

const AROUND_BYTES = 200;

function listText(assignments: readonly Assignment[]): string {
  let text = '[';
  for (const assignment of assignments) {
    if (text.length > 1) text += ',';
    text += assignmentText(assignment);
  }
  return `${text}]`;
}

function assignmentText(assignment: Assignment): string {
  const { run, ...rest } = assignment;
  if (!(run instanceof LazyHandlerRun)) return JSON.stringify(assignment);
  return `{"run":{"type":"handler","name":${JSON.stringify(run.name)},"input":${run.inputText}},${JSON.stringify(rest).slice(1)}`;
}
