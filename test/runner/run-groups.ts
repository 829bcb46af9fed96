/**
 * The command behind `make test`: runs the given files of dist/groups, prints a line as each test
 * file in them ends, and then the summary. `node --test` would hold back the output of a process
 * until all those before it have ended.
 */
import { statSync } from 'node:fs';
import { run } from 'node:test';
import type { TestEvent } from 'node:test/reporters';
import pLimit from 'p-limit';
import report, { FILE_ENDED } from './reporter.ts';

/** Three processes keep two cores busy, because many tests wait for timers and disks. */
const PROCESSES = 3;
/** The timeout only catches hangs. */
const TIMEOUT_MS = 1_800_000;

async function runProcess(file: string): Promise<TestEvent[]> {
  const events: TestEvent[] = [];
  const stream: AsyncIterable<TestEvent> = run({ files: [file], timeout: TIMEOUT_MS });
  for await (const event of stream) {
    if (event.type === 'test:stderr' && event.data.message.startsWith(FILE_ENDED))
      process.stdout.write(event.data.message.slice(FILE_ENDED.length));
    else events.push(event);
  }
  return events;
}

// Each call of `run` adds listeners to the process.
process.setMaxListeners(0);
const limit = pLimit(PROCESSES);
// The groups that list the most files start first, so that none of them runs alone at the end.
const files = process.argv.slice(2).sort((a, b) => statSync(b).size - statSync(a).size);
const events = await Promise.all(files.map((file) => limit(() => runProcess(file))));
for await (const text of report(events.flat(), { summaryOnly: true })) process.stdout.write(text);
