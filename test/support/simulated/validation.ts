import type { TSchema } from 'typebox';
import { Compile } from 'typebox/compile';
import type { Contract } from '../../../src/protocol/contracts/common.ts';
import { contracts } from '../../../src/protocol/http.ts';
import type { RouteName } from '../../../src/protocol/routes.ts';

interface Check {
  Check(value: unknown): boolean;
  Errors(value: unknown): unknown;
}
interface Checks {
  readonly params: Check;
  readonly query: Check;
  readonly body: Check | null;
  readonly answer: Check | null;
}

const compiled = new Map<RouteName, Checks>();
const compile = (schema: TSchema): Check => Compile(schema) as Check;

function getChecks(name: RouteName): Checks {
  let checks = compiled.get(name);
  if (checks === undefined) {
    const contract: Contract = contracts[name];
    checks = {
      params: compile(contract.params),
      query: compile(contract.query),
      body: contract.body === null ? null : compile(contract.body),
      answer: contract.response === null ? null : compile(contract.response),
    };
    compiled.set(name, checks);
  }
  return checks;
}

const describeViolation = (what: string, check: Check, value: unknown): string =>
  `${what} ${JSON.stringify(value)?.slice(0, 400)} does not fit: ${JSON.stringify(check.Errors(value))?.slice(0, 400)}`;

/** Validates a request, as fastify does before the handlers. Returns the violation, or null. */
export function requestViolation(
  name: RouteName,
  input: { params: unknown; query: unknown; body: unknown },
): string | null {
  const checks = getChecks(name);
  if (!checks.params.Check(input.params))
    return describeViolation('params', checks.params, input.params);
  if (!checks.query.Check(input.query))
    return describeViolation('query', checks.query, input.query);
  if (checks.body !== null && !checks.body.Check(input.body))
    return describeViolation('body', checks.body, input.body);
  return null;
}

/**
 * Validates a response. Returns the violation, or null. fastify would silently drop fields that are
 * not in the schema.
 */
export function responseViolation(name: RouteName, response: unknown): string | null {
  const check = getChecks(name).answer;
  return check === null || check.Check(response)
    ? null
    : describeViolation('answer', check, response);
}
