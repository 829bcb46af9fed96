import { stringifyJson } from '../../../model/util/json-numbers.ts';
import type { ResponseOf } from '../../../protocol/http.ts';
import type { SubmitResult } from '../../../protocol/schemas/task-requests.ts';

/** PERF: submit results skip JSON.stringify, as ids (ID_PATTERN) and states need no escaping. */
export function serializeResponse(route: string, response: unknown): string {
  if (route === 'submitTask') return serializeResult(response as SubmitResult);
  if (route !== 'submitTasks') return stringifyJson(response);
  const { results, acceptsZstd } = response as ResponseOf<'submitTasks'>;
  let text = '{"results":[';
  for (let index = 0; index < results.length; index++)
    text += (index === 0 ? '' : ',') + serializeResult(results[index] as SubmitResult);
  return acceptsZstd ? `${text}],"acceptsZstd":true}` : `${text}]}`;
}

function serializeResult(result: SubmitResult): string {
  const { id, state, existing, revision, error } = result;
  const hasOptionalField = result.result !== undefined || result.isCreator !== undefined;
  if (error !== null || state === null || hasOptionalField) return stringifyJson(result);

  return `{"id":"${id}","state":"${state}","existing":${existing},"revision":${revision},"error":null}`;
}
