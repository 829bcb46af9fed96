/*
 * The engine answers with the status 304 if a container is already started or stopped, with 404 if
 * a thing does not exist, and with 409 if the thing's state does not allow the call.
 */

/** The engine rejected a call, with this HTTP status and message. */
export class DockerApiError extends Error {
  readonly status: number;
  constructor(status: number, message: string) {
    super(message);
    this.status = status;
  }
}

/**
 * Whether the engine's own words in an error match the pattern. The engines have no error codes, and
 * their messages repeat the user's commands and paths, which may say anything.
 */
export const engineSays = ({ message }: Pick<Error, 'message'>, pattern: RegExp): boolean =>
  pattern.test(message.replace(/"(\\.|[^"\\])*"|`.*?`|(?<= )\.{0,2}\/.*?(?=: |$)/gm, '""'));

/** The engine did not respond. It may have carried out the call all the same. */
export class DockerUnavailableError extends Error {}

/**
 * Returns a handler for `catch` that turns these HTTP statuses into null, and rethrows the rest.
 */
export function ignoreStatus(...statuses: number[]): (error: unknown) => null {
  return (error) => {
    if (error instanceof DockerApiError && statuses.includes(error.status)) return null;
    throw error;
  };
}
