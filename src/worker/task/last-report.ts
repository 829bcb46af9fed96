import type { BodyOf, RequestInput } from '../../protocol/http.js';
import type { ConnectionPort } from '../connection/port.js';
import type { Outbox } from './reports.js';

/** The limits of one report. */
export const MAX_REPORT_ITEMS = 1000;
export const MAX_REPORT_BYTES = 4 << 20;

/**
 * For a process that ends now: registers the node again without capacity, and then sends all
 * reports. In the other order the leader would assign the released tasks to this same node. Blocks
 * until both calls complete, for at most `timeoutMs` each.
 */
export function sendLastReport(
  connection: ConnectionPort,
  leader: string,
  registration: BodyOf<'registerNode'>,
  outbox: Outbox,
  timeoutMs: number,
): void {
  const announcesShutdown = registration.stopping === true && registration.held.length > 0;
  if (connection.callSync === undefined || (outbox.size === 0 && !announcesShutdown)) return;
  const capacity = { cpuMillis: 0, memoryMiB: 0, slots: 0 };
  const [registered] = connection.callSync(
    leader,
    'registerNode',
    [{ params: {}, query: {}, body: { ...registration, capacity } }],
    timeoutMs,
  );
  const session = registered?.session ?? registration.session;
  if (session === undefined) return;
  const reports: RequestInput<'reportNode'>[] = [];
  while (outbox.size > 0)
    reports.push({
      params: { id: registration.id },
      query: {},
      body: { session, items: outbox.take(MAX_REPORT_ITEMS, MAX_REPORT_BYTES) },
    });
  if (reports.length > 0) connection.callSync(leader, 'reportNode', reports, timeoutMs);
}
