import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { homedir, tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { type Config, loadConfig } from '../../../../src/broker/config/config.js';

let directory: string;
const start = process.cwd();
beforeAll(() => {
  directory = mkdtempSync(join(tmpdir(), 'shoalmq-handwritten-'));
});
afterAll(() => {
  process.chdir(start);
  rmSync(directory, { recursive: true });
});

function load(file: string | Buffer, env: NodeJS.ProcessEnv = {}, set: string[] = []): Config {
  const path = join(directory, 'shoalmq.yaml');
  writeFileSync(path, file);
  return loadConfig({ file: path, set, env });
}

describe('a configuration file as people write it', () => {
  it('takes values in other words', () => {
    const config = load(`
listeners:
  tcp: {port: "1884", backlog: '7', proxyProtocol: yes}
  ws:
    enabled: Off
    origins: https://a.example
log.level: WARN
log: {format: ｊｓｏｎ}
node: {name: 007}
threads: {pin: ["0", "1"], mqtt: Auto}
cluster: {seeds: 10.0.0.1:4800, insecure: "TRUE"}
limits: {queueDropPolicy: Oldest}
`);
    expect(config.listeners.tcp).toMatchObject({ port: 1884, backlog: 7, proxyProtocol: true });
    expect(config.listeners.ws).toMatchObject({ enabled: false, origins: ['https://a.example'] });
    expect(config.log).toEqual({ level: 'warn', format: 'json' });
    expect(config.node.name).toBe('007');
    expect(config.threads).toMatchObject({ pin: [0, 1], mqtt: 'auto' });
    expect(config.cluster).toMatchObject({ seeds: ['10.0.0.1:4800'], insecure: true });
    expect(config.limits.queueDropPolicy).toBe('oldest');
  });

  it('takes a name that looks like a number as it is written', () => {
    const rules = '[{prefix: 0012, tenant: 1.10, periodSeconds: 40min}, {prefix: 1e3, exempt: true}]';
    const filters = '[007, 1.10]';
    for (const config of [
      load(`devices: {rules: ${rules}}\narchive: {filters: ${filters}}`),
      load('', {}, [`devices.rules=${rules}`, `archive.filters=${filters}`]),
    ]) {
      expect(config.archive.filters).toEqual(['007', '1.10']);
      expect(config.devices.rules).toMatchObject([
        { prefix: '0012', tenant: '1.10', periodSeconds: 2400 },
        { prefix: '1e3', exempt: true },
      ]);
    }
  });

  it.each([
    ['archive:\n  filters:\n    - #\n', /line 3: A # without quotes/],
    ['archive:\r\n  filters: # \r\n  keepDays: 3\r\n', /line 2: A # without quotes/],
    ['archive:\n  tenants:\n    - tenant: acme\n      filters: #', /line 4: A # without quotes/],
    ['archive:\n  filters:\n    - a\n    -\n', /line 4: An entry of the list is empty/],
    ['devices:\n  rules: [{prefix: meter-*, periodSeconds: 1h}]', /has no wildcards/],
  ])('refuses %j', (text, message) => {
    expect(() => load(text)).toThrow(message);
  });

  it('takes comments where they replace no filter', () => {
    const text =
      'limits: #\narchive:\n  filters: #\n    - a/# # all of a\n    - # the second\n      b\nevents:\n  deliveryTopics: # none yet\n';
    expect(load(text).archive.filters).toEqual(['a/#', 'b']);
  });

  it('takes them from the environment and assignments, too', () => {
    const env = { SHOALMQ_LISTENERS__TCP__PORT: '"1884"\r', SHOALMQ_NODE__NAME: 'a\r' };
    const config = load('', env, ['listeners.ws.enabled=no', 'log.level=Error', 'cluster.seeds=a:1, b:2']);
    expect(config.listeners.tcp.port).toBe(1884);
    expect(config.node.name).toBe('a');
    expect(config.listeners.ws.enabled).toBe(false);
    expect(config.log.level).toBe('error');
    expect(config.cluster.seeds).toEqual(['a:1', 'b:2']);
  });

  const text = 'node:\n  name: käse\nlisteners:\n  tcp:\n    port: 2001\n';
  it.each([
    ['with a mark', Buffer.from(`\ufeff${text}`)],
    ['in UTF-16', Buffer.from(`\ufeff${text}`, 'utf16le')],
    ['with CRLF', Buffer.from(text.replaceAll('\n', '\r\n'))],
    ['with CR', Buffer.from(text.replaceAll('\n', '\r'))],
    ['with no-break spaces', Buffer.from(text.replaceAll(' ', '\u00a0'))],
  ])('reads one %s', (_, bytes) => {
    const config = load(bytes);
    expect([config.node.name, config.listeners.tcp.port]).toEqual(['käse', 2001]);
  });

  it('names the encoding of a file in UTF-16 without a byte-order mark', () => {
    for (const bytes of [Buffer.from(`# a\n${text}`, 'utf16le'), Buffer.from(text, 'utf16le').swap16()])
      expect(() => load(bytes)).toThrow('save the file as UTF-8');
    expect(load(Buffer.from('#\xe4\nnode: {name: a}', 'latin1')).node.name).toBe('a');
  });

  it('refuses letters of an old code page in a value, and does not mind them in a comment', () => {
    expect(() => load(Buffer.from('node: {name: k\xe4se}', 'latin1'))).toThrow(
      /node\.name \(from .*shoalmq\.yaml line 1\) has a letter that is not UTF-8: save the file as UTF-8/,
    );
    expect(load(Buffer.from('# k\xe4se\nnode: {name: a}', 'latin1')).node.name).toBe('a');
  });

  it('knows the home folder, unless there is one that is called ~', () => {
    process.chdir(directory);
    const yaml = 'node: {dataDir: ~/shoal-data}\nauth: {passwordFile: "~/users", aclFile: "\'a b\'"}';
    expect(load(yaml).node.dataDir).toBe(join(homedir(), 'shoal-data'));
    expect(load(yaml).auth).toMatchObject({ passwordFile: join(homedir(), 'users'), aclFile: 'a b' });
    mkdirSync('~/shoal-data', { recursive: true });
    expect(load(yaml).node.dataDir).toBe('~/shoal-data');
    expect(load(yaml, {}, ['node.dataDir=~other']).node.dataDir).toBe('~other');
  });
});

describe('sizes and times with units', () => {
  it('are read from the file, the environment and assignments', () => {
    const config = load(
      `node: {memoryBytesMax: 2GiB}
limits: {packetBytesMax: 10MB, sessionExpirySecondsMax: 30d, connectTimeoutMs: 1.5 s}
queues: {crew: {filter: jobs, bytesMax: 64 kib, ackTimeoutSeconds: 5m}}
auth: {login: [{timeoutMs: 2s, cacheSeconds: 1h, kind: HTTP, url: 'http://a/', body: {cacheSeconds: 1h}}]}`,
      { SHOALMQ_LIMITS__BACKLOGAWAYSECONDSMAX: '7d' },
      ['cluster.seedRetryMsMax=2min'],
    );
    expect(config).toMatchObject({
      node: { memoryBytesMax: 2 ** 31 },
      limits: {
        packetBytesMax: 10_000_000,
        sessionExpirySecondsMax: 2_592_000,
        connectTimeoutMs: 1_500,
        backlogAwaySecondsMax: 604_800,
      },
      queues: { crew: { bytesMax: 65_536, ackTimeoutSeconds: 300 } },
      auth: { login: [{ timeoutMs: 2_000, cacheSeconds: 3_600, body: { cacheSeconds: '1h' } }] },
      cluster: { seedRetryMsMax: 120_000 },
    });
  });

  it.each([
    ['limits.packetBytesMax=10Mbit', 'a size such as 10 MB or 64 KiB, from 128 to 268435460'],
    ['limits.packetBytesMax=30d', 'a size such as'],
    ['node.memoryBytesMax=64MiB', 'from 128MiB to 1TiB'],
    ['limits.idleProbeSeconds=500ms', 'a time such as 90 s'],
    ['limits.deadLetterSecondsMax=1M', 'a time such as 90 s'],
    ['limits.connectionsMax=10kB', 'allowed is a whole number 1 to 100000000'],
    ['auth.login=[{kind: http, url: "http://a/", timeoutMs: 5 weeks}]', 'must be a time such as 500 ms'],
  ])('refuse %s', (assignment, text) => {
    expect(() => load('', {}, [assignment])).toThrow(text);
  });
});

it('refuses a point that may separate thousands, except in a text', () => {
  const set = ['limits.queueBytesMax=1.000MB', 'node.name=1.000', 'limits.connectTimeoutMs=1.5s'];
  const env = { SHOALMQ_LIMITS__QUEUEMESSAGESMAX: '5.000' };
  expect(() => load('limits: {connectionsMax: 20.000}', env, set)).toThrow(
    /write 20000 or 20;.*write 5000 or 5;.*write 1000MB or 1MB$/,
  );
  expect(load('', {}, set.slice(1)).node.name).toBe('1.000');
});

it('takes false for off, as Helm writes it, but not 0', () => {
  expect(
    load(
      '{"threads": {"pin": false}, "node": {"memoryBytesMax": false, "name": false}, "listeners": {"tls": {"clientCertificate": false}}}',
    ),
  ).toMatchObject({
    threads: { pin: 'off' },
    node: { memoryBytesMax: 'off', name: 'false' },
    listeners: { tls: { clientCertificate: 'off' } },
  });
  expect(() => load('node: {memoryBytesMax: 0}')).toThrow('node.memoryBytesMax is 0');
});

it("takes the fields of a bridge's topics in other words, and keeps the case of its filters", () => {
  const topics = (fields: string) =>
    load(`bridges: {up: {url: 'mqtt://a', topics: [{filter: Site/#, ${fields}}]}}`).bridges.up!.topics;
  expect(topics('direction: OUT, qos: "2", retain: no')).toMatchObject([
    { filter: 'Site/#', direction: 'out', qos: 2, retain: false },
  ]);
  expect(() => topics('direction: OUT, qos: "3"')).toThrow(/^bridges\.up\.topics\[0\]\.qos /);
});

it('the commented configuration works as it is, and with all its lines switched on', () => {
  const sample = readFileSync(join(start, 'docs/deploy/shoalmq.yaml'), 'utf8');
  expect(load(sample)).toEqual(load(''));
  expect(load(sample.replace(/^( +)#(?=\w| {2})/gm, '$1'))).toMatchObject({
    node: { memoryBytesMax: 2 ** 29 },
    listeners: { tcp: { host: '0.0.0.0' }, tls: { enabled: true, keyFile: 'host.key' } },
    auth: { rights: [{ kind: 'rules' }] },
    archive: { filters: ['plant/#'] },
    limits: {
      ...load('').limits,
      burstBytesMax: 2 ** 29 / 8,
      connectedQueuesBytesMax: expect.any(Number),
    },
  });
});
