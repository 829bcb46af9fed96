import type { ClusterView } from '../../src/protocol/schemas/cluster.ts';
import type { RequestResult, Transport } from '../../src/protocol/transport.ts';
import type { Operation } from '../support/linearizability/history.ts';
import type { Pipeline } from './pipeline.ts';

/**
 * Sends one request to one manager and records the outcome. There are no retries, which would
 * distort the history.
 */

export type Name = Operation['op'];
export type Observed =
  | { readonly ok: true; readonly output: NonNullable<Operation['output']> }
  | { readonly ok: false | null };

export async function ask(
  transport: Transport,
  address: string,
  name: Name,
  id: string,
  payload: string,
  timeoutMs: number,
): Promise<Observed> {
  const limits = { timeoutMs };
  switch (name) {
    case 'submit': {
      const body = { id, run: { type: 'handler', name: 'history', input: payload } } as const;
      const result = await transport.call(
        address,
        'submitTask',
        { params: {}, query: {}, body },
        limits,
      );
      // The same task exists and has finished. There are no workers here, so it was cancelled.
      if (result.kind === 'rejected' && result.problem.code === 'taskFinished')
        return { ok: true, output: { result: 'existing', cancelled: true } };
      if (result.kind !== 'ok') return rejected(result, 'taskConflict', { result: 'conflict' });

      const submitted = result.response;
      if (submitted.error !== null)
        throw new Error(`a submit was answered with ${JSON.stringify(result.response)}`);
      return {
        ok: true,
        output: submitted.existing
          ? { result: 'existing', cancelled: submitted.state === 'cancelled' }
          : { result: 'created' },
      };
    }
    case 'get': {
      const result = await transport.call(
        address,
        'getTask',
        { params: { id }, query: {}, body: null },
        limits,
      );
      if (result.kind !== 'ok') return onlyRead(rejected(result, 'taskNotFound', { found: false }));
      return toObservedTask(result.response);
    }
    case 'cancel': {
      const result = await transport.call(
        address,
        'cancelTask',
        { params: { id }, query: {}, body: {} },
        limits,
      );
      return result.kind === 'ok'
        ? { ok: true, output: { found: true } }
        : rejected(result, 'taskNotFound', { found: false });
    }
    case 'revision': {
      const result = await transport.call(
        address,
        'listNodes',
        { params: {}, query: { limit: 1 }, body: null },
        limits,
      );
      return result.kind === 'ok'
        ? { ok: true, output: { revision: result.response.revision } }
        : { ok: false };
    }
  }
}

/** A read that is pipelined with others on one connection. */
export async function read(pipeline: Pipeline, id: string, timeoutMs: number): Promise<Observed> {
  const response = await pipeline.get(`/v1/tasks/${id}`, timeoutMs);
  if (response === null) return { ok: false };
  if (response.status === 200) return toObservedTask(response.body);
  return (response.body as { readonly code?: string }).code === 'taskNotFound'
    ? { ok: true, output: { found: false } }
    : { ok: false };
}

/** A manager's own view of the cluster, or null if it does not respond. */
export async function getView(
  transport: Transport,
  address: string,
  timeoutMs: number,
): Promise<ClusterView | null> {
  const result = await transport.call(
    address,
    'getCluster',
    { params: {}, query: {}, body: null },
    { timeoutMs },
  );
  return result.kind === 'ok' ? result.response : null;
}

function toObservedTask(task: unknown): Observed {
  const { run, state } = task as {
    readonly run: { readonly input: string };
    readonly state: string;
  };
  return {
    ok: true,
    output: { found: true, payload: run.input, cancelled: state === 'cancelled' },
  };
}

/**
 * The `expected` code is a valid result. The listed codes guarantee that nothing happened.
 * Otherwise the outcome is unknown.
 */
function rejected(
  result: Exclude<RequestResult<'submitTask'>, { readonly kind: 'ok' }>,
  expected: string,
  output: NonNullable<Operation['output']>,
): Observed {
  if (result.kind === 'unreachable') return { ok: result.sent ? null : false };
  const { code, detail } = result.problem;
  if (code === expected) return { ok: true, output };
  // notBootstrapped: right after the founding, a new leader may not know yet that the cluster is
  // open.
  if (['noLeader', 'notBootstrapped', 'overloaded', 'shuttingDown'].includes(code))
    return { ok: false };
  if (code === 'outcomeUnknown') return { ok: null };
  throw new Error(`an operation was refused: ${code}: ${detail}`);
}

/** A read has no effect, so a read with an unknown outcome counts as not having happened. */
const onlyRead = (reported: Observed): Observed =>
  reported.ok === null ? { ok: false } : reported;
