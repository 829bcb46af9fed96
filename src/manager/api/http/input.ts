import { type TSchema, Type } from 'typebox';
import type { Contract } from '../../../protocol/contracts/common.ts';
import { fieldError } from '../../../protocol/errors.ts';
import { contracts, type RequestInput } from '../../../protocol/http.ts';
import { type RouteName, routes } from '../../../protocol/routes.ts';
import { compilePruner, compileValidator } from './validate.ts';

/** The parts of a call as they arrived. A missing part counts as empty. */
export interface RawInput {
  readonly params?: unknown;
  readonly query?: unknown;
  readonly body?: unknown;
}

/** Returns the input for the handler, and may change `raw`. Throws `invalidRequest`. */
export type InputParser<Name extends RouteName> = (raw: RawInput) => RequestInput<Name>;

/** Routes without a body also accept `{}`. */
const EMPTY = Type.Union([Type.Null(), Type.Object({}, { additionalProperties: false })]);
const parsers = new Map<RouteName, InputParser<RouteName>>();

/**
 * Returns the validator of a route, which is the same over HTTP, a WebSocket or in memory. An
 * unknown field from a client is probably a typing error, and is rejected. An unknown field from a
 * worker is dropped, because the worker may be newer. Either way, handlers see only fields that the
 * schema bounds.
 */
export function getInputParser<Name extends RouteName>(name: Name): InputParser<Name> {
  const parser = parsers.get(name) ?? compileInputParser(name);
  parsers.set(name, parser);
  return parser as InputParser<Name>;
}

function compileInputParser(name: RouteName): InputParser<RouteName> {
  const contract: Contract = contracts[name];
  const compilePart = (schema: TSchema, where: 'path' | 'query' | 'body') => {
    const prune = routes[name].role === 'worker' ? compilePruner(schema) : null;
    const validate = compileValidator(schema);
    // A missing body counts as `{}` only if the schema accepts that.
    const mayBeEmpty = where !== 'body' || validate({}) === null;
    return (part: unknown): unknown => {
      const value = mayBeEmpty ? (part ?? {}) : part;
      prune?.(value);
      const invalid = validate(value);
      if (invalid !== null) throw fieldError(invalid.path, invalid.reason, where);
      return value;
    };
  };

  const parseParams = compilePart(contract.params, 'path');
  const parseBody = compilePart(contract.body ?? EMPTY, 'body');
  const parseQuery = compilePart(contract.query, 'query');

  return (raw) => {
    if (name === 'submitTask' && Array.isArray(raw.body))
      throw fieldError(
        [],
        `expected one task: send an array to ${routes.submitTasks.path}`,
        'body',
      );

    if (contract.requiresBody && raw.body == null)
      throw fieldError([], 'is missing: send the settings, or {} for the defaults', 'body');

    const params = parseParams(raw.params);
    const body = parseBody(raw.body);
    const query = parseQuery(raw.query);
    return { params, query, body: contract.body === null ? null : body } as RequestInput<RouteName>;
  };
}
