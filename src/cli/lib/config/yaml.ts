/**
 * Re-exports the used parts of the YAML package. A dynamic import of a CommonJS package has no
 * named exports in the bundle, so this file is imported instead.
 */
export { type Node, isAlias, isMap, isScalar, isSeq, LineCounter, parseDocument } from 'yaml';
