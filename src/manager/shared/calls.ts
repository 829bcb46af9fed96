/** The input of a route without parameters or a body. */
export const NO_INPUT = { params: {}, query: {}, body: null } as const;
