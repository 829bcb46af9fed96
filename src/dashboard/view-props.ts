import type { Role } from '../model/access.js';
import type { EventView } from '../protocol/events.js';
import type { Overview } from '../protocol/overview-schemas.js';

export interface ViewProps {
  readonly overview: Overview;
  /** Recent events, newest first. */
  readonly events: readonly EventView[];
  /** Null if the managers require no tokens. */
  readonly role: Role | null;
  readonly name: string;
}
