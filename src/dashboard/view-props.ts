import type { Role } from '../model/access.js';
import type { EventView } from '../protocol/events.js';
import type { Overview } from '../protocol/overview-schemas.js';
import type { Query } from './router.js';

export interface ViewProps {
  readonly overview: Overview;
  /** Recent events, newest first. */
  readonly events: readonly EventView[];
  /** The filters in the address. */
  readonly query: Query;
  /** Null if the managers require no tokens. */
  readonly role: Role | null;
  readonly name: string;
}

/** For the page of one queue, task, workflow, service or node. */
export interface DetailProps extends ViewProps {
  readonly id: string;
}
