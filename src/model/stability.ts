/*
 * The keywords that mark a schema as a preview or as internal (docs/stability.md). The OpenAPI
 * document shows them, and the build turns them into the published types (build/docstrings.ts).
 */

export const PREVIEW = { 'x-preview': true } as const;
/** The API still sends or accepts such a field or value, but the published types leave it out. */
export const INTERNAL = { 'x-internal': true } as const;

export const PREVIEW_NOTICE = 'This is a preview, which is less proven than the rest of Quorate.';
