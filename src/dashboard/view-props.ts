import type { Role } from '../model/access/credentials.ts';
import type { AuditEvent } from '../protocol/schemas/events.ts';
import type { Overview } from '../protocol/schemas/overview.ts';
import type { Query } from './router.ts';

export interface ViewProps {
  readonly overview: Overview;
  /** Reads the overview again at once, after a change. */
  readonly refreshOverview: () => void;
  /** Recent events, newest first. */
  readonly events: readonly AuditEvent[];
  /** The filters in the address. */
  readonly query: Query;
  /** Null if the managers require no tokens. */
  readonly role: Role | null;
  /** The queues to which the token is limited (model/access/scope.ts), or undefined for all. */
  readonly scope: readonly string[] | undefined;
  /** Whether the token has the grant to pause its queues and to update their limits. */
  readonly controlsQueues: boolean;
}

/** For the page of one queue, task, workflow, service or node. */
export interface DetailProps extends ViewProps {
  readonly id: string;
}
