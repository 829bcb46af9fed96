/**
 * A file with a name is an application, which owns its services, volumes and schedules. Their ids
 * begin with the application's name, as in `shop.db`. But if an application adopts something that
 * already exists, the adopted thing keeps its id. So always read the owner from the record, and
 * never derive the owner from an id.
 */

/** An application's name has no dot, and is short enough to be the prefix of an instance's id. */
const APPLICATION = '[a-z0-9][a-z0-9_-]{0,31}';
export const APPLICATION_PATTERN = `^${APPLICATION}$`;
/** The name of a service, or its id in an application. */
export const SERVICE_REFERENCE_PATTERN = `^(${APPLICATION}\\.)?[A-Za-z0-9][A-Za-z0-9_-]{0,62}$`;

/** What an application can own. Queues are shared. */
export type OwnedKind = 'service' | 'volume' | 'schedule';

/** The name that the application's own file uses for an id, such as `db` for `shop.db`. */
export const toLocalName = (application: string | null | undefined, id: string): string =>
  application && id.startsWith(`${application}.`) ? id.slice(application.length + 1) : id;

/** `shop.db` for both `db` and `shop.db`. Without an application, the name stays as it is. */
export const qualify = (application: string | null | undefined, name: string): string =>
  application ? `${application}.${toLocalName(application, name)}` : name;

/** Where a file came from. This distinguishes files that have no application name. */
export interface FileOrigin {
  /** The absolute path of the file, or another `source`. null if it has none, as on stdin. */
  readonly path: string | null;
}
