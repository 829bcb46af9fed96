/** An application `shop` gives its service `db` the id `shop.db`. Commands accept both names. */
import type { Client } from '../../client/client.ts';
import { type OwnedKind, qualify, toLocalName } from '../../model/application.ts';
import { QuorateError } from '../../protocol/errors.ts';
import { UsageError } from '../../terminal/exit.ts';
import { parseId } from './flags/parse.ts';
import { column, formatItems } from './text/table.ts';

/**
 * Returns the id for a name on the command line. If something has exactly that id, the name is
 * returned. Otherwise `db` means `shop.db`, provided that only one application has a `db`. An
 * unknown name is returned as it is. Destructive commands set `requiresFullId`, which rejects the
 * short name. Otherwise a removal of `db` that is run twice would also remove `shop.db`.
 */
export async function resolveId(
  client: Client,
  kind: OwnedKind,
  text: string,
  { requiresFullId = false } = {},
): Promise<string> {
  const name = parseId(text, kind);
  const api = client[`${kind}s`];
  try {
    await api.get(name);
    return name;
  } catch (error) {
    if (!(error instanceof QuorateError && error.code === `${kind}NotFound`)) throw error;
  }

  const found: string[] = [];
  for await (const item of api.list()) {
    const id = 'id' in item ? item.id : item.name;
    // An item can belong to `shop` although its id is only `db`. It answers to `shop.db` too.
    if (qualify(item.application, id) === name) return id;
    if (toLocalName(item.application, id) === name) found.push(id);
  }

  const needsApplication = requiresFullId ? found.length > 0 : found.length > 1;
  if (needsApplication)
    throw new UsageError(`${kind} ${name} needs its application: write ${found.join(' or ')}`);
  return found[0] ?? name;
}

/**
 * A table in which the items of an application stand together. The ids stay in the first column.
 */
export function formatByApplication<Item extends { readonly application?: string }>(
  items: readonly Item[],
  columns: Parameters<typeof formatItems<Item>>[1],
): string {
  if (!items.some(({ application }) => application)) return formatItems(items, columns);
  const owner = column<Item>('APPLICATION', ({ application }) => application ?? '-');
  const sorted = items.toSorted((a, b) => (a.application ?? '').localeCompare(b.application ?? ''));
  return formatItems(sorted, columns.toSpliced(1, 0, owner));
}
