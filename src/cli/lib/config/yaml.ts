/** Imported instead of `yaml`: in the bundle, a dynamic CommonJS import has no named exports. */
export { type Node, isAlias, isMap, isScalar, isSeq, LineCounter, parseDocument } from 'yaml';
