// Loads the installed prom-client. In an application that esbuild has bundled as ESM, it can load
// built-in modules only through a global `require`, so there is one while it loads.
const isMissing = !('require' in globalThis);
if (isMissing) Object.assign(globalThis, { require: process.getBuiltinModule });
try {
  module.exports = require('prom-client');
} finally {
  if (isMissing) Reflect.deleteProperty(globalThis, 'require');
}
