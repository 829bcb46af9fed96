/**
 * Restate's side of bench/restate.ts: the services and their callers, in one process. Restate has
 * no `undo`. Its users keep their compensations in a list, which costs nothing until a step fails.
 */
import { Agent, request } from 'node:http';
import { createServer } from 'node:http2';
import { once } from 'node:events';
import { createEndpointHandler, handlers, RestatePromise, service, workflow } from '@restatedev/restate-sdk';
import { HANDLERS, measureLoad } from '../support/durable-loads.ts';
import { waitFor } from '../../test/support/processes.ts';
import { serve } from './remote.mjs';

const START_TIMEOUT_MS = 120_000;

const echo = service({ name: 'echo', handlers: { echo: async (_, input) => input } });
const run = (context, load) =>
  HANDLERS[load.handler](load, {
    step: (name, action) => context.run(name, action),
    all: (steps) => RestatePromise.all(steps),
    sleep: (_, ms) => context.sleep(ms),
    waitForSignal: (name) => context.promise(name).get(),
    runChildren: (_, inputs) => RestatePromise.all(inputs.map((input) => context.serviceClient(echo).echo(input))),
  });
const signal = handlers.workflow.shared((context, name) => context.promise(name).resolve(true));
// Only the handler that gets signals runs as a workflow, because a service costs Restate less.
const services = [echo, service({ name: 'plain', handlers: { run } }), workflow({ name: 'flow', handlers: { run, signal } })];

const agent = new Agent({ keepAlive: true });

async function post(port, path, body) {
  const headers = { 'content-type': 'application/json' };
  const call = request({ host: '127.0.0.1', port, path, agent, method: 'POST', headers });
  const [response] = await once(call.end(JSON.stringify(body)), 'response');
  await once(response.resume(), 'end');
  if (response.statusCode >= 300) throw new Error(`${path} has answered with ${response.statusCode}`);
  return true;
}

async function connect({ admin, ingress }) {
  const server = createServer(createEndpointHandler({ services, logger() {} }));
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const uri = `http://127.0.0.1:${server.address().port}`;
  await waitFor('the registration', () => post(admin, '/deployments', { uri }), START_TIMEOUT_MS);
  await waitFor('a first call', () => post(ingress, '/echo/echo', 1), START_TIMEOUT_MS);

  return {
    run: (id, load) => post(ingress, load.handler === 'signals' ? `/flow/${id}/run` : '/plain/run', load),
    signal: (id, name) => post(ingress, `/flow/${id}/signal`, name),
  };
}

let client;

serve(async ({ ports, load }) => {
  client ??= await connect(ports);
  return measureLoad(client, load);
});
