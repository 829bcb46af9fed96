/** The saved logins in ~/.config/quorate/contexts.json. Each login is called a context. */
import { mkdirSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { replaceFileSync } from '../../storage/files.ts';
import { createAddressPolicy } from '../client/managers/learned-address.ts';
import { pinsCa } from '../protocol/token.ts';
import { tryParseObject, tryReadFile } from '../shared/try-read.ts';
import { findUserDirectory, requireUserDirectory } from '../shared/user-directories.ts';

/**
 * For each manager's address, such as https://10.0.0.1:7101, the SSH destination of its machine.
 */
export type Tunnel = { readonly [manager: string]: string };

/** A cluster that `quorate login` has stored. */
export interface Context {
  readonly managers: readonly string[];
  /**
   * The addresses in `managers` that the user gave and that no manager advertises, such as the
   * address of a proxy.
   */
  readonly aliases?: readonly string[];
  /** null if the managers require no token. */
  readonly token: string | null;
  /** Set if the managers can be reached only through SSH (ssh-tunnel.ts). */
  readonly tunnel?: Tunnel;
}

export interface Contexts {
  /** The name of the context that commands use, or null. */
  readonly current: string | null;
  readonly contexts: { readonly [name: string]: Context };
}

const NONE: Contexts = { current: null, contexts: {} };

const CONTEXTS_FILE = 'contexts.json';

/** An unreadable file counts as empty, because every command reads it. A login replaces it. */
export function readContexts(): Contexts {
  const directory = findUserDirectory('config');
  if (directory === null) return NONE;

  const text = tryReadFile(join(directory, CONTEXTS_FILE));
  const { current = null, contexts } = tryParseObject<Contexts>(text) ?? {};
  return typeof contexts === 'object' && contexts !== null ? { current, contexts } : NONE;
}

/** Only its owner can read the file, because it has tokens. */
export function writeContexts(contexts: Contexts): void {
  const file = join(requireUserDirectory('config'), CONTEXTS_FILE);
  mkdirSync(dirname(file), { recursive: true, mode: 0o700 });
  replaceFileSync(file, `${JSON.stringify(contexts, null, 2)}\n`, 0o600);
}

/** Stores a login, and makes it the current one. */
export const saveContext = (name: string, context: Context): void =>
  writeContexts({ current: name, contexts: { ...readContexts().contexts, [name]: context } });

/**
 * Replaces the managers of the current context with `listed`, unless that list is from another
 * cluster. The context keeps its aliases, and those of its addresses that are in `answered`.
 */
export function updateContextManagers(
  listed: readonly string[],
  answered: readonly string[] = [],
): void {
  const { current, contexts } = readContexts();
  const context = current === null ? undefined : contexts[current];
  if (current === null || context === undefined) return;

  const { allows } = createAddressPolicy(context.managers, !pinsCa(context.token));
  const members = listed.map((address) => new URL(address).origin).filter(allows);
  const isSameCluster = context.managers.some((address) => members.includes(address));
  if (!isSameCluster) return;

  const kept = context.managers.filter(
    (address) => context.aliases?.includes(address) || answered.includes(address),
  );
  const managers = [...new Set([...kept, ...members])];
  const isUnchanged =
    managers.length === context.managers.length &&
    managers.every((address) => context.managers.includes(address));
  if (isUnchanged) return;

  try {
    writeContexts({ current, contexts: { ...contexts, [current]: { ...context, managers } } });
  } catch {
    // The command must work even on a full disk.
  }
}

/** The cluster that commands use by default, or null without a login. */
export function currentContext(): Context | null {
  const { current, contexts } = readContexts();
  return current === null ? null : (contexts[current] ?? null);
}
