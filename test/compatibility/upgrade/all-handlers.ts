import handlers from './handlers.js';
import sagaHandlers from './saga-handlers.js';
import valueHandlers from './value-handlers.js';

export default { ...handlers, ...sagaHandlers, ...valueHandlers };
