/** The start of a process, of a client and of a command. */
import { execFile } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { promisify } from 'node:util';
import { freePorts } from '../../../test/support/processes.ts';
import { PEERS_FOLDER } from '../bull.ts';
import type { Group } from '../group.ts';
import { asProgram, bullmq, type Row, repeat, until, type Yardstick, yardstick } from '../rows.ts';
import { PYTHON, type Site } from '../site.ts';

const FIRST_SUBMIT = `
import { QuorateClient } from 'LIB/client.js';
const { QUORATE_MANAGERS, QUORATE_TOKEN } = process.env;
const client = new QuorateClient({ managers: [QUORATE_MANAGERS], token: QUORATE_TOKEN });
await client.submit('x', 1);
await client.close();`;

const FIRST_SUBMIT_IN_PYTHON = `
from quorate.client import QuorateClient
QuorateClient().submit('x', 1)`;

const ADD = "await queue.add('x', 1);";
const PRINT_STATUS = 'print([await queue.getJobCounts(), ...(await queue.getWorkers())]);';
const RUN = `
const events = new QueueEvents(queue.name, { connection });
await events.waitUntilReady();
await (await queue.add('x', 1)).waitUntilFinished(events);
await events.close();`;

/** Starts a second cluster, which has TLS and tokens. Returns the variables for its clients. */
async function startSecure(site: Site): Promise<Record<`QUORATE_${'MANAGERS' | 'TOKEN'}`, string>> {
  const address = `127.0.0.1:${(await freePorts(1))[0]}`;
  await site.cli(['init', '--data-dir', 'secure', '--out', 'token', '--recovery-key-file', 'key']);
  site.serve('manager', '--name', 's', '--data-dir', 'secure', '--listen', address, '--tls');

  const env = {
    QUORATE_MANAGERS: `https://${address}`,
    QUORATE_TOKEN: readFileSync(site.path('token'), 'utf8').trim(),
  };
  await until('the secure cluster', async () => Boolean(await site.cli(['queues'], { env })));
  return env;
}

export const start: Group = async ({ site, bull, runBullProgram }) => {
  const env = await startSecure(site);
  await site.serveWorker('programs', '--allow', 'exec');
  // The first run compiles the package.
  await site.exec(PYTHON, ['-c', FIRST_SUBMIT_IN_PYTHON]);

  const submitWithNewClient = async (): Promise<void> => {
    const options = { managers: [env.QUORATE_MANAGERS], token: env.QUORATE_TOKEN };
    const client = new site.sdk.QuorateClient(options);
    await client.submit('x', 1);
    await client.close();
  };
  const addWithNewQueue = async (): Promise<void> => {
    const queue = bull.queue('first', { connection: bull.tlsConnection });
    await queue.add('x', 1);
    await queue.close();
  };

  const importBull = asProgram(
    bullmq(repeat(3, () => site.node("import 'bullmq'", { cwd: PEERS_FOLDER }))),
  );
  const inProgram = (queue: string, code: string, connection?: object): Yardstick =>
    asProgram(bullmq(repeat(3, () => runBullProgram(queue, code, connection))));
  bull.worker(bull.queue('programs'), () => promisify(execFile)('true'));

  const barePython = repeat(3, () => site.exec(PYTHON, ['-c', 'import json, ssl']));
  const commandRow = (line: string, beside: Yardstick): Row => [
    `quorate ${line}`,
    repeat(3, () => site.cli(line.split(' '))),
    beside,
  ];

  return [
    ['import the client', repeat(3, () => site.node("import 'LIB/client.js'")), importBull],
    ['import the package', repeat(3, () => site.node("import 'LIB/index.js'")), importBull],
    [
      'a new process submits over TLS',
      repeat(3, () => site.node(FIRST_SUBMIT, { env })),
      inProgram('first', ADD, bull.tlsConnection),
    ],
    [
      'a new client submits over TLS',
      repeat(30, submitWithNewClient),
      bullmq(repeat(30, addWithNewQueue)),
    ],
    [
      'a new Python process submits over TLS',
      repeat(3, () => site.exec(PYTHON, ['-c', FIRST_SUBMIT_IN_PYTHON], { env })),
      yardstick('a bare Python', barePython),
    ],
    commandRow('--help', importBull),
    commandRow('status', inProgram('first', PRINT_STATUS)),
    commandRow('submit --handler x', inProgram('first', ADD)),
    commandRow('run -- true', inProgram('programs', RUN)),
    commandRow('tasks', inProgram('first', 'print(await queue.getJobs([], 0, 49));')),
    [
      'quorate status over TLS',
      repeat(3, () => site.cli(['status'], { env })),
      inProgram('first', PRINT_STATUS, bull.tlsConnection),
    ],
  ];
};
