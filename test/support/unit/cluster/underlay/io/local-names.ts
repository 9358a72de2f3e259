import dns from 'node:dns';
import { syncBuiltinESMExports } from 'node:module';
import { isIP } from 'node:net';
import { afterAll, beforeAll } from 'vitest';

const isLocal = (name: string) => name === 'localhost' || isIP(name) !== 0;
const notFound = (name: string) => Object.assign(new Error(`ENOTFOUND ${name}`), { code: 'ENOTFOUND' });

/** Makes every name except `localhost` unknown in this test file, so that no test waits for a real name server. */
export function useLocalNames(): void {
  const { lookup } = dns;
  const { lookup: promisedLookup } = dns.promises;
  beforeAll(() => {
    dns.lookup = (name, ...more) =>
      isLocal(name) ? lookup(name, ...more) : void setImmediate(more.at(-1), notFound(name));
    dns.promises.lookup = (name, ...more) =>
      isLocal(name) ? promisedLookup(name, ...more) : Promise.reject(notFound(name));
    syncBuiltinESMExports();
  });
  afterAll(() => {
    dns.lookup = lookup;
    dns.promises.lookup = promisedLookup;
    syncBuiltinESMExports();
  });
}
