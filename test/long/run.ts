import { spawn } from 'node:child_process';
import { appendFileSync } from 'node:fs';
import { lacksRequiredTool } from '../required-tools.js';
import { packageRoot } from '../support/package-root.js';

/** One part of `make test-long`: a program of its own. */
export interface Part {
  /** Unique. `make test-long ONLY=name` runs this part alone. */
  readonly name: string;
  /** One line for the reader of the log. */
  readonly what: string;
  /** The default is Node.js. */
  readonly program?: string;
  /** The arguments for the program. Paths are relative to the package folder. */
  readonly args: readonly string[];
  readonly env?: Readonly<Record<string, string>>;
}

/**
 * The exit code of a part that this machine cannot run: no Docker, not root, no network. The last
 * line it writes to stderr is the reason.
 */
export const CANNOT_RUN = 77;

type Outcome =
  | { readonly kind: 'passed' }
  | { readonly kind: 'skipped' | 'failed'; readonly why: string };

export interface RunOptions {
  /** Whether the remaining parts still run after one has failed. */
  readonly keepGoing?: boolean;
  /** A file to which a line with the outcome and duration of each part is added. */
  readonly reportFile?: string | undefined;
}

/** Runs the parts one after the other. Returns true if none failed. */
export async function runParts(
  parts: readonly Part[],
  write: (text: string) => void,
  { keepGoing = false, reportFile }: RunOptions = {},
): Promise<boolean> {
  const lines: string[] = [];
  const counts = { passed: 0, skipped: 0, failed: 0 };
  for (const [at, part] of parts.entries()) {
    if (counts.failed > 0 && !keepGoing) {
      lines.push(`not run  ${part.name}`);
      continue;
    }
    write(`\n=== ${at + 1}/${parts.length} ${part.name}: ${part.what}\n`);
    const startedMs = performance.now();
    const outcome = await runPart(part, write);
    const seconds = `${((performance.now() - startedMs) / 1000).toFixed(0)} s`;
    counts[outcome.kind] += 1;
    lines.push(
      `${outcome.kind.padEnd(7)}  ${part.name}, ${seconds}${outcome.kind === 'passed' ? '' : `: ${outcome.why}`}`,
    );
    if (reportFile !== undefined) appendFileSync(reportFile, `${lines.at(-1)}\n`);
    if (outcome.kind === 'skipped') write(`=== SKIPPED ${part.name}: ${outcome.why}\n`);
    if (outcome.kind === 'failed')
      write(
        `=== FAILED ${part.name}: ${outcome.why}. Its seeds are above; to run this part again: make test-long ONLY=${part.name}\n`,
      );
  }
  write(`\n${lines.join('\n')}\n`);
  // CI parses this line, so it must contain nothing else.
  write(`${counts.passed} passed, ${counts.failed} failed, ${counts.skipped} skipped\n`);
  return counts.failed === 0;
}

/** Returns the parts of a shard such as `2/6`, or null if the text names no shard. */
export function takeShard(parts: readonly Part[], shard: string): readonly Part[] | null {
  const [, index = 0, count = 0] = /^(\d+)\/(\d+)$/.exec(shard)?.map(Number) ?? [];
  return index >= 1 && index <= count ? parts.filter((_, at) => at % count === index - 1) : null;
}

function runPart(part: Part, write: (text: string) => void): Promise<Outcome> {
  return new Promise((resolve) => {
    const child = spawn(part.program ?? process.execPath, part.args, {
      cwd: packageRoot(),
      env: { ...process.env, ...part.env },
      stdio: ['ignore', 'pipe', 'pipe'],
    });
    child.stdout.setEncoding('utf8').on('data', write);
    let tail = '';
    child.stderr.setEncoding('utf8').on('data', (text: string) => {
      write(text);
      tail = (tail + text).slice(-1000);
    });
    child.once('error', (error) => resolve({ kind: 'failed', why: error.message }));
    child.once('close', (code, signal) => {
      if (code === 0) resolve({ kind: 'passed' });
      else if (code === CANNOT_RUN) {
        const why = tail.trimEnd().split('\n').at(-1) ?? '';
        resolve({ kind: lacksRequiredTool(why) ? 'failed' : 'skipped', why });
      } else
        resolve({
          kind: 'failed',
          why: signal === null ? `exit code ${code}` : `ended by ${signal}`,
        });
    });
  });
}
