/** Reads the code blocks of README.md and docs/, and runs their shell commands. */
import { spawn } from 'node:child_process';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { devNull } from 'node:os';
import { join } from 'node:path';
import { CLI } from '../command.ts';
import { DOC_PAGES } from '../doc-pages.ts';
import type { Test } from '../exact-tap.ts';
import { packageRoot } from '../package-root.ts';
import { waitFor } from '../wait.ts';
import { temporary } from './cluster.ts';

export interface Block {
  readonly page: string;
  /** The nearest heading above the block. */
  readonly heading: string;
  readonly language: string;
  readonly text: string;
}

const PAGES = ['README.md', ...DOC_PAGES];

export const BLOCKS: readonly Block[] = PAGES.flatMap((page) => {
  let heading = '';
  return [
    ...readFileSync(join(packageRoot(), page), 'utf8').matchAll(
      /^#+ (.+)$|^```(\w*)\n([\s\S]*?)^```$/gm,
    ),
  ].flatMap(([, title, language = '', text]) => {
    heading = title ?? heading;
    return text === undefined ? [] : [{ page, heading, language, text }];
  });
});

/** Commands that keep running, each with the output that shows that it is ready. */
const SERVERS: readonly (readonly [command: RegExp, ready: RegExp])[] = [
  [/^quorate dev\b/, /ready: /],
  [/^quorate agent /, /^agent \S+ serves|"event":"ready"/m],
  [/^quorate manager /, /of cluster \S+ serves/],
  [/^quorate worker /, /is registered/],
  [/^quorate dashboard\b/, /http:\/\/127\.0\.0\.1/],
  [/^python -m watchfiles /, /is registered/],
  [/^python -m gunicorn /, /Listening at/],
  [/^curl -N /, /"cursor"|^id: /m],
];

/**
 * A shell in an empty home directory, where `quorate` is this build. Its processes end with the
 * test.
 */
export class Terminal {
  readonly home: string;
  readonly #env: NodeJS.ProcessEnv;
  readonly #stops: (() => Promise<unknown>)[] = [];

  constructor(t: Test, env: NodeJS.ProcessEnv = {}) {
    this.home = temporary(t);
    this.#env = {
      PATH: `${join(this.home, 'bin')}:${process.env['PATH']}`,
      HOME: this.home,
      NO_COLOR: '1',
      QUORATE_CONFIG: devNull,
      QUORATE_EXEC_USER: String(process.getuid?.()),
      QUORATE_DATA_DIR: join(this.home, 'state'),
      QUORATE_MAX_RESERVE_BYTES: '0',
      // Keeps workers away from the machine's own container engine.
      DOCKER_HOST: `unix://${join(this.home, 'no-engine')}`,
      ...env,
    };
    mkdirSync(join(this.home, 'bin'));
    this.addProgram('quorate', `exec '${process.execPath}' '${CLI}' "$@"`);
    t.teardown(() => this.stop());
  }

  addProgram(name: string, script: string): void {
    writeFileSync(join(this.home, 'bin', name), `#!/bin/sh\n${script}\n`, { mode: 0o755 });
  }

  /**
   * Returns stdout when the command has exited with 0 or, for a server, when it is ready. Rejects
   * otherwise.
   */
  async run(command: string, cwd = this.home): Promise<string> {
    const variables = /^(\w+=(\$\(.*?\)|\S*) )*/.exec(command)?.[0] ?? '';
    const program = command.slice(variables.length);
    const ready = SERVERS.find(([pattern]) => pattern.test(program))?.[1];

    const child = spawn('bash', ['-o', 'pipefail', '-c', `${variables}exec ${program}`], {
      cwd,
      env: this.#env,
      stdio: ['ignore', 'pipe', 'pipe'],
    });
    const output = { stdout: '', stderr: '' };
    for (const stream of ['stdout', 'stderr'] as const)
      child[stream].setEncoding('utf8').on('data', (text: string) => {
        output[stream] += text;
      });

    let hasEnded = false;
    const ended = new Promise((resolve) => child.once('close', resolve)).then(() => {
      hasEnded = true;
    });
    this.#stops.push(() => {
      child.kill('SIGTERM');
      return ended;
    });

    const seen = (): string => output.stdout + output.stderr;
    await waitFor(command, () => hasEnded || ready?.test(output.stdout), seen);
    if (hasEnded && (ready !== undefined || child.exitCode !== 0))
      throw new Error(`${command} exited with ${child.exitCode}:\n${seen()}`);
    return output.stdout;
  }

  /** Stops everything that still runs, the newest first. */
  async stop(): Promise<void> {
    for (const stop of this.#stops.splice(0).reverse()) await stop();
  }
}
