/** Files of a user whose cluster is behind https://jobs.example, for hosting.long.ts. */

export const SERVERLESS_FUNCTION = `import { QuorateClient } from 'quorate-cluster/client';

const client = new QuorateClient({
  managers: ['https://jobs.example'],
  token: process.env.QUORATE_TOKEN,
  requestTimeout: '8s', // less than the time limit of the function
});

export async function handler({ orderId }) {
  // With an id, a function that the platform runs twice submits one task.
  const { id } = await client.submit('sendReceipt', { orderId }, { id: \`receipt-\${orderId}\` });
  return { id };
}
`;

/** For Traefik's file provider. */
export const TRAEFIK_ROUTES = `http:
  routers:
    quorate: { rule: Host(\`jobs.example\`), service: quorate, tls: {} }
  services:
    quorate:
      loadBalancer:
        healthCheck: { path: /readyz, interval: 2s, timeout: 3s }
        servers:
          - url: http://10.0.0.1:8080
          - url: http://10.0.0.2:8080
          - url: http://10.0.0.3:8080
tls:
  certificates: [{ certFile: /etc/ssl/jobs.pem, keyFile: /etc/ssl/jobs.key }]
`;
