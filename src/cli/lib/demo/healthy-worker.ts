import { createHandlers } from './jobs.js';

export default createHandlers({ isDiskFull: false });
