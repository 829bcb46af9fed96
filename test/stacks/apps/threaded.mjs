import { withMiddleware } from 'quorate';

export default withMiddleware((_, __, next) => next({ text: 'from middleware' })).defineHandlers({
  threaded: { run: (_, { text }) => text },
  broken() {
    throw Object.assign(new Error('broken', { cause: () => {} }), { code: 'E_BROKEN' });
  },
});
