/** Calls the guide's function as a platform does. The process must then end by itself. */
import { POST } from './serverless.mjs';

const response = await POST(new Request('http://localhost', { method: 'POST', body: '{"email":"eve"}' }));
console.log(await response.text());
