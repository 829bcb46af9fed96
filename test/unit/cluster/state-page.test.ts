/** docs/internals/state.md shows a task exactly as it is stored in the log and in the state. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { applyBatch } from '../../../src/cluster/commands/apply.ts';
import { encodeBatch } from '../../../src/cluster/commands/command-batch.ts';
import { specFromRequest } from '../../../src/cluster/commands/tasks/spec.ts';
import { takeChanges } from '../../../src/cluster/state/dirty-set.ts';
import { createState } from '../../../src/cluster/state/state.ts';
import type { Command } from '../../../src/model/command.ts';
import { revision, taskId } from '../../../src/model/ids.ts';
import { getNewestVersion, VERSIONS } from '../../../src/model/versions.ts';
import t from '../../support/exact-tap.ts';
import { packageRoot } from '../../support/package-root.ts';

t.test(
  'the log entry and the records in docs/internals/state.md match what is written',
  async (t) => {
    const page = readFileSync(join(packageRoot(), 'docs/internals/state.md'), 'utf8');
    // The contents of the page's code blocks that name no language.
    const shown = [...page.matchAll(/^```\n([\s\S]*?)^```$/gm)].map(([, text]) => text);
    // Skips the version byte.
    const textOf = (bytes: Uint8Array): string =>
      Buffer.from(bytes.subarray(1)).toString().replaceAll('\t', '⇥');

    const id = taskId('t1');
    const task = specFromRequest(
      { run: { type: 'handler', name: 'resize', input: { path: 'a.jpg' } }, priority: 5 },
      id,
    );
    const state = createState();
    const version = getNewestVersion(VERSIONS);
    state.version = { ...state.version, number: version };
    /**
     * Applies a command, and prints the changed records of unfinished (t/) and finished (f/) tasks.
     */
    const write = (index: number, at: number, command: Command): string => {
      applyBatch(state, { at, commands: [command] }, revision(index), () => undefined);
      return takeChanges(state)
        .changes.filter(({ key, value }) => /^[tf]\//.test(key) && value !== null)
        .map(({ key, value }) => `${key} ${textOf(value as Uint8Array)}\n`)
        .join('');
    };

    const submit: Command = { type: 'submit', task };
    const entry = `${textOf(encodeBatch({ at: 1_767_000_000_000, commands: [submit], version }))}\n`;
    const records =
      write(7, 1_767_000_000_000, submit) +
      write(8, 1_767_000_001_000, { type: 'cancel', taskId: id, reason: 'x' });

    t.strictSame(shown, [entry, records]);
  },
);
