// Runs a task through a client that was generated from the OpenAPI document.
import createClient from 'openapi-fetch';
import type { components, paths } from './api.js';

const api = createClient<paths>({
  baseUrl: process.env.QUORATE_MANAGERS,
  headers: { authorization: `Bearer ${process.env.QUORATE_TOKEN}` },
});
const body: components['schemas']['TaskRequest'] = {
  id: 'generated',
  run: { type: 'exec', argv: ['printenv', 'WORD'], env: { WORD: 'ok' } },
};
const one = await api.POST('/v1/tasks', { body });
if (one.data === undefined) throw new Error(one.error.detail);
const id: string = one.data.id;
const batch = await api.POST('/v1/tasks/batch', { body: [body] });
if (batch.data?.results[0]?.existing !== true) throw new Error(JSON.stringify(batch));
const { data, error } = await api.GET('/v1/tasks/{id}', {
  params: { path: { id }, query: { wait: '60s' } },
});
console.log(data?.result?.output ?? error?.detail);

// @ts-expect-error The stream has a type.
export const line: components['schemas']['AssignmentUpdate'] = { type: 'other' };
