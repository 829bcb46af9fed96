import { withMiddleware } from 'quorate-cluster';

export default withMiddleware((_, __, next) => next({ text: 'from middleware' })).defineHandlers({
  threaded: { run: (_, { text }) => text },
  broken() {
    throw Object.assign(new Error('broken', { cause: () => {} }), { code: 'E_BROKEN' });
  },
});
