/** The handlers of examples/ai-agent, with a journal of their calls. This runs in a copy of the example. */
import { appendFileSync, existsSync, readFileSync } from 'node:fs';
import { setTimeout } from 'node:timers/promises';
import handlers, { tools } from './handlers.ts';
import { scriptedModel as model } from './model.ts';

const forever = new Promise(() => {});

/** Returns whether this is the first such call. */
function record(call) {
  const isFirst = !readFileSync('journal', 'utf8').includes(call);
  appendFileSync('journal', `${call}\n`);
  return isFirst;
}

// One tool and one answer stop halfway the first time, and the test then kills their worker.
for (const [name, tool] of Object.entries(tools)) {
  const { execute } = tool;
  tool.execute = (...args) => (record(name) && name === 'findOrder' ? forever : execute(...args));
}

const { doStream } = model;
model.doStream = async (options) => {
  const isFirst = record(`model ${options.prompt.filter(({ role }) => role === 'tool').length}`);
  const stall = new TransformStream({
    async transform(chunk, output) {
      if (isFirst && chunk.delta === ' so') await forever;
      // The last answer continues when the test has killed the leader.
      while (chunk.delta === ' euros' && !existsSync('leader-killed')) await setTimeout(20);
      output.enqueue(chunk);
    },
  });
  return { stream: (await doStream(options)).stream.pipeThrough(stall) };
};

export default handlers;
