/** An application that leaves a suspended task in the given directory, and runs until it is killed. */
import { setTimeout as pause } from 'node:timers/promises';
import { startAgent } from 'quorate-cluster/agent';
import handlers from './handlers.ts';

const { client } = await startAgent({ dataDir: process.argv[2] as string, handlers });
await client.submit('resume', null, { id: 'suspended' });
while (!JSON.stringify(await client.explain('suspended')).includes('signal')) await pause(50);
console.log('ready');
