/** Finds out whether the page is up to date, and if it is not, says why and what to do. */
import type { ComponentChildren } from 'preact';
import type { ClusterView } from '../protocol/schemas/cluster.ts';
import { type ApiError, callApi } from './api.ts';
import { Runbook } from './components/runbook.tsx';
import { useLoader } from './hooks.ts';
import { duration } from './text.ts';

const PROBE_EVERY_MS = 1000;
const PROBE_TIMEOUT_MS = 3000;
/** An election takes about a second, so by this time several elections have failed. */
const STOPPED_AFTER_MS = 10_000;

export interface Connection {
  /** Why the page is not up to date, or null. */
  readonly error: Pick<ApiError, 'code' | 'message'> | null;
  /** The least age of the data on the page. */
  readonly ageMs: number;
  /** For how long the manager has known no leader, or 0. */
  readonly leaderlessMs: number;
  /** Whether the last request for events has succeeded. */
  readonly live: boolean;
}

/**
 * Other requests may rightly take long. But even an overloaded manager answers this request at once
 * and without a login, so a short silence means that the manager hangs.
 */
const probe = () => callApi('getLeader', {}, { timeoutMs: PROBE_TIMEOUT_MS });

/** `overviewError` and `respondedAt` tell how the last requests to the leader have ended. */
export function useConnection(
  overviewError: ApiError | null,
  respondedAt: number | null,
  live: boolean,
): Connection {
  const { response, error: probeError } = useLoader(probe, null, PROBE_EVERY_MS);
  const leaderlessMs = (probeError === null && response?.leaderlessMs) || 0;
  const ageMs = Math.max(leaderlessMs, respondedAt === null ? 0 : Date.now() - respondedAt);

  let error: Connection['error'] = overviewError;
  if (probeError?.code === 'unreachable') error = probeError;
  else if (leaderlessMs > 0) error = { code: 'noLeader', message: 'there is no leader' };
  return { error, ageMs, leaderlessMs, live };
}

interface Props {
  readonly connection: Connection;
  /** Null if the page shows no data, for example before the login. */
  readonly cluster: ClusterView | null;
}

export function ConnectionBanner(props: Props) {
  const trouble = describeTrouble(props);
  // The empty element stays, so that screen readers announce a text that appears in it later.
  return (
    <div role="status" class={trouble === null ? undefined : 'trouble'}>
      {trouble}
    </div>
  );
}

function describeTrouble({ connection, cluster }: Props): ComponentChildren {
  const { error, ageMs, leaderlessMs } = connection;
  if (error === null) return null;

  const old = cluster !== null && ageMs > 0 && `What you see is at least ${duration(ageMs)} old.`;
  if (error.code === 'unreachable')
    return (
      <>
        <b>This manager does not respond.</b> {old} The page reconnects by itself.{' '}
        <OtherManagers cluster={cluster} />
      </>
    );

  if (error.code !== 'noLeader')
    return (
      <>
        <b>This page could not be updated.</b> {old} The manager responded: {error.message}
      </>
    );

  if (leaderlessMs < STOPPED_AFTER_MS)
    return (
      <>
        <b>There is no leader.</b> {old} An election takes about a second. Running tasks continue,
        and nothing is lost.
      </>
    );

  const silent = cluster?.silentManagers ?? [];
  return (
    <>
      <b>The cluster has stopped</b>, unless only this manager is cut off from it. This manager has
      known no leader for {duration(leaderlessMs)}
      {silent.length > 0 && `, and does not hear from ${silent.join(', ')}`}. {old} Without a
      leader, no task starts, and nobody can log in. Start the managers that are down, and check
      that they can reach each other. <OtherManagers cluster={cluster} ownId={cluster?.serverId} />
      <Runbook code="noLeader" />
    </>
  );
}

/** Behind a proxy, the page's host does not tell which manager is answering, but `ownId` does. */
function OtherManagers({
  cluster,
  ownId,
}: Pick<Props, 'cluster'> & { ownId?: number | undefined }) {
  const others = cluster?.managers.filter(
    ({ serverId, name, address }) =>
      serverId !== ownId &&
      new URL(address).host !== location.host &&
      !cluster.silentManagers?.includes(name),
  );
  if (others === undefined || others.length === 0) return null;

  return (
    <>
      Other managers:{' '}
      {others.map(({ name, address }) => (
        <a key={name} href={`${address}${location.pathname}${location.search}`}>
          {name}
        </a>
      ))}
    </>
  );
}
