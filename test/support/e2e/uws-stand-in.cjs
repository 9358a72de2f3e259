// Loaded before the broker. With UWS=missing uWebSockets.js is not installed. With UWS=broken this file stands in for it: it
// prints that it is loaded, and fails as the library does where its binary does not fit.
const Module = require('node:module');

const { _resolveFilename: resolve, _load: load } = Module;
Module._resolveFilename = (name, ...rest) => {
  if (name !== 'uWebSockets.js') return resolve.call(Module, name, ...rest);
  if (process.env.UWS === 'missing') throw new Error(`Cannot find module '${name}'`);
  return __filename;
};
Module._load = (name, ...rest) => {
  if (name !== 'uWebSockets.js' || process.env.UWS === 'missing') return load.call(Module, name, ...rest);
  require('node:fs').writeSync(1, 'loading uWebSockets.js\n');
  throw new Error("libc.so.6: version `GLIBC_2.38' not found");
};
