import { QuorateClient, Worker } from 'quorate-cluster';

// So `next build` runs this route.
export const dynamic = 'force-static';

export async function GET() {
  const managers = [process.env.QUORATE_MANAGERS];
  const token = process.env.QUORATE_WORKER_TOKEN;
  const worker = new Worker({ managers, token, handlers: { next: () => 'ok' } });
  await worker.start();
  const result = await new QuorateClient({ managers, token: process.env.QUORATE_TOKEN }).run('next');
  await worker.close();
  return new Response(result);
}
