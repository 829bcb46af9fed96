import { createHandlers } from './jobs.ts';

export default createHandlers({ isDiskFull: true });
