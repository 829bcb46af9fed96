import type { Command } from 'commander';
import type { Client } from '../../client/client.js';
import type { ClusterView } from '../../protocol/schemas.js';
import { keepManagers } from '../lib/contexts.js';
import { type ClusterFlags, clusterVerb, entryOf, withClient } from '../lib/command.js';
import { nodeCounts, taskCounts } from '../lib/describe.js';
import { isLasting } from '../../protocol/errors.js';
import { codeOf, EXIT, ExitWith, errorLine, errorText } from '../lib/exit.js';
import { count, memory, note, paint, paintState, print, printJson } from '../lib/output.js';
import { fields, table } from '../lib/table.js';
import { versionText } from './upgrade.js';

interface Seen {
  readonly address: string;
  readonly view: ClusterView | null;
  readonly error: string | null;
}

type Asked = Seen & { readonly thrown: unknown };

export const command = (): Command =>
  clusterVerb(
    'status',
    'Ask every manager how it sees the cluster. Exits 3 when none leads.',
  ).action(async (flags: ClusterFlags) => {
    await withClient(flags, async (client) => {
      const seen = await askAll(client, entryOf(flags).managers);
      const best = bestView(seen);
      if (best !== null) keepManagers(best.managers.map(({ address }) => address));
      if (flags.json === true) {
        printJson({ cluster: best, managers: seen.map(({ thrown: _, ...each }) => each) });
      } else if (best !== null) {
        print(statusText(best, seen));
      }
      if (best === null) {
        const first = seen[0];
        const refused = seen.find(({ thrown }) => isLasting(codeOf(thrown)));
        if (refused !== undefined) throw refused.thrown;
        note(
          errorText(
            'noLeader',
            `no manager answered at ${seen.map(({ address }) => address).join(', ')} (${first?.error ?? 'no address'}); start one, or name others with --managers`,
          ),
        );
        throw new ExitWith(EXIT.unreachable);
      }
      if (!seen.some(({ view }) => view?.role === 'leader')) {
        note(
          errorText(
            'noLeader',
            'no manager leads now: a majority of the managers must run and reach each other. Nothing is lost meanwhile',
          ),
        );
        throw new ExitWith(EXIT.unreachable);
      }
    });
  });

/** Asks the known managers, and then the others that they name. */
async function askAll(client: Client, known: readonly string[]): Promise<Asked[]> {
  const asked = new Map<string, Promise<Asked>>();
  const ask = (address: string): Promise<Asked> => {
    const one = client.clusterOf(address).then(
      (view): Asked => ({ address, view, error: null, thrown: null }),
      (error: unknown): Asked => ({
        address,
        view: null,
        error: errorLine(error).replace(/^error /, ''),
        thrown: error,
      }),
    );
    asked.set(address, one);
    return one;
  };
  const first = await Promise.all(known.map(ask));
  const others = new Set(
    first.flatMap(({ view }) => view?.managers.map(({ address }) => address) ?? []),
  );
  await Promise.all([...others].filter((address) => !asked.has(address)).map(ask));
  const seen = await Promise.all(asked.values());
  // A manager can have two addresses (localhost, 127.0.0.1), but must appear once.
  const byServer = new Map<number | string, Asked>();
  for (const each of seen) byServer.set(each.view?.serverId ?? each.address, each);
  return [...byServer.values()].sort((a, b) => (a.view?.serverId ?? 99) - (b.view?.serverId ?? 99));
}

/** Returns the view of the leader, or without one the view with the highest term and revision. */
function bestView(seen: readonly Seen[]): ClusterView | null {
  const rank = (view: ClusterView): number[] => [
    view.role === 'leader' ? 1 : 0,
    view.term,
    view.revision,
  ];
  const views = seen.flatMap(({ view }) => (view === null ? [] : [view]));
  return (
    views.sort((a, b) => {
      const [left, right] = [rank(a), rank(b)];
      for (const [at, value] of left.entries())
        if (value !== right[at]) return (right[at] as number) - value;
      return 0;
    })[0] ?? null
  );
}

function statusText(best: ClusterView, seen: readonly Seen[]): string {
  const leader =
    best.managers.find(({ serverId }) => serverId === best.leader)?.name ??
    paint(process.stdout, 'red', 'none');
  const reached = new Map(seen.map((each) => [each.view?.serverId ?? null, each]));
  const rows = best.managers.map((member): string[] => {
    const its = reached.get(member.serverId)?.view ?? null;
    if (its === null)
      return [member.name, member.address, paintState('unreachable'), '-', '-', '-', '-', '-'];
    const behind = best.revision - its.revision;
    const free = its.disk === null ? '-' : memory(Math.floor(its.disk.freeBytes / 1_048_576));
    // A witness has no state. The revision in its view is the leader's.
    if (member.role === 'witness')
      return [
        member.name,
        member.address,
        paintState(its.role),
        count(its.term),
        count(its.commit),
        '-',
        '-',
        free,
      ];
    return [
      member.name,
      member.address,
      paintState(its.role),
      count(its.term),
      count(its.commit),
      count(its.revision),
      behind <= 0 ? '0' : count(behind),
      free,
    ];
  });
  const parts = [
    fields([
      ['cluster', best.clusterId],
      ['leader', leader],
      ['tasks', taskCounts(best.tasks)],
      ['nodes', nodeCounts(best.nodes)],
      ['version', releasesOf(best, seen)],
      ...(best.clusterVersion === undefined
        ? []
        : ([['upgrade', versionText(best.clusterVersion)]] as const)),
    ]),
    table(
      [
        { title: 'MANAGER' },
        { title: 'ADDRESS', shrinks: true },
        { title: 'ROLE' },
        { title: 'TERM', align: 'right' },
        { title: 'COMMIT', align: 'right' },
        { title: 'REVISION', align: 'right' },
        { title: 'BEHIND', align: 'right' },
        { title: 'DISK FREE', align: 'right' },
      ],
      rows,
    ),
  ];
  // Only the manager itself knows that it is repairing its disk.
  const notices = new Set([
    ...best.warnings,
    ...seen.flatMap(({ view }) => (view?.role === 'repairing' ? view.warnings : [])),
  ]);
  if (notices.size > 0)
    parts.push(
      [...notices]
        .map((notice) => `${paint(process.stdout, 'yellow', 'notice')}  ${notice}`)
        .join('\n'),
    );
  return parts.join('\n\n');
}

/** While managers are upgraded one by one they run different releases. */
function releasesOf({ version }: ClusterView, seen: readonly Seen[]): string {
  const releases = new Map<string, string[]>();
  for (const { view } of seen) {
    if (view === null) continue;
    const name =
      view.managers.find(({ serverId }) => serverId === view.serverId)?.name ??
      String(view.serverId);
    releases.set(view.version, [...(releases.get(view.version) ?? []), name]);
  }
  return releases.size < 2
    ? version
    : [...releases].map(([release, names]) => `${release} (${names.join(', ')})`).join(', ');
}
