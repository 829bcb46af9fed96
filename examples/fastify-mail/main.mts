import { QuorateClient, Worker } from 'quorate-cluster';
import { createApp, createHandlers, type MailHandlers } from './app.mts';

const managers = (process.env.QUORATE_MANAGERS ?? 'http://127.0.0.1:7101').split(',');
const client = new QuorateClient<MailHandlers>({ managers, token: process.env.QUORATE_TOKEN });
const handlers = createHandlers(async ({ to }) => console.log(`sent to ${to}`));
const worker = new Worker({ managers, token: process.env.QUORATE_WORKER_TOKEN, handlers });
await worker.start();

const app = await createApp(client);
app.addHook('onClose', async () => {
  await worker.close({ timeout: '30s' });
  await client.close();
});

// npm and nodemon can deliver one signal twice, so only a later signal ends the process at once.
let signalledAt = 0;
function shutDown() {
  if (signalledAt === 0) {
    signalledAt = Date.now();
    void app.close();
  } else if (Date.now() - signalledAt > 1000) process.exit(130);
}
process.on('SIGTERM', shutDown).on('SIGINT', shutDown);

console.log(await app.listen({ host: '127.0.0.1', port: Number(process.env.PORT ?? 3000) }));
