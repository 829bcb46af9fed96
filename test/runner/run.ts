/**
 * Runs a suite, as in `node test/runner/run.ts quick`, or else the files that are named. It prints a
 * line as each file ends, and then the summary. `node --test` would hold back the output of a
 * process until all those before it have ended.
 */
import { join } from 'node:path';
import { run } from 'node:test';
import type { TestEvent } from 'node:test/reporters';
import pLimit from 'p-limit';
import { type Group, planGroups } from './groups.ts';
import report, { FILE_ENDED } from './reporter.ts';

/** Three processes keep two cores busy, because many tests wait for timers and disks. */
const PROCESSES = 3;
/** The timeout only catches hangs. */
const TIMEOUT_MS = 1_800_000;
const GROUP_PROGRAM = join(import.meta.dirname, 'group.ts');

async function runGroup({ name, cases, files }: Group): Promise<TestEvent[]> {
  const events: TestEvent[] = [];
  const stream: AsyncIterable<TestEvent> = run({
    files: [GROUP_PROGRAM],
    // tap names its temporary folders after the arguments, so those are short and differ by group.
    argv: [cases, name],
    env: { ...process.env, TEST_FILES: JSON.stringify(files) },
    timeout: TIMEOUT_MS,
  });

  for await (const event of stream) {
    if (event.type === 'test:stderr' && event.data.message.startsWith(FILE_ENDED)) {
      process.stdout.write(event.data.message.slice(FILE_ENDED.length));
      continue;
    }

    // All groups run the same program, so its name would not say which process has died.
    if (event.data && 'file' in event.data && event.data.file === GROUP_PROGRAM)
      event.data.file = `the group ${name}`;
    events.push(event);
  }
  return events;
}

// Each call of `run` adds listeners to the process.
process.setMaxListeners(0);

const { groups, leftOut } = planGroups(process.argv.slice(2));
const events = await pLimit(PROCESSES).map(groups, runGroup);
for await (const text of report(events.flat(), { summaryOnly: true, leftOutFiles: leftOut }))
  process.stdout.write(text);
