import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { STEP_MOVED } from '../../../src/model/services/probation.ts';
import {
  EARLIER_UNDO_FAILED,
  RESULTS_TOO_LARGE,
  UNDO_FAILED,
} from '../../../src/model/steps/undo.ts';
import { RECORD_LOST } from '../../../src/model/task.ts';
import { ENDING_CODES } from '../../../src/model/workflow.ts';
import { CLI_CODES } from '../../../src/terminal/exit.ts';
import t from '../../support/exact-tap.ts';
import { packageRoot } from '../../support/package-root.ts';

const read = (path: string): string => readFileSync(join(packageRoot(), path), 'utf8');

/** The codes of a TaskFailedError whose cause has none. */
const OUTCOMES = ['failed', 'timedOut', 'lost', 'cancelled'];

/**
 * No table lists these codes. They are the first argument of `codedFailure`, `codedError` or
 * `processError`, or the `code` field of an error class.
 */
function codesInSources(): string[] {
  const paths = ['src/worker', 'src/client', 'src/protocol'].flatMap((folder) => {
    const names = readdirSync(join(packageRoot(), folder), { recursive: true, encoding: 'utf8' });
    return names.filter((name) => name.endsWith('.ts')).map((name) => join(folder, name));
  });

  const declaration =
    /\b(?:codedFailure|codedError|processError)\(\s*'\w+'|^ {2}readonly code(?::| =)[\s|]+'[^;]*/gm;
  const declarations = paths.flatMap((path) => read(path).match(declaration) ?? []);
  return declarations.flatMap((text) =>
    [...text.matchAll(/'(\w+)'/g)].map(([, code]) => code as string),
  );
}

t.test('task-errors.md explains every error code of workers and the SDK', async (t) => {
  const rowWithCauseAndRemedy = /^\| `(\w+)` \| [^|]{6,} \| [^|]{6,} \|$/gm;
  const rows = read('docs/reference/task-errors.md').matchAll(rowWithCauseAndRemedy);
  const documented = [...rows].map(([, code]) => code);

  const expected = new Set([
    ...OUTCOMES,
    RECORD_LOST.code,
    RESULTS_TOO_LARGE,
    STEP_MOVED,
    UNDO_FAILED,
    EARLIER_UNDO_FAILED,
    ...Object.values(ENDING_CODES),
    ...codesInSources(),
  ]);
  // These codes are explained in docs/reference/errors.md.
  for (const code of CLI_CODES) expected.delete(code);
  t.strictSame(documented.sort(), [...expected].sort());
});
