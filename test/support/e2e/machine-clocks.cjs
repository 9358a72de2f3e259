// Gives every thread of a process the clocks of a simulated machine. machine-clocks.ts describes the file that controls them.
const { openSync, readSync } = require('node:fs');
const { syncBuiltinESMExports } = require('node:module');
const os = require('node:os');

const file = openSync(process.env.MACHINE_CLOCKS, 'r');
const errors = new Float64Array(6);
const [realHrtime, RealDate, realUptime] = [process.hrtime.bigint, Date, os.uptime];
const realPerformanceNow = performance.now.bind(performance);

/** Reads the file, and returns the error that all clocks share. */
function sharedErrorMs() {
  readSync(file, errors, 0, errors.byteLength, 0);
  const [, sharedMs, rate, rateSinceMs] = errors;
  return sharedMs + rate * (Number(realHrtime()) / 1e6 - rateSinceMs);
}

const wallMs = () => Math.floor(sharedErrorMs() + errors[0] + RealDate.now());
const nanoseconds = () => BigInt(Math.round(sharedErrorMs() * 1e6)) + realHrtime();

globalThis.Date = new Proxy(RealDate, {
  construct: (_, values, Class) =>
    Reflect.construct(RealDate, values.length === 0 ? [wallMs()] : values, Class),
  get: (_, name) => (name === 'now' ? wallMs : RealDate[name]),
});
process.hrtime = ([seconds, fraction] = [0, 0]) => {
  const time = nanoseconds() - BigInt(seconds) * 1_000_000_000n - BigInt(fraction);
  return [Number(time / 1_000_000_000n), Number(time % 1_000_000_000n)];
};
process.hrtime.bigint = nanoseconds;
performance.now = () => sharedErrorMs() + realPerformanceNow();
os.uptime = () => {
  const seconds = sharedErrorMs() / 1000 + realUptime();
  return errors[4] === 1 ? Math.floor(seconds) : seconds;
};
const realSetTimeout = setTimeout;
globalThis.setTimeout = Object.assign(
  (run, ms = 1, ...values) => realSetTimeout(run, ms <= 100 && errors[5] === 1 ? 1 : ms, ...values),
  realSetTimeout,
);
syncBuiltinESMExports();
