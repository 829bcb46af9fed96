import { type TSchema, Type } from 'typebox';
import type { RouteName } from '../routes.ts';
import { Query } from '../schemas/common.ts';

/** The schemas of the requests and responses of a route. */
export interface Contract {
  readonly params: TSchema;
  readonly query: TSchema;
  /** null if the route has no body. */
  readonly body: TSchema | null;
  /** A missing body does not count as `{}`, because `{}` would erase something. */
  readonly requiresBody?: true;
  /** null if the response is a stream. */
  readonly response: TSchema | null;
}

/**
 * The schemas of a route. A route has no query and no body unless its row says so. Its `params` are
 * derived from its path.
 */
export type Row = Partial<Omit<Contract, 'params'>> & Pick<Contract, 'response'>;
export type SomeRows = Partial<Record<RouteName, Row>>;

export const RevisionSchema = Type.Object({ revision: Type.Integer() });
/** With `stale`, the manager that receives a read answers it, and may lack the latest writes. */
export const Consistency = Type.Enum(['linearizable', 'stale']);
export const Limit = Type.Integer({ minimum: 1, maximum: 1000 });
export const Cursor = Type.Optional(Type.String({ maxLength: 512 }));
/** The query parameters that all paginated lists share. */
export const PageFields = { limit: Limit, cursor: Cursor, consistency: Consistency };
export const ConsistencyQuery = Query({ consistency: Consistency });
