import { startAgent } from 'quorate-cluster/agent';

let agent;

// Next.js evaluates this module again after each edit, and nothing closes the agent before.
export async function respond() {
  try {
    agent ??= startAgent({ dataDir: process.env.AGENT_DIR, handlers: { version: () => 'version 1' } });
    return new Response(await (await agent).client.run('version'));
  } catch (error) {
    return new Response(`${error.code}: ${error.message}`, { status: 500 });
  }
}
