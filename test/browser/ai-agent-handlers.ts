/** The handlers of examples/ai-agent, with a journal of their calls, for ai-agent.long.ts. */
import { appendFileSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { packageRoot } from '../support/package-root.js';

const load = (name: string) => import(join(packageRoot(), 'examples/ai-agent', name));
const { default: handlers, tools } = await load('handlers.mjs');
const { model } = await load('model.mjs');
const journal = process.env['JOURNAL'] as string;
const forever = new Promise<void>(() => {});

/** Returns whether this is the first such call. */
function record(call: string): boolean {
  const isFirst = !readFileSync(journal, 'utf8').includes(call);
  appendFileSync(journal, `${call}\n`);
  return isFirst;
}

// One tool and one answer stop halfway the first time, and the test then kills their worker.
for (const name of Object.keys(tools)) {
  const { execute } = tools[name];
  tools[name].execute = (...args: unknown[]) =>
    record(name) && name === 'findOrder' ? forever : execute(...args);
}

const { doStream } = model;
model.doStream = async (options: { prompt: unknown[] }) => {
  const isFirst = record(`model ${(options.prompt.length - 1) / 2}`);
  const stall = new TransformStream({
    transform: (chunk, output) =>
      isFirst && chunk.delta === ' so' ? forever : output.enqueue(chunk),
  });
  return { stream: (await doStream(options)).stream.pipeThrough(stall) };
};

export default handlers;
