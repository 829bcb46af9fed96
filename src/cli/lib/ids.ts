import { v7 } from 'uuid';

/**
 * The id of a task is chosen before the first try. So a repeated submit is safe, and a person can
 * look for the task if the response is lost.
 */
export const uuidv7 = (): string => v7();
