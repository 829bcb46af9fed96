/** Loopback servers that refuse what the causes ask. */
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { SMTPServer } from 'smtp-server';

/** `/status/404/...` responds with that status, `/s3/CODE/...` with that error of S3. */
function respond(request, response) {
  const [, kind, detail] = request.url.split('/');
  const id = randomUUID();
  if (kind === 'hang') return;
  if (kind === 'reset') request.socket.destroy();
  else if (kind === 'html') response.end(`<html><title>${id}</title></html>`);
  else if (kind === 's3')
    response
      .writeHead({ NoSuchKey: 404, NoSuchBucket: 404, AccessDenied: 403, SlowDown: 503 }[detail])
      .end(`<Error><Code>${detail}</Code><Message>Not served: ${request.url}</Message></Error>`);
  else response.writeHead(Number(detail)).end(JSON.stringify({ requestId: id }));
}

export async function startServers() {
  const http = createServer(respond).listen(0, '127.0.0.1');
  const smtp = new SMTPServer({
    authOptional: true,
    allowInsecureAuth: true,
    disabledCommands: ['STARTTLS'],
    onAuth: ({ username }, _, done) => done(new Error(`5.7.8 ${username} is not accepted`)),
    onRcptTo({ address }, _, done) {
      const [responseCode, text] = address.includes('full')
        ? [452, `4.2.2 The mailbox of ${address} is over its quota`]
        : [550, `5.1.1 <${address}>: Recipient address rejected: User unknown`];
      done(Object.assign(new Error(text), { responseCode }));
    },
  });
  await Promise.all([once(http, 'listening'), once(smtp.listen(0, '127.0.0.1'), 'listening')]);
  return {
    env: {
      HTTP_URL: `http://127.0.0.1:${http.address().port}`,
      SMTP_PORT: String(smtp.server.address().port),
    },
    close() {
      http.close().closeAllConnections();
      smtp.close();
    },
  };
}
