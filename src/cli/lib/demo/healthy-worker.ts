import { createHandlers } from './jobs.ts';

export default createHandlers({ isDiskFull: false });
