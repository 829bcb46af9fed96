import handlers from './handlers.ts';
import sagaHandlers from './saga-handlers.ts';
import valueHandlers from './value-handlers.ts';

export default { ...handlers, ...sagaHandlers, ...valueHandlers };
