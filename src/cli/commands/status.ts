/** `quorate status` asks each manager separately, so that it also works without a leader. */
import type { Command } from 'commander';
import type { Client } from '../../client/client.ts';
import { type Alert, compareAlerts, isSameAlert } from '../../model/alert.ts';
import { isPermanent } from '../../protocol/errors.ts';
import type { ClusterView } from '../../protocol/schemas/cluster.ts';
import { updateContextManagers } from '../../terminal/contexts.ts';
import {
  describeError,
  EXIT,
  ExitError,
  formatErrorMessage,
  toErrorCode,
} from '../../terminal/exit.ts';
import { failWith, print, printJson } from '../../terminal/output.ts';
import {
  type ClusterFlags,
  createClusterCommand,
  getUnreachableHint,
  resolveTarget,
  withClient,
} from '../lib/command.ts';
import { findOtherManagers } from '../lib/other-managers.ts';
import type { ManagerStatus } from './status-text.ts';

interface Flags extends ClusterFlags {
  readonly check?: boolean;
}

/** `cause` is what the request has thrown, and `error` is its text. Both are null on success. */
type StatusResult = ManagerStatus & { readonly alerts: readonly Alert[]; readonly cause: unknown };

export const command = (): Command =>
  createClusterCommand(
    'status',
    'The command asks every manager how it sees the cluster, and exits with 3 if there is no leader.',
  )
    .option('--check', 'exit with 1 if there is an alert of the level bad')
    .action((flags: Flags) => withClient(flags, (client) => showStatus(client, flags)));

async function showStatus(client: Client, flags: Flags): Promise<void> {
  const target = resolveTarget(flags);
  const direct = await queryManagers(client, target.managers, target.credentials.token);
  const forwarded = await queryLeader(client, direct);
  const statuses = oncePerManager(forwarded === null ? direct : [...direct, forwarded.status]);

  const answered = direct.flatMap(({ address, view }) => (view === null ? [] : address));
  const best = bestView(statuses);
  // Keep the addresses of the stored login up to date, because managers come and go.
  if (best !== null)
    updateContextManagers(
      best.managers.map(({ address }) => address),
      answered,
    );

  let alerts = collectAlerts(best, statuses);
  const wouldPassCheck = flags.check === true && best?.role === 'leader' && !alerts.some(isBad);
  if (wouldPassCheck) alerts = await addOverlookedProblems(client, alerts);

  if (flags.json === true) {
    const managers = statuses.map(({ address, view, error }) => ({ address, view, error }));
    printJson({ cluster: best, managers, alerts });
  } else if (best !== null) {
    // PERF: the text needs a dozen files, which a script that reads JSON or gets an error does not.
    const { formatStatus } = await import('./status-text.ts');
    print(formatStatus(best, statuses, alerts, forwarded?.members ?? []));
  }

  if (best === null) return failWithoutAnswer(statuses, target);
  if (!statuses.some(({ view }) => view?.role === 'leader'))
    failWithoutLeader(
      'no manager leads now: a majority of the managers must run and reach each other. Nothing is lost meanwhile',
    );
  if (flags.check === true && alerts.some(isBad)) throw new ExitError(EXIT.failed);
}

const isBad = ({ level }: Alert): boolean => level === 'bad';

/**
 * A manager that has just started can be the leader before it has applied its log, and it overlooks
 * problems until then. So this function waits for the log, and asks the leader again.
 */
async function addOverlookedProblems(client: Client, alerts: readonly Alert[]): Promise<Alert[]> {
  // One page of the queues waits for the leader's log, and even a limited token may read it.
  await client.queues.list()[Symbol.asyncIterator]().next();

  const current = await client.cluster.getAlerts();
  return [...current.filter(isBad), ...alerts];
}

async function failWithoutAnswer(
  statuses: readonly StatusResult[],
  target: ReturnType<typeof resolveTarget>,
): Promise<never> {
  // An error such as an invalid token explains more than "no manager responded".
  const rejected = statuses.find(({ cause }) => isPermanent(toErrorCode(cause)));
  if (rejected !== undefined) throw rejected.cause;

  const addresses = statuses.map(({ address }) => address).join(', ');
  const reason = statuses[0]?.error ?? 'no address';
  const hint = await getUnreachableHint(target);
  failWithoutLeader(`no manager responded at ${addresses} (${reason}). ${hint}`);
}

function failWithoutLeader(message: string): never {
  failWith(formatErrorMessage('noLeader', message), EXIT.unreachable);
}

/** Asks the known managers, and then the others that they name. */
async function queryManagers(
  client: Client,
  known: readonly string[],
  token: string | undefined,
): Promise<StatusResult[]> {
  const query = (address: string) => queryManager(client, address);
  const ofKnown = await Promise.all(known.map(query));

  const listed = ofKnown.flatMap(({ view }) => view?.managers.map(({ address }) => address) ?? []);
  const others = await findOtherManagers(client, known, token, listed);
  const ofOthers = await Promise.all(others.map(query));
  return oncePerAddress([...ofKnown, ...ofOthers]);
}

async function queryManager(client: Client, address: string): Promise<StatusResult> {
  const requests = Promise.all([client.cluster.getAt(address), client.cluster.getAlerts(address)]);
  try {
    const [view, alerts] = await requests;
    return { address, view, alerts, error: null, cause: null };
  } catch (cause) {
    return { address, view: null, alerts: [], error: describeError(cause), cause };
  }
}

/**
 * If the leader has not answered at its own address, asks the leader through another address, which
 * forwards the requests. The earlier answers from such an address are not enough: behind a load
 * balancer, the view and the alerts may have come from two different managers.
 */
async function queryLeader(client: Client, statuses: readonly StatusResult[]) {
  const best = bestView(statuses);
  const address = best?.managers.find(({ serverId }) => serverId === best.leader)?.address;
  const hasAnswered = statuses.some((status) => status.address === address && status.view !== null);
  if (address === undefined || hasAnswered) return null;

  try {
    const view = await client.cluster.get();
    if (view.role !== 'leader') return null;
    const [alerts, members] = await Promise.all([
      client.cluster.getAlerts(),
      client.managers.list(),
    ]);
    return { status: { address, view, alerts, error: null, cause: null }, members };
  } catch {
    // The views of the others are still worth showing.
    return null;
  }
}

/** Keeps the last status of each address. */
function oncePerAddress(statuses: readonly StatusResult[]): StatusResult[] {
  const byAddress = new Map(statuses.map((status) => [status.address, status]));
  return [...byAddress.values()];
}

/** A manager can have two addresses (localhost, 127.0.0.1), but must appear once. */
function oncePerManager(statuses: readonly StatusResult[]): StatusResult[] {
  const byServer = new Map<number | string, StatusResult>();
  for (const status of oncePerAddress(statuses))
    byServer.set(status.view?.serverId ?? status.address, status);

  const rankAfterAllOthers = 99;
  const rank = ({ view }: StatusResult): number => view?.serverId ?? rankAfterAllOthers;
  return [...byServer.values()].sort((a, b) => rank(a) - rank(b));
}

/**
 * Returns the view of the leader, or without one the view with the highest term and revision. A
 * manager whose state has diverged from that of the others comes last.
 */
function bestView(statuses: readonly ManagerStatus[]): ClusterView | null {
  const isLeader = ({ role }: ClusterView): number => Number(role === 'leader');
  const views = statuses.flatMap(({ view }) => (view === null ? [] : [view]));
  const isSound = ({ role }: ClusterView): number => Number(role !== 'diverged');
  views.sort(
    (a, b) =>
      isLeader(b) - isLeader(a) ||
      isSound(b) - isSound(a) ||
      b.term - a.term ||
      b.revision - a.revision,
  );
  return views[0] ?? null;
}

/**
 * Returns the alerts of the manager with the best view. Adds the alerts of other managers that are
 * repairing their disks or have diverged, because only those managers may know about that.
 */
function collectAlerts(best: ClusterView | null, statuses: readonly StatusResult[]): Alert[] {
  const all = statuses.flatMap(({ view, alerts }) =>
    view === best
      ? alerts
      : alerts.filter(({ code }) => code === 'managerRepairing' || view?.role === 'diverged'),
  );
  return all
    .filter((alert, index) => all.findIndex((other) => isSameAlert(other, alert)) === index)
    .map((alert) => (alert.code === 'noLeader' ? withAllReasons(alert, statuses) : alert))
    .sort(compareAlerts);
}

/** Each manager knows only why its own connections fail, and a firewall may block one direction. */
function withAllReasons(noLeader: Alert, statuses: readonly StatusResult[]): Alert {
  const all = statuses.flatMap(({ alerts }) => alerts.filter(({ code }) => code === 'noLeader'));
  return { ...noLeader, text: all.map(({ text }) => text).join(' ') };
}
