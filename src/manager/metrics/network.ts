import { X509Certificate } from 'node:crypto';
import type { MetricsPage, Sample } from '../../metrics/page.ts';
import type { Replies } from '../api/http/replies.ts';
import type { HttpStats } from '../api/http/server.ts';
import type { TcpTransport } from '../peers/peers.ts';
import type { Replica } from '../replica/replica.ts';
import { toSamples } from './samples.ts';

/** Adds the connections and messages between managers. */
export function addPeerMetrics(
  { counter, gauge }: MetricsPage,
  replica: Replica,
  transport: TcpTransport,
): void {
  gauge(
    'peers_connected',
    'Other managers that this one is connected to',
    () => transport.peersConnected,
  );
  counter('peer_messages_total', 'Messages on the peer port', ['direction'], () =>
    toSamples('direction', {
      sent: transport.stats.messagesSent,
      received: transport.stats.messagesReceived,
      dropped: transport.stats.messagesDropped,
    }),
  );
  counter(
    'peer_connections_total',
    'Connections that this manager made to other managers',
    () => transport.stats.connectionsOpened,
  );
  counter(
    'peer_rejected_total',
    'Connections on the peer port that were rejected or closed, by reason',
    ['reason'],
    () => toSamples('reason', transport.stats.rejected),
  );
  counter('snapshots_total', 'Snapshots streamed between managers', ['outcome'], () =>
    toSamples('outcome', {
      sent: transport.stats.snapshotsSent,
      received: transport.stats.snapshotsReceived,
      failed: transport.stats.snapshotsFailed,
      resumed: replica.stats.snapshots.resumed,
    }),
  );
}

/**
 * Adds the connections and responses of the API. `http` returns null until the server is loaded.
 */
export function addHttpMetrics(
  { counter, gauge }: MetricsPage,
  http: () => HttpStats | null,
  responses: Replies['counts'],
): void {
  gauge(
    'certificate_expiration_timestamp_seconds',
    'When the certificates of this manager expire, in seconds since 1970; none without TLS',
    ['use'],
    () =>
      Object.entries(http()?.certificates ?? {}).map(
        ([use, pem]): Sample => [{ use }, Date.parse(new X509Certificate(pem).validTo) / 1000],
      ),
  );

  counter('http_requests_total', 'Responses by route and status class', ['route', 'class'], () =>
    Object.entries(responses).flatMap(([route, { ok, rejected, failed }]): Sample[] =>
      // Most routes are never called on most managers.
      ok + rejected + failed === 0
        ? []
        : [
            [{ route, class: '2xx' }, ok],
            [{ route, class: '4xx' }, rejected],
            [{ route, class: '5xx' }, failed],
          ],
    ),
  );
  gauge(
    'http_assignment_streams',
    'Streams of assignments that are open',
    () => http()?.watchers ?? 0,
  );
  gauge('http_event_streams', 'Streams of events that are open', () => http()?.readers ?? 0);
  gauge(
    'http_connections',
    'Connections to the API that are open',
    () => http()?.connections() ?? 0,
  );
  counter(
    'http_connections_dropped_total',
    'Connections rejected because there were too many',
    () => http()?.connectionsDropped ?? 0,
  );
}
