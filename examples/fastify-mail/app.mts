import Fastify from 'fastify';
import { defineHandlers, type QuorateClient } from 'quorate-cluster';

/** A provider that ignores a second mail with the same key, as most do. */
export type SendMail = (mail: { to: string; text: string; key: string }) => Promise<void>;

export const createHandlers = (send: SendMail) =>
  defineHandlers({
    // A handler can run twice, but its task keeps its id.
    welcome: ({ to }: { to: string }, { taskId }) => send({ to, text: 'Welcome!', key: taskId }),
  });
export type MailHandlers = ReturnType<typeof createHandlers>;

export async function createApp(client: QuorateClient<MailHandlers>) {
  // The limit holds for all workers together.
  await client.queues.upsert('mail', { rateLimit: { max: 10, per: '1m' } });
  const app = Fastify();
  const body = {
    type: 'object',
    required: ['email'],
    properties: { email: { type: 'string', format: 'email' } },
  };
  app.post<{ Body: { email: string } }>(
    '/signups',
    { schema: { body } },
    async (request, reply) => {
      const to = request.body.email;
      const unique = { key: `welcome:${to}`, ttl: '1d', onConflict: 'ignore' } as const;
      const { id } = await client.submit('welcome', { to }, { queue: 'mail', unique });
      return reply.code(202).send({ id });
    },
  );
  return app;
}
