/** The start of a process, of a client and of a command. */
import { readFileSync } from 'node:fs';
import { freePorts } from '../../../test/support/processes.ts';
import { PEERS_FOLDER } from '../bull.ts';
import { bullmq, type Group, type Row, repeat, until, yardstick } from '../rows.ts';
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

const firstAdd = (connection: object): string => `
import { Queue } from 'bullmq';
const queue = new Queue('first', { connection: ${JSON.stringify(connection)} });
await queue.add('x', 1);
await queue.close();`;

const COMMANDS = ['--help', 'status', 'submit --handler x', 'run -- true', 'tasks'];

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

export const start: Group = async ({ site, bull }) => {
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

  const inPeers = { cwd: PEERS_FOLDER };
  const importBull = bullmq(repeat(3, () => site.node("import 'bullmq'", inPeers)));
  const barePython = repeat(3, () => site.exec(PYTHON, ['-c', 'import json, ssl']));
  const commandRow = (line: string): Row => [
    `quorate ${line}`,
    repeat(3, () => site.cli(line.split(' '))),
    site.bareNode,
  ];

  return [
    ['import the client', repeat(3, () => site.node("import 'LIB/client.js'")), importBull],
    ['import the package', repeat(3, () => site.node("import 'LIB/index.js'")), importBull],
    [
      'a new process submits over TLS',
      repeat(3, () => site.node(FIRST_SUBMIT, { env })),
      bullmq(repeat(3, () => site.node(firstAdd(bull.tlsConnection), inPeers))),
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
    ...COMMANDS.map(commandRow),
    ['quorate status over TLS', repeat(3, () => site.cli(['status'], { env })), site.bareNode],
  ];
};
