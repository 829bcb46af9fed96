import { Command, Option } from 'commander';
import { createHttpCall } from '../../client/http-call.js';
import { Client } from '../../client/client.js';
import { jsonOption } from '../lib/command.js';
import { UsageError } from '../lib/exit.js';
import { counted, note, print, printJson } from '../lib/output.js';
import { durationMs, id, managerAddresses } from '../lib/parse.js';
import { table } from '../lib/table.js';
import { type Contexts, readContexts, writeContexts } from '../lib/contexts.js';
import { baseUrlFor, tokenFileOption, tokenFrom } from '../lib/token-file.js';

interface Flags {
  readonly context?: string;
  readonly forget?: string;
  readonly tokenFile?: string;
  readonly within: string;
  readonly json?: boolean;
}

export const command = (): Command =>
  new Command('login')
    .description(
      'Store the address and token of a cluster, which commands use from now on. Without an address: list the stored clusters.',
    )
    .argument(
      '[addresses]',
      'one or more of its managers, separated by commas, such as 10.0.0.1:7101',
    )
    .addOption(tokenFileOption())
    .option(
      '--context <name>',
      'your name for the cluster (default: the address); without an address: switch to this cluster',
    )
    .option('--forget <name>', 'delete this stored cluster, with its token')
    .addOption(
      new Option(
        '--within <duration>',
        'give up when the cluster has not answered for this long',
      ).default('30s'),
    )
    .addOption(jsonOption())
    .action(login);

async function login(addresses: string | undefined, flags: Flags): Promise<void> {
  const before = readContexts();
  if (addresses !== undefined) await enter(before, addresses, flags);
  else if (flags.forget !== undefined) forget(before, flags.forget);
  else if (flags.context !== undefined) choose(before, flags.context);
  else list(before, flags.json === true);
}

async function enter(
  before: Contexts,
  addresses: string,
  { context, tokenFile, within, json }: Flags,
): Promise<void> {
  const pass = tokenFrom(tokenFile);
  const given = managerAddresses(addresses, 'ADDRESSES', baseUrlFor(pass));
  const name = id(
    context ?? new URL(given[0] as string).host.replace(/[^A-Za-z0-9._:-]/g, ''),
    'context',
  );
  const call = createHttpCall(pass);
  const client = new Client({ managers: given, timeoutMs: durationMs(within, '--within'), call });
  try {
    const caller = await client.whoAmI();
    // Stores all managers, because any of them can be down later. Fails here if the token may not
    // read, before it replaces another one.
    const { managers: found } = await client.listManagers();
    const managers = [...new Set([...given, ...found.map(({ api }) => new URL(api).origin)])];
    writeContexts({
      current: name,
      contexts: { ...before.contexts, [name]: { managers, token: pass.token ?? null } },
    });
    if (json === true) printJson({ context: name, managers, ...caller });
    else {
      const who =
        caller.role === null
          ? 'its managers require no token'
          : `you are ${caller.name}, with the role ${caller.role}`;
      print(`${name}: ${who}; ${counted(found.length, 'manager')} stored`);
    }
  } finally {
    await client.close();
    await call.close();
  }
}

function known({ contexts }: Contexts, name: string): void {
  if (contexts[name] === undefined)
    throw new UsageError(
      `no context is called ${name}; there are ${Object.keys(contexts).join(', ') || 'none'}`,
    );
}

function choose(before: Contexts, name: string): void {
  known(before, name);
  writeContexts({ ...before, current: name });
  print(`commands use ${name} now`);
}

function forget(before: Contexts, name: string): void {
  known(before, name);
  const { [name]: _gone, ...contexts } = before.contexts;
  writeContexts({ current: before.current === name ? null : before.current, contexts });
  print(`${name} is deleted`);
}

function list({ current, contexts }: Contexts, json: boolean): void {
  const rows = Object.entries(contexts).map(([name, { managers, token }]) => ({
    context: name,
    current: name === current,
    managers,
    token: token !== null,
  }));
  if (json) for (const row of rows) printJson(row);
  else if (rows.length === 0)
    note('no cluster is stored; add one with quorate login ADDRESS --token-file FILE');
  else
    print(
      table(
        [{ title: 'CONTEXT' }, { title: 'CURRENT' }, { title: 'MANAGERS' }],
        rows.map((row) => [row.context, row.current ? 'yes' : '', row.managers.join(',')]),
      ),
    );
}
