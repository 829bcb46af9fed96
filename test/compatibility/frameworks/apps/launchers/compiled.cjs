// What tsx and tsc make of `export default` in a CommonJS project.
Object.defineProperty(exports, '__esModule', { value: true });
exports.default = { size: () => 64 };
