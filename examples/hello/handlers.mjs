import { createHmac } from 'node:crypto';

export default {
  greet({ name }) {
    const text = `Hello, ${name}!`;
    const signature = createHmac('sha256', process.env.SIGNING_KEY).update(text).digest('hex');
    return { text, signature };
  },
};
