/** `quorate login` stores the addresses and the token of a cluster. A stored login is a context. */
import { resolve } from 'node:path';
import type { Command } from 'commander';
import { Client } from '../../client/client.ts';
import { createHttpTransport } from '../../client/transport/http-call.ts';
import { pluralize } from '../../model/text/counts.ts';
import { withSystemCa } from '../../protocol/token.ts';
import {
  type Contexts,
  readContexts,
  saveContext,
  writeContexts,
} from '../../terminal/contexts.ts';
import { UsageError } from '../../terminal/exit.ts';
import { print, printList, printResult } from '../../terminal/output.ts';
import {
  baseUrlFor,
  readCredentials,
  systemCaOption,
  tokenFileOption,
} from '../../terminal/token-file.ts';
import { findTunnel, jsonOption, openTunnel, requestTimeoutOption } from '../lib/command.ts';
import { isDataDirectory, requireAccess } from '../lib/config/agents.ts';
import { parseDurationFlag, parseId, parseManagerAddresses } from '../lib/flags/parse.ts';
import { CONNECTION_FLAGS, refuseFlags } from '../lib/flags/unused-flags.ts';
import { ListCommand } from '../lib/list-command.ts';
import { findOtherManagers } from '../lib/other-managers.ts';
import { column, formatItems } from '../lib/text/table.ts';

interface Flags {
  readonly context?: string;
  readonly tokenFile?: string;
  readonly systemCa?: boolean;
  readonly requestTimeout: string;
  readonly json?: boolean;
}

export const command = (): Command =>
  new ListCommand('login')
    .description(
      'Later commands will use this cluster. Without an address, the command lists the stored clusters.',
    )
    .argument(
      '[addresses]',
      "the addresses of one or more managers of the cluster, separated by commas, such as 10.0.0.1:7101; or the path of an agent's data directory",
    )
    .addOption(tokenFileOption())
    .addOption(systemCaOption())
    .option(
      '--context <name>',
      'the name under which to store the cluster (default: the address). Without an address, switch to the stored cluster that has this name',
    )
    .addOption(requestTimeoutOption())
    .addOption(jsonOption())
    .action(login);

async function login(addresses: string | undefined, flags: Flags, self: Command): Promise<void> {
  if (addresses === undefined || isDataDirectory(addresses))
    refuseFlags(self, [...CONNECTION_FLAGS, '--system-ca'], 'needs the address of a manager');

  const before = readContexts();
  if (addresses !== undefined && isDataDirectory(addresses)) addAgent(addresses, flags);
  else if (addresses !== undefined) await addContext(before, addresses, flags);
  else if (flags.context !== undefined) useContext(before, flags.context, flags);
  else list(before, flags.json === true);
}

/** Stores only the path, because an agent's address and token can change at each start. */
function addAgent(dataDir: string, { context = 'agent', json }: Flags): void {
  requireAccess(dataDir);
  const name = parseId(context, 'context');
  const managers = [resolve(dataDir)];
  saveContext(name, { managers, token: null });
  const text = `${name}: commands use the agent in ${managers[0]}`;
  printResult({ json }, { context: name, managers }, text);
}

/**
 * Adds the other managers to the addresses that the user has provided, because any manager can be
 * down later. An alias is a provided address that no manager advertises, such as that of a proxy.
 */
async function discoverManagers(client: Client, provided: string[], token: string | undefined) {
  const members = await client.managers.list();
  const advertised = members.map(({ api }) => new URL(api).origin);
  const others = await findOtherManagers(client, provided, token, advertised);
  return {
    managers: [...new Set([...provided, ...others])],
    aliases: provided.filter((address) => !advertised.includes(address)),
  };
}

const toDefaultName = (address: string): string =>
  new URL(address).host.replace(/[^A-Za-z0-9._:-]/g, '');

async function addContext(
  before: Contexts,
  addresses: string,
  { context, tokenFile, systemCa, requestTimeout, json }: Flags,
): Promise<void> {
  const { token } = readCredentials(tokenFile);
  const credentials: { token?: string } = {};
  if (token !== undefined) credentials.token = systemCa ? withSystemCa(token) : token;
  const provided = parseManagerAddresses(addresses, 'ADDRESSES', baseUrlFor(credentials));
  const name = parseId(context ?? toDefaultName(provided[0] as string), 'context');
  const timeoutMs = parseDurationFlag(requestTimeout, '--request-timeout');

  // If an earlier login reaches these managers through SSH, the new login keeps that tunnel, which
  // may be the only way to the managers.
  const tunnel = findTunnel(Object.values(before.contexts), provided, token);
  const ssh = await openTunnel({ managers: provided, credentials, tunnel }, timeoutMs);

  const transport = createHttpTransport({ ...credentials, redirect: ssh?.redirect });
  const client = new Client({ managers: provided, requestTimeout: timeoutMs, transport });

  try {
    const caller = await client.tokens.whoAmI();
    // If the token lacks the right to read, this call fails before the stored token is replaced.
    const { managers, aliases } = await discoverManagers(client, provided, credentials.token);

    saveContext(name, {
      managers,
      token: credentials.token ?? null,
      ...(aliases.length > 0 && { aliases }),
      ...(tunnel && { tunnel }),
    });

    const who =
      caller.role === null
        ? 'its managers require no token'
        : `you are ${caller.name}, with the role ${caller.role}`;
    const count = managers.length - aliases.length;
    const summary = count === 0 ? managers.join(', ') : pluralize(count, 'manager');
    const text = `${name}: ${who}; ${summary} stored`;
    printResult({ json }, { context: name, managers, ...caller }, text);
  } finally {
    await client.close();
    await transport.close();
  }
}

function assertExists({ contexts }: Contexts, name: string): void {
  if (contexts[name] === undefined)
    throw new UsageError(
      `no context is called ${name}; there are ${Object.keys(contexts).join(', ') || 'none'}`,
    );
}

function useContext(before: Contexts, name: string, { json }: Flags): void {
  assertExists(before, name);
  writeContexts({ ...before, current: name });
  printResult({ json }, { context: name }, `commands use ${name} now`);
}

export function removeContext(before: Contexts, name: string): void {
  assertExists(before, name);
  const { [name]: _gone, ...contexts } = before.contexts;
  writeContexts({ current: before.current === name ? null : before.current, contexts });
  print(`${name} is deleted`);
}

function list({ current, contexts }: Contexts, json: boolean): void {
  const rows = Object.entries(contexts).map(([name, { managers, token, tunnel }]) => ({
    context: name,
    current: name === current,
    managers,
    token: token !== null,
    ...(tunnel && { tunnel }),
  }));

  const format = (): string =>
    formatItems(rows, [
      column('CONTEXT', (row) => row.context),
      column('CURRENT', (row) => (row.current ? 'yes' : '')),
      column('MANAGERS', (row) => `${row.managers.join(',')}${row.tunnel ? ' (through SSH)' : ''}`),
    ]);
  const ifEmpty = 'no cluster is stored; add one with quorate login ADDRESS --token-file FILE';
  printList({ json }, rows, format, ifEmpty);
}
